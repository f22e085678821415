package session

import (
	"context"
	"encoding/binary"
	"slices"
	"strings"

	"shardproxy/proxy/execute"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// named returns the name in the body of Describe or Close. body[0] says whether it is that of a statement or of a portal.
func named(body []byte) (string, error) {
	if len(body) < 2 {
		return "", wire.AsProtocol(wire.ErrMalformed)
	}
	name, _, err := wire.String(body[1:])
	if err != nil {
		return "", wire.AsProtocol(err)
	}
	return name, nil
}

// describe handles Describe of a statement or a portal.
func (s *pipeline) describe(ctx context.Context, body []byte) error {
	name, err := named(body)
	if err != nil {
		return err
	}
	switch body[0] {
	case 'S':
		return s.describeStatement(ctx, name)
	case 'P':
		return s.describePortal(ctx, name)
	}
	return wire.Errorf(wire.CodeProtocolViolation, "invalid DESCRIBE message subtype %d", body[0])
}

func (s *pipeline) describeStatement(ctx context.Context, name string) error {
	p, err := s.names.lookup(name)
	if err != nil {
		return err
	}
	if s.names.owed != p {
		if err := s.sendOwedParse(ctx); err != nil {
			return err
		}
	}
	if isOurs(p.template) {
		if err := s.sendOwedParse(ctx); err != nil {
			return err
		}
		if err := s.answers.receiveAll(); err != nil {
			return err
		}
		s.out.SetAppended(append(s.out.Append(), 't', 0, 0, 0, 6, 0, 0)) // no parameters
		s.describeOurs(p.template)
		return nil
	}
	if s.tx.Failed {
		return errAborted()
	}
	s.names.noteUse(p)
	l, err := s.joinThere(ctx, s.shardForParse(p), false)
	if err != nil {
		return err
	}
	s.answers.sendParse(l, p.statement, s.names.takeParseReply(p))
	l.send(func(dst []byte) []byte { return wire.AppendDescribe(dst, 'S', p.statement.Name) })
	l.await(describeReply)
	l.asked = append(l.asked, question{statement: p.statement, client: p})
	return s.relabelled(l, s.tx.headOf(p.template))
}

// relabelled waits for a description whose columns the client is to get as in head, which is a RowDescription. If head
// is nil the client gets the shard's own, and nothing is waited for.
func (s *pipeline) relabelled(l *lane, head []byte) error {
	if l.head = head; head == nil {
		return nil
	}
	defer func() { l.head = nil }()
	return s.answers.receive(l)
}

// describeOurs describes the rows of a statement that the proxy answers itself.
func (s *pipeline) describeOurs(t *router.Template) {
	switch t.Kind {
	case router.Show:
		s.out.SetAppended(wire.AppendRowDescription(s.out.Append(), []wire.Field{{Name: t.Utility.Set.Name, Type: wire.OIDText}}))
	case router.Export:
		s.out.SetAppended(wire.AppendRowDescription(s.out.Append(), []wire.Field{{Name: exportColumn, Type: wire.OIDText}}))
	case router.Explain:
		s.out.SetAppended(wire.AppendRowDescription(s.out.Append(), []wire.Field{{Name: explainColumn, Type: wire.OIDText}}))
	default:
		s.answers.local(localNoData)
	}
}

func (s *pipeline) describePortal(ctx context.Context, name string) error {
	at, err := s.names.portalOf(name)
	if err != nil {
		return err
	}
	if s.tx.Failed && at.prep.template.Traits.Returns {
		return errAborted()
	} else if s.tx.Failed {
		s.answers.local(localNoData)
		return nil
	}
	switch at.kind {
	case ours:
		if err := s.answers.receiveAll(); err != nil {
			return err
		}
		s.describeOurs(at.prep.template)
		return nil
	case onShards: // all shards would describe it in the same way
		if err := s.reroute(ctx, at); err != nil {
			return err
		}
		l, err := s.join(ctx, s.backends.firstOf(at.prep.template, at.bound.shards), false)
		if err != nil {
			return err
		}
		s.answers.sendParse(l, at.bound.statement, parseHidden)
		l.send(func(dst []byte) []byte {
			dst = wire.AppendBind(dst, ownPortal, at.bound.statement.Name, at.bound.message.Rest)
			dst = wire.AppendDescribe(dst, 'P', ownPortal)
			return wire.AppendClose(dst, 'P', ownPortal)
		})
		l.await(bindHidden)
		l.await(describeReply)
		l.await(closePortal)
		return nil
	}
	l, err := s.joinThere(ctx, at.shard, false)
	if err != nil {
		return err
	}
	if name == "" && l.unnamed == portalLost {
		return s.describeLost(l, at)
	}
	l.send(func(dst []byte) []byte { return wire.AppendDescribe(dst, 'P', l.portalName(name)) })
	l.await(describeReply)
	if at.head != nil {
		return s.relabelled(l, at.head)
	}
	return s.relabelled(l, s.tx.headOf(at.prep.template))
}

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
		return errAborted()
	}
	if _, err := s.residue.follow(t); err != nil {
		return err
	}
	s.runner.start(t, at.prep.sql)
	s.countStatement(t, at.prep.filled.clientText(at.prep.sql))
	s.stmt.filled, s.tx.policyValues = at.prep.filled, at.policyValues // another Bind may have come since this portal's
	s.rounds.repeat.noteExecute(s, at, body)
	switch at.kind {
	case ours:
		if err := s.answers.receiveAll(); err != nil {
			return err
		}
		if at.left != nil {
			return s.giveLeft(at.left, name, limit)
		}
		at.left = endedPortal(at.prep)
		return s.executeOurs(ctx, at.prep)
	case onShards:
		s.held.statement, s.held.snapshot = t, t.TakesSnapshot() // other statements may have run since its Bind
		if err := s.answers.receiveAll(); err != nil {
			return err
		}
		return s.executeOnShards(ctx, at, name, limit)
	}
	l, err := s.joinThere(ctx, at.shard, t.Traits.Write)
	if err != nil {
		return err
	}
	if name == "" && l.unnamed == portalLost {
		if err := s.answers.receive(l); err != nil {
			return err
		}
		return s.giveLeft(endedPortal(at.prep), name, limit)
	}
	if t.Traits.Write && !s.backends.isConnected(l) {
		return s.answers.lose(l, errClosedIdle)
	}
	identifies := l.begun && s.backends.wantIdentity(l, t)
	if t.Traits.Write {
		if err := s.answers.awaitDescriptions(l, true); err != nil {
			return err
		}
		if !t.Traits.Private {
			l.writes(at.keys)
		}
		if !l.begun && mayCommit(at.prep.sql) {
			s.barRerun()
		}
	}
	s.several.beforeNumbers(l, t)
	l.send(func(dst []byte) []byte { return wire.AppendExecute(dst, l.portalName(name), limit) })
	l.awaitOf(at.prep, executeReply)
	if identifies {
		s.answers.askIdentity(l)
	}
	if leavesState(t) {
		if err := s.answers.receive(l); err != nil {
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
		return s.several.mergeOn(ctx, at.merging, name, limit)
	}
	if at.left != nil {
		return s.giveLeft(at.left, name, limit)
	}
	if at.bound.overtaken {
		return wire.Errorf(wire.CodeFeatureNotSupported, "a table of portal \"%s\" was written between its Bind and its first Execute", name).
			WithHint("Fetch a first row before the write, or use DECLARE.")
	}
	if at.bound.known != nil { // another Bind may have come since this portal's
		s.stmt.entries.Known, s.stmt.history.refusals.followed = at.bound.known, at.bound.followed
	}
	defer func() { s.stmt.history.lookedUp = false }() // what was looked up may be wrong for the next statement
	for bound := *at; ; *at = bound {                  // a rollback clears the portal, so each run gets a copy
		err := s.reroute(ctx, at)
		bound.keys = at.keys
		s.stmt.args.Keys, s.reads.common = at.keys.Clone(), false
		s.expectReports(at.prep.template)
		if err == nil {
			err = s.executePortal(ctx, at, name, limit)
		}
		if s.mayRepeat(err) {
			if err := s.undoAttempt(); err != nil {
				return err
			}
		} else if !wasNotSent(err) {
			return err
		}
		if again, err := s.planner.retry(ctx, err); !again {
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
	checked := at.bound.interpreted || s.planner.rowCheckFor(t, at.bound.shards) != checkNever // then it may run again, so it must leave no portal on a shard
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
	r.bindTo(at.bound)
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
		if err := s.control.beginImplicit(); err != nil {
			return err
		}
	}
	if t.Kind != router.Tx {
		if err := s.control.keepPipelineOpen(); err != nil {
			return err
		}
	}
	if t.Kind == router.Set && s.tx.Implicit {
		s.warnOutsideBlock(&t.Utility.Set)
	}
	for {
		r := p.request(nil)
		if err := s.runner.run(ctx, &r); err != errPlanAgain {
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
	case s.rounds.repeat.executes > 1 && len(s.lanes) > 0 && s.lanes[0].conn.Params["server_version"] >= "18":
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
	s.sendNotice(wire.SeverityWarning, wire.CodeNoActiveTransaction, command+" can only be used in transaction blocks")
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
			s.rerun.barred = true
		}
	case 'P':
		at, err := s.names.portalOf(name)
		if err == nil && at.merging != nil {
			s.several.leaveMerge(at.merging)
		}
		if err == nil && at.kind == onShard {
			if i := slices.IndexFunc(s.lanes, func(l *lane) bool { return l.shard == at.shard }); i >= 0 {
				l := s.lanes[i]
				if err := s.answers.receiveOthers(l); err != nil {
					return err
				}
				l.send(func(dst []byte) []byte { return wire.AppendClose(dst, 'P', l.portalName(name)) })
				l.await(closeReply)
				s.names.removePortal(name)
				return nil
			}
		}
		s.names.removePortal(name)
	default:
		return wire.Errorf(wire.CodeProtocolViolation, "invalid CLOSE message subtype %d", body[0])
	}
	s.answers.local(localClose)
	return nil
}
