package session

import (
	"context"
	"encoding/binary"
	"strings"

	"shardproxy/proxy/attempt"
	"shardproxy/proxy/branch"
	"shardproxy/proxy/execute"
	"shardproxy/proxy/lane"
	"shardproxy/proxy/locate"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// execute handles Execute.
func (s *pipeline) execute(ctx context.Context, body []byte) error {
	name, rest, err := wire.String(body)
	if err != nil || len(rest) != 4 {
		return wire.AsProtocol(wire.ErrMalformed)
	}
	limit := binary.BigEndian.Uint32(rest)
	at, err := s.names.portalOf(name)
	if err != nil {
		return err
	}
	t := at.prep.template
	if s.tx.Failed && !ends(t) {
		return attempt.ErrAborted()
	}
	if _, err := s.settings.Follow(t); err != nil {
		return err
	}
	s.runner.start(t, at.prep.sql)
	s.runner.countStatement(t, at.prep.filled.ClientText(at.prep.sql))
	s.stmt.Filled, s.tx.PolicyValues = at.prep.filled, at.policyValues // another Bind may have come since this portal's
	s.rounds.repeat.noteExecute(s, at, body)
	switch at.kind {
	case ours:
		if err := s.branches.ReceiveAll(); err != nil {
			return err
		}
		if at.sets != nil && at.left == nil {
			at.left = &leftover{rows: s.runner.postpone(at.sets), tag: oneRowTag}
		}
		if at.left != nil {
			return s.giveLeft(at.left, name, limit)
		}
		at.left = endedPortal(at.prep)
		return s.executeOurs(ctx, at.prep)
	case onShards:
		s.branches.ResumeStatement(t) // other statements may have run since its Bind
		if err := s.branches.ReceiveAll(); err != nil {
			return err
		}
		return s.executeOnShards(ctx, at, name, limit)
	}
	b, err := s.joinThere(ctx, at.shard, t.Traits.Write)
	if err != nil {
		return err
	}
	if name == "" && b.LostUnnamed() {
		if err := b.Receive(); err != nil {
			return err
		}
		return s.giveLeft(endedPortal(at.prep), name, limit)
	}
	if t.Traits.Write && !s.branches.IsConnected(b) {
		return b.Lose(branch.ErrClosedIdle)
	}
	identifies := b.Begun && s.tx.WantIdentity(b, t)
	if t.Traits.Write {
		if err := b.AwaitDescriptions(true); err != nil {
			return err
		}
		if !t.Traits.Private {
			b.Writes(at.keys)
		}
		if !b.Begun && attempt.MayCommit(at.prep.sql) {
			s.stmt.BarRerun()
		}
	}
	s.dispatch.BeforeNumbers(b, t)
	b.ExecutePortal(b.PortalName(name), limit, lane.ExecuteReply)
	b.NoteText(&at.prep.filled)
	if identifies {
		s.tx.AskIdentity(b)
	}
	if leavesState(t) {
		if err := b.Receive(); err != nil {
			return err
		}
		return s.runner.afterwards(ctx, t, []topology.ShardID{at.shard})
	}
	return nil
}

// executeOnShards runs a portal that belongs to several shards. If a fence refuses the statement, it is run again by a
// newer map where that is possible.
func (s *pipeline) executeOnShards(ctx context.Context, at *portal, name string, limit uint32) error {
	if at.merging != nil {
		return s.fanout.MergeOn(ctx, at.merging, name, limit)
	}
	if at.left != nil {
		return s.giveLeft(at.left, name, limit)
	}
	if at.bound.overtaken {
		return wire.Errorf(wire.CodeFeatureNotSupported, "a table of portal \"%s\" was written between its Bind and its first Execute", name).
			WithHint("Fetch a first row before the write, or use DECLARE.")
	}
	if at.bound.known != nil { // another Bind may have come since this portal's
		s.stmt.Entries.Known, s.stmt.History.Retries.Followed = at.bound.known, at.bound.followed
	}
	defer func() { s.stmt.History.LookedUp = false }() // what was looked up may be wrong for the next statement
	for bound := *at; ; *at = bound {                  // a rollback clears the portal, so each run gets a copy
		err := s.reroute(ctx, at)
		bound.keys = at.keys
		s.stmt.Args.Keys, s.reads.Common = at.keys.Clone(), false
		s.constraints.ExpectReports(at.prep.template)
		if err == nil {
			err = s.executePortal(ctx, at, name, limit)
		}
		if s.stmt.MayRepeat(err) {
			if err := s.undoAttempt(); err != nil {
				return err
			}
		} else if !attempt.WasNotSent(err) {
			return err
		}
		if again, err := s.locate.Retry(ctx, err); !again {
			return err
		}
		bound.bound.epoch = 0 // its rows may go to other shards now
	}
}

// executePortal runs a portal for the first time. After a final step the portal exists on the shard that has run it. If the proxy merges the rows, the
// portal stays in the proxy.
func (s *pipeline) executePortal(ctx context.Context, at *portal, name string, limit uint32) error {
	t := at.prep.template
	if !t.Traits.Returns {
		limit = 0
	}
	// A checked statement may run again, so it must leave no portal on a shard.
	checked := at.bound.interpreted || s.locate.RowCheckFor(t, at.bound.shards) != locate.CheckNever
	if limit != 0 && (at.bound.interpreted || checked && t.Following.Waits || !s.givesPieces(at)) {
		return s.executeWhole(ctx, at, name, limit)
	}
	var open *openPortal
	if t.DDL == nil && (!checked || limit != 0) {
		open = &openPortal{at, execute.Portal{Name: strings.Clone(name), Limit: limit}}
	}
	p := at.prep // a routine that commits clears the portal
	err := s.executeBound(ctx, at, open)
	if err == nil && at.kind != onShard && at.merging == nil {
		at.left = endedPortal(p)
	}
	return err
}

// executeBound runs a portal that exists only in the proxy. If open is nil, the portal runs to its end.
func (s *pipeline) executeBound(ctx context.Context, at *portal, open *openPortal) error {
	r := at.prep.request(nil)
	r.bindTo(&at.bound.Bound)
	r.open = open
	return s.runner.execute(ctx, &r, at.bound.route)
}

// executeOurs runs a statement that the proxy answers itself, within a pipeline.
func (s *pipeline) executeOurs(ctx context.Context, p *prepared) error {
	t := p.template
	if t.Kind == router.Execute {
		return wire.Errorf(wire.CodeFeatureNotSupported, "EXECUTE is not supported in the extended protocol").
			WithHint("Bind the prepared statement by its name, or send EXECUTE as a simple query.")
	}
	if t.Kind == router.Set && !s.tx.Open { // a local setting lasts until Sync, and a later error undoes any other
		if err := s.tx.BeginImplicit(); err != nil {
			return err
		}
	}
	if t.Kind != router.Tx {
		if err := s.tx.KeepPipelineOpen(); err != nil {
			return err
		}
	}
	if t.Kind == router.Set && s.tx.Implicit {
		s.warnOutsideBlock(&t.Utility.Set)
	}
	for {
		r := p.request(nil)
		if err := s.runner.run(ctx, &r); err != attempt.ErrPlanAgain {
			return err
		}
		if _, err := s.runner.currentTemplate(ctx, p); err != nil {
			return err
		}
	}
}

// warnOutsideBlock sends the warning for a SET that needs a transaction block. The shards have a block, which the client has not asked for.
func (s *pipeline) warnOutsideBlock(set *router.SetStmt) {
	var command string
	switch {
	case s.rounds.repeat.executes > 1 && len(s.branches.All) > 0 && s.branches.All[0].Conn.Params["server_version"] >= "18":
		// Since PostgreSQL 18 a pipeline is a block after its first statement.
		return
	case set.Local:
		command = "SET LOCAL"
	case set.Verb == router.SetTransaction && set.Name == "constraints":
		command = "SET CONSTRAINTS"
	case set.Verb == router.SetTransaction:
		command = "SET TRANSACTION"
	default:
		return
	}
	s.client.SendNotice(wire.SeverityWarning, wire.CodeNoActiveTransaction, command+" can only be used in transaction blocks")
}

// closeNamed handles Close of a statement or a portal.
func (s *pipeline) closeNamed(body []byte) error {
	name, err := named(body)
	if err != nil {
		return err
	}
	switch body[0] {
	case 'S':
		if name == "" {
			s.names.unnamed = nil
		} else {
			delete(s.names.prepared, name)
			s.round.Bar()
		}
	case 'P':
		at, err := s.names.portalOf(name)
		if err == nil && at.merging != nil {
			s.fanout.LeaveMerge(at.merging)
		}
		if err == nil && at.kind == onShard {
			if b := s.branches.On(at.shard); b != nil {
				if err := s.branches.ReceiveOthers(b); err != nil {
					return err
				}
				b.Close('P', b.PortalName(name), lane.CloseReply)
				s.names.removePortal(name)
				return nil
			}
		}
		s.names.removePortal(name)
	default:
		return wire.Errorf(wire.CodeProtocolViolation, "invalid CLOSE message subtype %d", body[0])
	}
	s.answers.local(lane.LocalClose)
	return nil
}
