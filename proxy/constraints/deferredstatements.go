package constraints

import (
	"cmp"
	"context"
	"encoding/hex"
	"slices"
	"strings"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/branch"
	"shardproxy/proxy/firing"
	"shardproxy/router"
	"shardproxy/shard/globalindex"
	"shardproxy/topology"
	"shardproxy/wire"
)

// A trigger function hands its work on rows of other shards to the proxy as deferred statements: see router/deferredstatement.go.
// They run after the statement that has fired the trigger, in the order in which they were reported, and before the client hears of success.

// deferredDepthMax is how many deferred statements may lead to each other. PostgreSQL stops such a circle where its stack is full.
const deferredDepthMax = 1000

// takeDeferred removes the deferred statements and the conflicts of new rows from a branch's report, list[from:], and notes them for the statement.
func (s *Settler) takeDeferred(list []globalindex.EntryChange, from int, b *branch.Branch) []globalindex.EntryChange {
	var deferred []firing.Deferred
	rest, shard, fired := list[:from], s.client.ShardName(b.Shard), &s.triggers.fired
	for _, e := range list[from:] {
		e.From = b.Shard
		level, ours := strings.CutPrefix(e.Entries, topology.DeferredPrefix)
		if piece, is := strings.CutPrefix(level, pieceLevel); ours && is {
			fired.SetPiece(shard, int(backend.ParseInt(piece)))
		} else if ours {
			reported := e.Entry
			if s.params.Foreign {
				reported, _ = hex.AppendDecode(nil, reported) // globalindex.ReadReport has encoded it
			}
			if role, names := router.DeferredRole(reported); names {
				if s.triggers.roles == nil {
					s.triggers.roles = make(map[string]string)
				}
				s.triggers.roles[shard] = role
				continue
			}
			deferred = append(deferred, firing.Deferred{
				Text: e.Entry, Depth: s.triggers.depth, Owner: cmp.Or(s.triggers.roles[shard], s.rights.owner),
				OfStatement: level != "ROW", Piece: fired.Piece(shard),
			})
			delete(s.triggers.roles, shard)
		} else if !s.changes.met.take(b.Shard, &e) {
			rest = append(rest, e)
		}
	}
	fired.Add(shard, deferred)
	return rest
}

// runDeferred runs one deferred statement, within the statement's transaction. What it changes is settled before the next one.
func (s *Settler) runDeferred(ctx context.Context, e firing.Deferred) error {
	if e.Depth > deferredDepthMax {
		return wire.Errorf(wire.CodeStatementTooComplex, "stack depth limit exceeded").WithHint("Triggers fire each other without end.")
	}
	if err := s.actFor(e.Owner); err != nil {
		return err
	}
	s.triggers.fired.NextStatement()
	s.stmt.Entries, s.triggers.depth = router.Entries{}, e.Depth+1
	s.changes.reports = true
	reserved, reserves := s.stmt.History.Reserved, s.stmt.Attempt.Reserves
	s.stmt.History.Reserved = nil
	defer func() {
		s.changes.reports, s.stmt.History.Reserved, s.stmt.Attempt.Reserves = false, reserved, reserves
	}()
	return s.deferredStatement(ctx, e.Text)
}

// actFor prepares for deferred statements that PostgreSQL would run as owner; "" is the session's role. The backends take that role if the session's user may.
// Otherwise the deferred statements run with the session's role, as far as that gives the same result.
func (s *Settler) actFor(owner string) (err error) {
	if owner == s.rights.owner {
		return nil
	}
	s.rights = rights{owner: owner}
	if owner != "" {
		if s.rights.assumed, err = s.tx.MayAssume(owner); !s.rights.assumed {
			s.rights.denied = errNotOwner(owner, "the client lacks a privilege for that work")
		}
	}
	return err
}

// resumeRole is actFor at the end of deferred statements. The backends get the role at once, as COMMIT may be their next statement.
func (s *Settler) resumeRole(owner string) error {
	if err := s.actFor(owner); err != nil {
		return err
	}
	var changed []*branch.Branch
	for _, b := range s.branches.All {
		synced := b.Synced
		if !s.tx.AssumeRole(b, s.AssumedRole()) {
			continue
		}
		if changed = append(changed, b); synced {
			b.Sync()
		}
	}
	s.branches.PushAll(changed)
	for _, b := range changed {
		if err := b.Receive(); err != nil {
			return err
		}
	}
	return nil
}

func errNotOwner(owner, why string) *wire.Error {
	return wire.Errorf(wire.CodeFeatureNotSupported,
		"a trigger has work for other shards as role \"%s\" (SECURITY DEFINER), which the client cannot take: %s", owner, why).
		WithHint("Give the tables that the trigger writes the shard key of its row. " +
			"Or let the function belong to a role of which the client's user is a member; NOINHERIT is enough.")
}

// rewordUncaught turns the error of a deferred statement into a refusal, if a handler of its trigger might have caught it. It reports whether it has done so.
func (s *Settler) rewordUncaught(e *wire.Error) bool {
	if !s.triggers.catches || s.triggers.depth == 0 || !slices.Contains([]string{"21", "22", "23", "42", "44", "P0"}, e.Code[:2]) {
		return false
	}
	e.Code, e.Message = wire.CodeFeatureNotSupported, "the EXCEPTION clause of a trigger cannot catch an error of other shards: "+e.Message
	e.Hint = "Avoid the error, for example by ON CONFLICT. Or give the table that the trigger writes the shard key of its row."
	return true
}

// CheckOwner refuses a deferred statement that may depend on a role which the backends cannot take.
func (s *Settler) CheckOwner(sql string) error {
	if s.rights.owner != "" && !s.rights.assumed && router.DependsOnRole(s.branches.Schema.Current(), s.params.Env, sql) {
		return errNotOwner(s.rights.owner, "that work may depend on the role")
	}
	return nil
}

// ExpectDeferred adds the effects of a deferred statement to those of the statement that has fired it.
func (s *Settler) ExpectDeferred(t *router.Template) {
	earlier := slices.DeleteFunc(slices.Clone(s.changes.gives), func(d topology.Drawn) bool { return slices.Contains(t.Effects.Gives, d) })
	s.stmt.Tables, s.changes.gives = t.Tables, slices.Concat(t.Effects.Gives, earlier)
	for _, k := range t.Effects.Awaited {
		if !slices.Contains(s.triggers.awaited, k) {
			s.triggers.awaited = append(slices.Clip(s.triggers.awaited), k)
		}
	}
}
