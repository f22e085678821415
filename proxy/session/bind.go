package session

import (
	"bytes"
	"context"
	"encoding/binary"
	"slices"
	"strings"

	"shardproxy/proxy/attempt"
	"shardproxy/proxy/branch"
	"shardproxy/proxy/dispatch"
	"shardproxy/proxy/lane"
	"shardproxy/proxy/locate"
	"shardproxy/proxy/output"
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
	p, to, err := s.target(ctx)
	if err != nil {
		return err
	}
	shards := to.shards
	s.runner.announce(p.template)
	if done, err := s.bindSetConfig(p); done {
		return err
	}
	if !isOurs(p.template) {
		s.runner.noteHeat(p.template, &p.filled, len(shards))
	}
	b := &s.bindMessage
	var on *branch.Branch
	alone := s.goesAsItIs(p.template, to)
	if b.Portal == "" && s.names.portal.kind == onShard && (!alone || isOurs(p.template) || shards[0] != s.names.portal.shard) {
		s.closeUnnamed()
	}
	if s.chooseReadMode(p.template, to, len(asked)); s.client.Routes.Replicated && b.Portal == "" && s.names.portal.kind == onShard {
		s.names.portal = portal{} // the new Bind replaces it, and it would keep the session on that shard's node
	}
	if isOurs(p.template) {
		err = s.sendOwedParse(ctx)
	} else if !alone {
		// Check now, while the session can still change to a newer map.
		err = s.branches.Map.CheckEpochs(shards)
		if err == nil && s.names.owed == p && branch.WritesRows(p.template) && s.locate.FitsOneShard(p.template, shards) {
			// A Parse on any other shard would bring that shard into the transaction.
			err = s.sendParseTo(ctx, p, shards[0])
		} else if err == nil {
			err = s.sendOwedParse(ctx)
		}
	} else if err = s.branches.Claim(ctx, shards[0]); err == nil {
		on, err = s.join(ctx, shards[0], p.template.Traits.Write)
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
		s.answers.local(lane.LocalBind)
		return nil
	case alone:
		at.kind, at.shard = onShard, shards[0]
		if p.template.Traits.Write {
			at.keys = s.stmt.Args.Keys.Clone()
		}
		on.SendParse(p.statement, s.names.takeParseReply(p))
		if err := on.AwaitDescriptions(on.Wrote); err != nil {
			return err
		}
		name := on.NameNewPortal(b.Portal, s.portalLasts(p))
		answer := lane.BindReply
		if s.rounds.repeat.runs {
			answer = lane.BindHidden
		}
		on.Bind(name, p.statement.Name, b.Rest, answer)
		on.NoteText(&p.filled)
		return nil
	}
	at.kind, at.keys = onShards, s.stmt.Args.Keys.Clone()
	at.bound = &boundPortal{Bound: dispatch.Bound{Statement: p.statement}, route: to, epoch: s.client.Routes.Snap.Epoch}
	if at.bound.shards = slices.Clone(shards); s.locate.RowCheckFor(p.template, shards) != locate.CheckNever {
		at.bound.known, at.bound.followed = s.stmt.Entries.Known, s.stmt.History.Retries.Followed
	}
	if at.bound.Message, err = wire.ParseBind(bytes.Clone(body)); err != nil {
		return wire.AsProtocol(err)
	}
	at.bound.Message.Types = p.types
	if !s.rounds.repeat.runs {
		s.answers.local(lane.LocalBind)
	}
	return nil
}

// chooseReadMode decides whether the statement of s.bindMessage may read from replicas. length is that of the client's Bind, without its head.
func (s *pipeline) chooseReadMode(t *router.Template, to route, length int) {
	if !s.client.Routes.Replicated {
		return
	}
	s.reads.Asked = -1
	if s.bindMessage.Portal == "" && !to.interpreted && pipelineOfOne(s.client.In.Unread()) {
		s.reads.Asked = s.client.In.Taken() - int64(5+length)
	}
	s.rounds.chooseReads(t)
}

// goesAsItIs reports whether the client's messages for a statement can be passed to one shard.
func (s *pipeline) goesAsItIs(t *router.Template, to route) bool {
	return !to.interpreted && s.locate.FitsOneShard(t, to.shards) && !s.constraints.Reports(t) && !to.recalled && !s.checksRows(t, to.shards)
}

// checksRows reports whether the statement of s.bindMessage gets a locate.RowCheck on its one shard. A read gets none
// if the client may want its rows in pieces.
func (s *pipeline) checksRows(t *router.Template, shards []topology.ShardID) bool {
	if s.locate.RowCheckFor(t, shards) == locate.CheckNever {
		return false
	}
	next, arrived := executionOf(s.client.In.Unread(), s.bindMessage.Portal)
	return t.Following.Waits || next.limit == 0 && (arrived || s.bindMessage.Portal == "")
}

// statementToBind finds the statement that s.bindMessage names, and plans it by the newest map.
func (s *pipeline) statementToBind(ctx context.Context) (*prepared, error) {
	b := &s.bindMessage
	p, err := s.names.lookup(b.Statement)
	if err != nil {
		return nil, err
	}
	s.runner.traceBind(p)
	if s.names.owed != nil && s.names.owed != p {
		if err := s.sendOwedParse(ctx); err != nil {
			return nil, err
		}
	}
	t, err := s.runner.currentTemplate(ctx, p)
	if err != nil {
		return nil, err
	}
	if err := s.runner.admit(ctx, t); err != nil {
		return nil, err
	}
	s.names.noteUse(p)
	s.stmt.Filled = p.filled
	s.settings.Binds(t, b)
	b.Types = p.types
	if p.described != nil {
		b.Types = p.described
	}
	return p, nil
}

// target finds the statement that s.bindMessage names, and its route with these parameters.
func (s *pipeline) target(ctx context.Context) (*prepared, route, error) {
	for {
		p, err := s.statementToBind(ctx)
		if err != nil || isOurs(p.template) {
			return p, route{}, err
		}
		r := p.request(&s.bindMessage)
		to, err := s.runner.route(ctx, &r)
		if err != attempt.ErrPlanAgain && (!attempt.LooksUp(err) || s.bindMessage.Missed) { // bindLarge reads the whole message before a look-up
			return p, to, err
		}
		if again, err := s.locate.Retry(ctx, err); !again { // here, so that the statement keeps the numbers that it has drawn
			return nil, route{}, err
		}
	}
}

// StreamAbove is the size in bytes above which a Bind message is passed on while it arrives, and not kept in memory.
const StreamAbove = 64 << 10

// bindLarge handles a Bind message above StreamAbove, which it passes to the shard while it arrives. The message is
// held in memory all the same if its shard key is not near the beginning, or if it goes to several shards.
func (s *pipeline) bindLarge(ctx context.Context, body int) error {
	if err := s.branches.ReceiveAll(); err != nil {
		_ = s.client.SkipMessage()
		return err
	}
	head, err := s.client.PeekMessage(StreamAbove)
	if err != nil {
		return err
	}
	if s.bindMessage, err = wire.ParseBind(head[5:]); err == nil && s.names.drawnOf(head[5:]) == nil {
		p, to, terr := s.largeTarget(ctx)
		for again := !attempt.LooksUp(terr); again; { // the message is still in the buffer, so the statement can be planned again
			if again, terr = s.locate.Retry(ctx, terr); again {
				p, to, terr = s.largeTarget(ctx)
			}
		}
		switch {
		case terr != nil && !s.bindMessage.Missed:
			if err := s.client.SkipMessage(); err != nil {
				return err
			}
			return terr
		case terr == nil && !s.bindMessage.Missed && s.goesAsItIs(p.template, to):
			return s.bindStream(ctx, p, to.shards[0], body)
		}
	}
	m, err := s.client.NextMessage(body)
	if err != nil {
		return err
	}
	s.stmt.Entries = router.Entries{} // the beginning of the message may have lacked values
	return s.handleWithRetries(ctx, 'B', m[5:])
}

// largeTarget is target for a Bind message of which only the beginning has been read. If it finds one shard, it also
// claims it.
func (s *pipeline) largeTarget(ctx context.Context) (*prepared, route, error) {
	p, to, err := s.target(ctx)
	if err != nil || s.bindMessage.Missed || isOurs(p.template) || !s.goesAsItIs(p.template, to) {
		return p, to, err
	}
	s.runner.announce(p.template)
	s.runner.noteHeat(p.template, &p.filled, 1)
	if err = s.branches.Claim(ctx, to.shards[0]); err == nil {
		_, err = s.join(ctx, to.shards[0], p.template.Traits.Write)
	}
	return p, to, err
}

// bindStream passes a Bind message to its shard while it arrives. body is its length.
func (s *pipeline) bindStream(ctx context.Context, p *prepared, shard topology.ShardID, body int) error {
	b := &s.bindMessage
	names := len(b.Portal) + 1 + len(b.Statement) + 1
	name := strings.Clone(b.Portal)
	var at *portal
	s.leavePortal(shard)
	on, err := s.join(ctx, shard, p.template.Traits.Write)
	if err == nil {
		at, err = s.newPortal(name)
	}
	if err != nil {
		_ = s.client.SkipMessage()
		return err
	}
	at.prep, at.keys = p, s.stmt.Args.Keys.Clone()
	on.SendParse(p.statement, s.names.takeParseReply(p))
	if err := on.Receive(); err != nil {
		if e := s.client.SkipMessage(); e != nil {
			return e
		}
		return err
	}
	at.kind, at.shard, name = onShard, shard, on.NameNewPortal(name, true)
	on.BeginBind(name, p.statement.Name, body-names)
	s.client.In.Skip(5 + names)
	if err := s.client.In.ForwardBody(on.Conn.Stream); err != nil {
		if w, ok := err.(*wire.WriteError); ok {
			if e := s.client.SkipRest(); e != nil {
				return e
			}
			return on.Lose(w.Err)
		}
		on.Conn.Broken = true
		return &output.ClientError{Err: err}
	}
	return nil
}

// reroute finds the shards of a portal again if the session has changed to another map since Bind.
func (s *pipeline) reroute(ctx context.Context, at *portal) error {
	if at.bound.epoch == s.client.Routes.Snap.Epoch {
		return nil
	}
	if _, err := s.runner.currentTemplate(ctx, at.prep); err != nil {
		return err
	}
	to, err := s.runner.route(ctx, new(at.prep.request(&at.bound.Message)))
	if again, err := s.locate.Retry(ctx, err); again {
		return s.reroute(ctx, at)
	} else if err != nil {
		return err
	}
	to.shards = slices.Clone(to.shards)
	at.bound.route, at.keys, at.bound.epoch = to, s.stmt.Args.Keys.Clone(), s.client.Routes.Snap.Epoch
	return nil
}

// newPortal makes a portal. The unnamed one replaces the last; a name must not be in use.
func (s *pipeline) newPortal(name string) (*portal, error) {
	if name == "" {
		s.resetUnnamed()
		s.names.binding = append(s.names.binding, "")
		return &s.names.portal, nil
	}
	if _, taken := s.tx.Cursors[name]; taken || s.names.portals[name] != nil {
		return nil, wire.Errorf(wire.CodeDuplicateCursor, "cursor \"%s\" already exists", name)
	}
	if s.names.portals == nil {
		s.names.portals = make(map[string]*portal)
	}
	at := &portal{sequence: s.tx.Sequence, policyValues: s.tx.PolicyValues}
	name = strings.Clone(name)
	s.names.portals[name] = at
	s.names.binding = append(s.names.binding, name)
	s.rounds.saved.portals = append(s.rounds.saved.portals, name)
	return at, nil
}

// pipelineOfOne reports whether a Bind of the unnamed portal is followed only by its Execute, for all rows, and Sync.
// Describe and Close of the portal may be among them. rest is what the client has sent after the Bind.
func pipelineOfOne(rest []byte) bool {
	executed := false
	for len(rest) >= 5 {
		typ, size := rest[0], 1+int(binary.BigEndian.Uint32(rest[1:]))
		if size > len(rest) || size < 5 {
			return false
		}
		body := string(rest[5:size])
		rest = rest[size:]
		switch {
		case typ == 'D' && body == "P\x00" && !executed:
		case typ == 'E' && body == "\x00\x00\x00\x00\x00" && !executed:
			executed = true
		case typ == 'C' && body == "P\x00" && executed:
		case typ == 'S':
			return executed
		default:
			return false
		}
	}
	return false
}
