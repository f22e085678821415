package session

import (
	"bytes"
	"context"
	"slices"
	"strings"

	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// bind handles Bind.
func (s *pipeline) bind(ctx context.Context, body []byte) error {
	var err error
	asked := body
	if p := s.names.drawnOf(body); p != nil && !s.tx.Failed {
		if body, err = s.bindDrawn(ctx, p, body); err != nil {
			return err
		}
	}
	if s.bindMessage, err = wire.ParseBind(body); err != nil {
		return wire.AsProtocol(err)
	}
	s.noteFormats()
	if done, err := s.tryBind(ctx, len(asked)); done {
		return err
	}
	p, shards, err := s.target(ctx)
	if err != nil {
		return err
	}
	s.beginStatement(p.template)
	if !isOurs(p.template) {
		s.noteHeat(p.template, &p.filled, len(shards))
	}
	b := &s.bindMessage
	var l *lane
	alone := s.goesAsItIs(p.template, shards)
	if b.Portal == "" && s.names.portal.kind == onShard && (!alone || isOurs(p.template) || shards[0] != s.names.portal.shard) {
		s.closeUnnamed()
	}
	if s.chooseReadMode(p.template, len(asked)); s.routes.Replicated && b.Portal == "" && s.names.portal.kind == onShard {
		s.names.portal = portal{} // the new Bind replaces it, and it would keep the session on that shard's node
	}
	if isOurs(p.template) {
		err = s.sendOwedParse(ctx)
	} else if !alone {
		err = s.checkEpochs(shards)                                                                                  // now, while the session can still change to a newer map
		if err == nil && s.names.owed == p && writesRows(p.template) && s.planner.fitsOneShard(p.template, shards) { // another shard would join the transaction
			err = s.sendParseTo(ctx, p, shards[0])
		} else if err == nil {
			err = s.sendOwedParse(ctx)
		}
	} else if err = s.planner.claim(ctx, shards[0]); err == nil {
		l, err = s.join(ctx, shards[0], p.template.Traits.Write)
	}
	if err != nil { // no portal is made yet, so the message can be handled again with a newer map
		return err
	}
	at, err := s.newPortal(b.Portal)
	if err != nil {
		return err
	}
	at.prep = p
	s.rounds.repeat.noteBind(s, p, asked)
	switch {
	case isOurs(p.template):
		at.kind = ours
		s.answers.local(localBind)
		return nil
	case alone:
		at.kind, at.shard = onShard, shards[0]
		if p.template.Traits.Write {
			at.keys = s.stmt.args.Keys.Clone()
		}
		s.answers.sendParse(l, p.statement, s.names.takeParseReply(p))
		if err := s.answers.awaitDescriptions(l, l.wrote); err != nil {
			return err
		}
		name := l.nameNewPortal(b.Portal, s.portalLasts(p))
		l.send(func(dst []byte) []byte { return wire.AppendBind(dst, name, p.statement.Name, b.Rest) })
		if s.rounds.repeat.runs {
			l.await(bindHidden)
		} else {
			l.awaitOf(p, bindReply)
		}
		return nil
	}
	at.kind, at.keys = onShards, s.stmt.args.Keys.Clone()
	at.bound = &boundPortal{statement: p.statement, shards: slices.Clone(shards), epoch: s.routes.Snap.Epoch, recalled: s.stmt.recalled, scripted: s.stmt.scripted}
	if s.stmt.recalled = false; s.planner.rowCheckFor(p.template, shards) != checkNever {
		at.bound.known, at.bound.followed = s.stmt.entries.Known, s.stmt.refusals.followed
	}
	if at.bound.message, err = wire.ParseBind(bytes.Clone(body)); err != nil {
		return wire.AsProtocol(err)
	}
	at.bound.message.Types = p.types
	if !s.rounds.repeat.runs {
		s.answers.local(localBind)
	}
	return nil
}

// chooseReadMode decides whether the statement of s.bindMessage may read from replicas. length is that of the client's Bind, without its head.
func (s *pipeline) chooseReadMode(t *router.Template, length int) {
	if !s.routes.Replicated {
		return
	}
	s.reads.asked = -1
	if s.bindMessage.Portal == "" && !s.stmt.scripted && pipelineOfOne(s.client.Unread()) {
		s.reads.asked = s.client.Taken() - int64(5+length)
	}
	s.runner.chooseReadMode(t)
}

// goesAsItIs reports whether the client's messages for a statement can be passed to one shard.
func (s *pipeline) goesAsItIs(t *router.Template, shards []topology.ShardID) bool {
	return !s.stmt.scripted && s.planner.fitsOneShard(t, shards) && !s.reports(t) && !s.stmt.recalled && !s.checksRows(t, shards)
}

// checksRows reports whether the statement of s.bindMessage gets a rowCheck on its one shard. A read gets none if the client may want its rows in pieces.
func (s *pipeline) checksRows(t *router.Template, shards []topology.ShardID) bool {
	if s.planner.rowCheckFor(t, shards) == checkNever {
		return false
	}
	next, arrived := executionOf(s.client.Unread(), s.bindMessage.Portal)
	return t.Following.Waits || next.limit == 0 && (arrived || s.bindMessage.Portal == "")
}

// statementToBind finds the statement that s.bindMessage names, and plans it by the newest map.
func (s *pipeline) statementToBind(ctx context.Context) (*prepared, error) {
	b := &s.bindMessage
	s.stmt.recalled, s.stmt.scripted = false, false
	p, err := s.names.lookup(b.Statement)
	if err != nil {
		return nil, err
	}
	s.planner.traceBind(p)
	if s.names.owed != nil && s.names.owed != p {
		if err := s.sendOwedParse(ctx); err != nil {
			return nil, err
		}
	}
	t, err := s.runner.currentTemplate(ctx, p)
	if err != nil {
		return nil, err
	}
	if s.tx.Failed && !ends(t) {
		return nil, errAborted()
	}
	if err := s.runner.computePolicyValues(ctx, t); err != nil {
		return nil, err
	}
	s.names.noteUse(p)
	s.stmt.filled = p.filled
	s.residue.binds(t, b)
	b.Types = p.types
	if p.described != nil {
		b.Types = p.described
	}
	return p, nil
}

// target finds the statement that s.bindMessage names, and the shards on which it runs with these parameters.
func (s *pipeline) target(ctx context.Context) (*prepared, []topology.ShardID, error) {
	p, err := s.statementToBind(ctx)
	if err != nil {
		return nil, nil, err
	}
	b, t := &s.bindMessage, p.template
	if isOurs(t) {
		return p, nil, nil
	}
	if t.Refusal.Unbound != "" && s.parameters.bound == unbound {
		return nil, nil, errUnbound(t)
	}
	shards, err := s.planner.bySettings(t, p.sql, p.literals, b)
	if shards == nil && err == nil {
		shards, err = s.planner.destinationOf(p, b, &b.Absent)
	}
	if s.stmt.scripted = s.interprets(t, err); s.stmt.scripted { // that shard only describes it
		return p, append(s.stmt.shards[:0], s.backends.anyShardFor(t)), nil
	}
	if revoked, failed := s.runner.revokeChoice(ctx, t, p.sql, err); failed != nil {
		return nil, nil, failed
	} else if revoked {
		return s.target(ctx)
	}
	if err == nil {
		err = s.temporary.reached(t, shards)
	}
	if !looksUp(err) || b.Missed { // bindLarge reads the whole message first
		return p, shards, err
	}
	if s.planner.recall(t) {
		return p, s.stmt.shards, nil
	}
	if _, err := s.planner.lookUp(ctx); err != nil {
		return nil, nil, err
	}
	return s.target(ctx)
}

// bindLarge handles a Bind message above StreamAbove, which it passes to the shard while it arrives. The message is
// held in memory all the same if its shard key is not near the beginning, or if it goes to several shards.
func (s *pipeline) bindLarge(ctx context.Context, body int) error {
	if err := s.answers.receiveAll(); err != nil {
		_ = s.skipMessage()
		return err
	}
	head, err := s.peekMessage(StreamAbove)
	if err != nil {
		return err
	}
	if s.bindMessage, err = wire.ParseBind(head[5:]); err == nil && s.names.drawnOf(head[5:]) == nil {
		p, shards, terr := s.largeTarget(ctx)
		for again := !looksUp(terr); again; { // the message is still in the buffer, so the statement can be planned again
			if again, terr = s.planner.retry(ctx, terr); again {
				p, shards, terr = s.largeTarget(ctx)
			}
		}
		switch {
		case terr != nil && !s.bindMessage.Missed:
			if err := s.skipMessage(); err != nil {
				return err
			}
			return terr
		case terr == nil && !s.bindMessage.Missed && s.goesAsItIs(p.template, shards):
			return s.bindStream(ctx, p, shards[0], body)
		}
	}
	m, err := s.nextMessage(body)
	if err != nil {
		return err
	}
	s.stmt.entries = router.Entries{} // the beginning of the message may have lacked values
	return s.bind(ctx, m[5:])
}

// largeTarget is target for a Bind message of which only the beginning has been read. If it finds one shard, it also
// claims it.
func (s *pipeline) largeTarget(ctx context.Context) (*prepared, []topology.ShardID, error) {
	p, shards, err := s.target(ctx)
	if err != nil || s.bindMessage.Missed || isOurs(p.template) || !s.goesAsItIs(p.template, shards) {
		return p, shards, err
	}
	s.beginStatement(p.template)
	s.noteHeat(p.template, &p.filled, 1)
	if err = s.planner.claim(ctx, shards[0]); err == nil {
		_, err = s.join(ctx, shards[0], p.template.Traits.Write)
	}
	return p, shards, err
}

// bindStream passes a Bind message to its shard while it arrives. body is its length.
func (s *pipeline) bindStream(ctx context.Context, p *prepared, shard topology.ShardID, body int) error {
	b := &s.bindMessage
	names := len(b.Portal) + 1 + len(b.Statement) + 1
	name := strings.Clone(b.Portal)
	var at *portal
	s.leavePortal(shard)
	l, err := s.join(ctx, shard, p.template.Traits.Write)
	if err == nil {
		at, err = s.newPortal(name)
	}
	if err != nil {
		_ = s.skipMessage()
		return err
	}
	at.prep, at.keys = p, s.stmt.args.Keys.Clone()
	s.answers.sendParse(l, p.statement, s.names.takeParseReply(p))
	if err := s.answers.receive(l); err != nil {
		if e := s.skipMessage(); e != nil {
			return e
		}
		return err
	}
	at.kind, at.shard, name = onShard, shard, l.nameNewPortal(name, true)
	l.send(func(dst []byte) []byte { return wire.AppendBindHead(dst, name, p.statement.Name, body-names) })
	l.await(bindReply)
	s.client.Skip(5 + names)
	if err := s.client.ForwardBody(l.conn.Stream); err != nil {
		if w, ok := err.(*wire.WriteError); ok {
			if e := s.skipRest(); e != nil {
				return e
			}
			return s.answers.lose(l, w.Err)
		}
		l.conn.Broken = true
		return &clientError{err: err}
	}
	return nil
}

// reroute finds the shards of a portal again if the session has changed to another map since Bind.
func (s *pipeline) reroute(ctx context.Context, at *portal) error {
	if at.bound.epoch == s.routes.Snap.Epoch {
		return nil
	}
	if _, err := s.runner.currentTemplate(ctx, at.prep); err != nil {
		return err
	}
	shards, err := s.planner.destinationOf(at.prep, &at.bound.message, &at.bound.message.Absent)
	if at.bound.scripted = s.interprets(at.prep.template, err); at.bound.scripted {
		shards, err = []topology.ShardID{s.backends.anyShardFor(at.prep.template)}, nil
	}
	if again, err := s.planner.retry(ctx, err); again {
		return s.reroute(ctx, at)
	} else if err != nil {
		return err
	}
	at.bound.shards, at.keys, at.bound.epoch = slices.Clone(shards), s.stmt.args.Keys.Clone(), s.routes.Snap.Epoch
	at.bound.recalled = false
	return nil
}

// newPortal makes a portal. The unnamed one replaces the last; a name must not be in use.
func (s *pipeline) newPortal(name string) (*portal, error) {
	if name == "" {
		s.resetUnnamed()
		s.names.binding = append(s.names.binding, "")
		return &s.names.portal, nil
	}
	if _, taken := s.tx.cursors[name]; taken || s.names.portals[name] != nil {
		return nil, wire.Errorf(wire.CodeDuplicateCursor, "cursor \"%s\" already exists", name)
	}
	if s.names.portals == nil {
		s.names.portals = make(map[string]*portal)
	}
	at := &portal{sequence: s.tx.Sequence, policyValues: s.tx.policyValues}
	name = strings.Clone(name)
	s.names.portals[name] = at
	s.names.binding = append(s.names.binding, name)
	s.rerun.portals = append(s.rerun.portals, name)
	return at, nil
}
