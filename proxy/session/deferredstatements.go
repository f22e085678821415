package session

import (
	"cmp"
	"context"
	"encoding/hex"
	"slices"
	"strings"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/execute"
	"shardproxy/proxy/firing"
	"shardproxy/proxy/rowbuf"
	"shardproxy/proxy/transaction"
	"shardproxy/router"
	"shardproxy/router/shardkey"
	"shardproxy/shard/globalindex"
	"shardproxy/topology"
	"shardproxy/wire"
)

// A trigger function hands its work on rows of other shards to the proxy as deferred statements: see router/deferredstatement.go.
// They run after the statement that has fired the trigger, in the order in which they were reported, and before the client hears of success.

// deferredDepthMax is how many deferred statements may lead to each other. PostgreSQL stops such a circle where its stack is full.
const deferredDepthMax = 1000

// takeDeferred removes the deferred statements and the conflicts of new rows from a lane's report, list[from:], and notes them for the statement.
func (s *settler) takeDeferred(list []globalindex.EntryChange, from int, l *lane) []globalindex.EntryChange {
	var deferred []firing.Deferred
	rest, shard, fired := list[:from], s.shardName(l.shard), &s.stmt.triggers.fired
	for _, e := range list[from:] {
		e.From = l.shard
		level, ours := strings.CutPrefix(e.Entries, topology.DeferredPrefix)
		if piece, is := strings.CutPrefix(level, pieceLevel); ours && is {
			fired.SetPiece(shard, int(parseInt(piece)))
		} else if ours {
			reported := e.Entry
			if s.parameters.foreign {
				reported, _ = hex.AppendDecode(nil, reported) // globalindex.ReadReport has encoded it
			}
			if role, names := router.DeferredRole(reported); names {
				l.reportedRole = role
				continue
			}
			deferred = append(deferred, firing.Deferred{
				Text: e.Entry, Depth: s.stmt.triggers.depth, Owner: cmp.Or(l.reportedRole, s.stmt.rights.owner),
				OfStatement: level != "ROW", Piece: fired.Piece(shard),
			})
			l.reportedRole = ""
		} else if !s.stmt.changes.met.take(l.shard, &e) {
			rest = append(rest, e)
		}
	}
	fired.Add(shard, deferred)
	return rest
}

// runDeferred runs one deferred statement, within the statement's transaction. What it changes is settled before the next one.
func (s *settler) runDeferred(ctx context.Context, e firing.Deferred) error {
	if e.Depth > deferredDepthMax {
		return wire.Errorf(wire.CodeStatementTooComplex, "stack depth limit exceeded").WithHint("Triggers fire each other without end.")
	}
	if err := s.actFor(e.Owner); err != nil {
		return err
	}
	s.stmt.triggers.fired.NextStatement()
	s.stmt.entries, s.stmt.triggers.depth = router.Entries{}, e.Depth+1
	s.stmt.changes.reports = true
	reserved, reserves := s.stmt.history.reserved, s.stmt.attempt.reserves
	s.stmt.history.reserved = nil
	defer func() {
		s.stmt.changes.reports, s.stmt.history.reserved, s.stmt.attempt.reserves = false, reserved, reserves
	}()
	return s.deferredStatement(ctx, e.Text)
}

// actFor prepares for deferred statements that PostgreSQL would run as owner; "" is the session's role. The backends take that role if the session's user may.
// Otherwise the deferred statements run with the session's role, as far as that gives the same result.
func (s *settler) actFor(owner string) (err error) {
	if owner == s.stmt.rights.owner {
		return nil
	}
	s.stmt.rights = rights{owner: owner}
	if owner != "" {
		if s.stmt.rights.assumed, err = s.backends.mayAssume(owner); !s.stmt.rights.assumed {
			s.stmt.rights.denied = errNotOwner(owner, "the client lacks a privilege for that work")
		}
	}
	return err
}

// resumeRole is actFor at the end of deferred statements. The backends get the role at once, as COMMIT may be their next statement.
func (s *settler) resumeRole(owner string) error {
	if err := s.actFor(owner); err != nil {
		return err
	}
	var changed []*lane
	for _, l := range s.lanes {
		synced := l.synced
		if !s.backends.assumeRole(l) {
			continue
		}
		if changed = append(changed, l); synced {
			l.sync()
		}
	}
	s.answers.pushAll(changed)
	for _, l := range changed {
		if err := s.answers.receive(l); err != nil {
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

// runDeferredText runs the SQL of a deferred statement.
func (s *several) runDeferredText(ctx context.Context, reported []byte) error {
	if s.parameters.foreign {
		text, err := hex.AppendDecode(nil, reported)
		if err != nil {
			return err
		}
		if reported = text; !shardkey.IsASCII(reported) {
			return wire.Errorf(wire.CodeFeatureNotSupported, "a trigger has given a text to other shards that the client's encoding may not have").
				WithHint("SET client_encoding = 'UTF8'")
		}
	}
	sql := router.DeferredText(reported)
	if sql == "" {
		return wire.Errorf("22004", "query string argument of EXECUTE is null")
	}
	t, err := s.cluster.Router.Template(s.stmt.snap, s.parameters.env, sql, new(router.Scratch))
	if err == nil && len(t.Refusal.Triggers) > 0 {
		if err = s.planner.changeFunctions(ctx, t.Refusal.Triggers); err == nil && s.tx.own == nil {
			s.stmt.snap = s.stmt.snap.WithSchema(s.cluster.Snapshot().Schema)
		}
	}
	switch {
	case err != nil:
		return err
	case s.stmt.rights.owner != "" && !s.stmt.rights.assumed && router.DependsOnRole(s.currentSchema(), s.parameters.env, sql):
		return errNotOwner(s.stmt.rights.owner, "that work may depend on the role")
	case t.Kind == router.Script:
		return t.Refusal.Reason
	case t.Traits.Schema || t.Kind == router.AllBare || t.Kind >= router.Copy && t.Kind != router.Notify:
		return wire.Errorf(wire.CodeFeatureNotSupported, "a trigger can run only SELECT, INSERT, UPDATE, DELETE, MERGE and NOTIFY on other shards")
	}
	s.beginStatement(t)
	clear(s.stmt.entries.Settings) // the statement may have another role, and so other policies
	s.cluster.Stats.Writes.Add(t.Written)
	if t.Refusal.Draws != nil {
		if sql, _, err = s.sequences.fill(ctx, t.Refusal.Draws, sql); err != nil {
			return err
		}
	}
	earlier := slices.DeleteFunc(slices.Clone(s.stmt.changes.gives), func(d topology.Drawn) bool { return slices.Contains(t.Effects.Gives, d) })
	s.stmt.tables, s.stmt.changes.gives = t.Tables, slices.Concat(t.Effects.Gives, earlier)
	for _, k := range t.Effects.Awaited {
		if !slices.Contains(s.stmt.triggers.awaited, k) {
			s.stmt.triggers.awaited = append(slices.Clip(s.stmt.triggers.awaited), k)
		}
	}
	q, err := execute.NewNested(&backend.Statement{SQL: sql}, new(wire.Bind), nil, nil, plainResult)
	if err != nil {
		return err
	}
	bounds := s.quota.collectBounds()
	if _, err = s.runNested(ctx, q, &execute.Sink{Rows: &rowbuf.Buffer{Gives: "rows of a trigger's statement", Bounds: &bounds}}); err != nil {
		return err
	}
	return s.endOwn(ctx, nil)
}

// changeTriggers has all shards change the functions of triggers that a statement fires, and plans the statement again.
func (s *planner) changeTriggers(ctx context.Context, t *router.Template, sql string) (*router.Template, error) {
	sql = strings.Clone(sql)
	for range 3 { // somebody may replace them meanwhile
		if err := s.changeFunctions(ctx, t.Refusal.Triggers); err != nil {
			return nil, err
		}
		s.stmt.snap = s.adoptLatestMap()
		var err error
		if t, err = s.planOnly(sql); err != nil || len(t.Refusal.Triggers) == 0 {
			return t, err
		}
	}
	return nil, wire.Errorf(wire.CodeObjectNotInPrerequisite, "the function of a trigger changes all the time").WithHint("Run the statement again.")
}

// changeFunctions runs blocks of router.Refusal.Triggers on all shards.
func (s *planner) changeFunctions(ctx context.Context, blocks []string) error {
	if s.tx.own != nil { // others do not see these functions yet
		return s.control.changeOwn(ctx, blocks)
	}
	snap := s.cluster.Snapshot()
	for i := range slices.Backward(snap.Shards) { // the first shard last, because the proxy reads the schema there
		err := s.cluster.Service.On(ctx, &snap.Shards[i], func(c *backend.Conn) error {
			_, err := c.Rows(ctx, "SELECT pg_catalog.pg_advisory_xact_lock(pg_catalog.hashtextextended('shardproxy errands', 0));"+doAll(blocks))
			return err
		})
		if err != nil {
			return wire.Errorf(wire.CodeObjectNotInPrerequisite, "a trigger needs other shards, and its function cannot be changed for that: %v", err).
				WithHint("cluster.service_user must own the function, be a member of the role that owns it, or be a superuser.")
		}
	}
	return s.cluster.Schema.Reload(ctx)
}

func doAll(blocks []string) string {
	list := make([]string, len(blocks))
	for i, block := range blocks {
		list[i] = "DO " + backend.Literal(block)
	}
	return strings.Join(list, ";")
}

// changeOwn is changeFunctions within the transaction, which has changed the schema.
func (s *control) changeOwn(ctx context.Context, blocks []string) error {
	if s.tx.Replays() {
		s.backends.record(transaction.Run(doAll(blocks)))
	}
	for _, l := range s.lanes {
		if l.begun {
			l.query(doAll(blocks), queryHidden)
		}
	}
	if err := s.answers.receiveAll(); err != nil {
		return err
	}
	return s.readOwn(ctx, &topology.Schema{}, false)
}

// rewordUncaught turns the error of a deferred statement into a refusal, if a handler of its trigger might have caught it. It reports whether it has done so.
func (s *conversation) rewordUncaught(e *wire.Error) bool {
	if !s.stmt.triggers.catches || s.stmt.triggers.depth == 0 || !slices.Contains([]string{"21", "22", "23", "42", "44", "P0"}, e.Code[:2]) {
		return false
	}
	e.Code, e.Message = wire.CodeFeatureNotSupported, "the EXCEPTION clause of a trigger cannot catch an error of other shards: "+e.Message
	e.Hint = "Avoid the error, for example by ON CONFLICT. Or give the table that the trigger writes the shard key of its row."
	return true
}
