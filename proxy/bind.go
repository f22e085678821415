package proxy

import (
	"bytes"
	"context"
	"slices"
	"strings"

	"shardproxy/proxy/dispatch"
	"shardproxy/proxy/session"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// bind handles Bind.
func (s *pipeline) bind(ctx context.Context, body []byte) error {
	var err error
	asked := body
	if p := s.Names.DrawnOf(body); p != nil && !s.Tx.Failed {
		if body, err = s.bindDrawn(ctx, p, body); err != nil {
			return err
		}
	}
	if s.bindMessage, err = wire.ParseBind(body); err != nil {
		return wire.AsProtocol(err)
	}
	p, shards, err := s.target(ctx)
	if err != nil {
		return err
	}
	s.BeginStatement(p.Template)
	if !isOurs(p.Template) {
		s.NoteHeat(p.Template, len(shards))
	}
	b := &s.bindMessage
	var l *session.Lane
	alone := s.goesAsItIs(p.Template, shards)
	if b.Portal == "" && s.Names.Portal.Kind == session.OnShard && (!alone || isOurs(p.Template) || shards[0] != s.Names.Portal.Shard) {
		s.closeUnnamed()
	}
	if s.Routes.Replicated {
		s.Reads.Asked = -1
		if b.Portal == "" && pipelineOfOne(s.Client.Unread()) {
			s.Reads.Asked = s.Client.Taken() - int64(5+len(asked))
		}
		s.runner.chooseReadMode(p.Template)
		if b.Portal == "" && s.Names.Portal.Kind == session.OnShard {
			s.Names.Portal = session.Portal{} // the new Bind replaces it, and it would keep the session on that shard's node
		}
	}
	if isOurs(p.Template) {
		err = s.sendOwedParse(ctx)
	} else if !alone {
		if err = s.CheckEpochs(shards); err == nil { // now, while the session can still change to a newer map
			err = s.sendOwedParse(ctx)
		}
	} else if err = s.Planner.Claim(ctx, shards[0]); err == nil {
		l, err = s.join(ctx, shards[0], p.Template.Traits.Write)
	}
	if err != nil { // no portal is made yet, so the message can be handled again with a newer map
		return err
	}
	at, err := s.newPortal(b.Portal)
	if err != nil {
		return err
	}
	at.Prep = p
	s.rounds.repeat.noteBind(s, p, asked)
	switch {
	case isOurs(p.Template):
		at.Kind = session.Ours
		s.Answers.Local(session.LocalBind)
		return nil
	case alone:
		at.Kind, at.Shard = session.OnShard, shards[0]
		if p.Template.Traits.Write {
			at.Keys = s.Stmt.Args.Keys.Clone()
		}
		s.Answers.SendParse(l, p.Statement, s.Names.TakeParseReply(p))
		if err := s.Answers.AwaitDescriptions(l, l.Wrote); err != nil {
			return err
		}
		l.Send(func(dst []byte) []byte { return wire.AppendBind(dst, b.Portal, p.Statement.Name, b.Rest) })
		if s.rounds.repeat.runs {
			l.Await(session.BindHidden)
		} else {
			l.AwaitOf(p, session.BindReply)
		}
		return nil
	}
	at.Kind, at.Keys = session.OnShards, s.Stmt.Args.Keys.Clone()
	at.Bound = &session.BoundPortal{Statement: p.Statement, Shards: slices.Clone(shards), Epoch: s.Routes.Snap.Epoch, Recalled: s.Stmt.Recalled}
	s.Stmt.Recalled = false
	if at.Bound.Message, err = wire.ParseBind(bytes.Clone(body)); err != nil {
		return wire.AsProtocol(err)
	}
	at.Bound.Message.Types = p.Types
	if !s.rounds.repeat.runs {
		s.Answers.Local(session.LocalBind)
	}
	return nil
}

// goesAsItIs reports whether the client's messages for a statement can be passed to one shard.
func (s *pipeline) goesAsItIs(t *router.Template, shards []topology.ShardID) bool {
	return s.Planner.FitsOneShard(t, shards) && !s.Reports(t) && !s.Stmt.Recalled
}

// closeUnnamed closes the unnamed portal on its shard, if the next one will not replace it there. An open portal would
// keep its table from being altered.
func (s *pipeline) closeUnnamed() {
	for _, l := range s.Lanes {
		if l.Shard == s.Names.Portal.Shard && (l.Begun || !l.Synced) {
			l.Send(func(dst []byte) []byte { return wire.AppendClose(dst, 'P', "") })
			l.Await(session.ClosePortal)
		}
	}
}

// target finds the statement that s.bindMessage names, and the shards on which it runs with these parameters.
func (s *pipeline) target(ctx context.Context) (*session.Prepared, []topology.ShardID, error) {
	b := &s.bindMessage
	s.Stmt.Recalled = false
	p, err := s.Names.Lookup(b.Statement)
	if err != nil {
		return nil, nil, err
	}
	s.Planner.TraceBind(p)
	if s.Names.Owed != nil && s.Names.Owed != p {
		if err := s.sendOwedParse(ctx); err != nil {
			return nil, nil, err
		}
	}
	t, err := s.runner.currentTemplate(ctx, p)
	if err != nil {
		return nil, nil, err
	}
	if s.Tx.Failed && !ends(t) {
		return nil, nil, session.ErrAborted()
	}
	s.Names.NoteUse(p)
	s.Stmt.Filled = p.Filled
	s.Residue.Binds(t, b)
	b.Types = p.Types
	if p.Described != nil {
		b.Types = p.Described
	}
	if isOurs(t) {
		return p, nil, nil
	}
	if t.Refusal.Unbound != "" && s.Parameters.Bound == session.Unbound {
		return nil, nil, dispatch.ErrUnbound(t)
	}
	shards, err := s.destinationOf(p, b)
	if err == nil {
		err = s.Temporary.Reached(t, shards)
	}
	if !session.LooksUp(err) || b.Missed { // bindLarge reads the whole message first
		return p, shards, err
	}
	if s.Planner.Recall(t) {
		return p, s.Stmt.Shards, nil
	}
	if _, err := s.Planner.LookUp(ctx); err != nil {
		return nil, nil, err
	}
	return s.target(ctx)
}

// destinationOf gives the shards of a prepared statement with the parameters in b.
func (s *pipeline) destinationOf(p *session.Prepared, b *wire.Bind) ([]topology.ShardID, error) {
	t := p.Template
	s.Stmt.Args.Keys.Reset()
	if _, open := s.Tx.Cursors[t.State.Cursor]; open && t.State.Cursor != "" {
		return append(s.Stmt.Shards[:0], s.Tx.Cursors[t.State.Cursor]), nil // the cursor exists: its shard gives that error at Execute
	}
	if s.Parameters.Bound == session.Unbound && (t.Kind == router.Keyed || t.Kind == router.Insert) {
		s.Planner.SetArgs(p.SQL, p.Literals, b)
		if err := s.Planner.HeldTables(t); err != nil {
			return nil, err
		}
		var err *router.Error
		if s.Stmt.Shards, err = t.Route(s.Stmt.Snap, &s.Stmt.Args, s.Stmt.Shards[:0]); err != nil {
			if b.Absent { // parameters are missing: any shard gives PostgreSQL's error
				return append(s.Stmt.Shards[:0], s.Backends.AnyShard()), nil
			}
			return nil, err
		}
		return s.Stmt.Shards, nil
	}
	return s.Planner.Destination(t, p.SQL)
}

// bindLarge handles a Bind message above streamAbove, which it passes to the shard while it arrives. The message is
// held in memory all the same if its shard key is not near the beginning, or if it goes to several shards.
func (s *pipeline) bindLarge(ctx context.Context, body int) error {
	if err := s.Answers.ReceiveAll(); err != nil {
		_ = s.SkipMessage()
		return err
	}
	head, err := s.PeekMessage(streamAbove)
	if err != nil {
		return err
	}
	if s.bindMessage, err = wire.ParseBind(head[5:]); err == nil && s.Names.DrawnOf(head[5:]) == nil {
		p, shards, terr := s.largeTarget(ctx)
		for again := !session.LooksUp(terr); again; { // the message is still in the buffer, so the statement can be planned again
			if again, terr = s.Planner.Retry(ctx, terr); again {
				p, shards, terr = s.largeTarget(ctx)
			}
		}
		switch {
		case terr != nil && !s.bindMessage.Missed:
			if err := s.SkipMessage(); err != nil {
				return err
			}
			return terr
		case terr == nil && !s.bindMessage.Missed && s.goesAsItIs(p.Template, shards):
			return s.bindStream(ctx, p, shards[0], body)
		}
	}
	m, err := s.NextMessage(body)
	if err != nil {
		return err
	}
	s.Stmt.Entries = router.Entries{} // the beginning of the message may have lacked values
	return s.bind(ctx, m[5:])
}

// largeTarget is target for a Bind message of which only the beginning has been read. If it finds one shard, it also
// claims it.
func (s *pipeline) largeTarget(ctx context.Context) (*session.Prepared, []topology.ShardID, error) {
	p, shards, err := s.target(ctx)
	if err != nil || s.bindMessage.Missed || isOurs(p.Template) || !s.goesAsItIs(p.Template, shards) {
		return p, shards, err
	}
	s.BeginStatement(p.Template)
	s.NoteHeat(p.Template, 1)
	if err = s.Planner.Claim(ctx, shards[0]); err == nil {
		_, err = s.join(ctx, shards[0], p.Template.Traits.Write)
	}
	return p, shards, err
}

// bindStream passes a Bind message to its shard while it arrives. body is its length.
func (s *pipeline) bindStream(ctx context.Context, p *session.Prepared, shard topology.ShardID, body int) error {
	b := &s.bindMessage
	names := len(b.Portal) + 1 + len(b.Statement) + 1
	name := strings.Clone(b.Portal)
	var at *session.Portal
	l, err := s.join(ctx, shard, p.Template.Traits.Write)
	if err == nil {
		at, err = s.newPortal(name)
	}
	if err != nil {
		_ = s.SkipMessage()
		return err
	}
	at.Prep, at.Keys = p, s.Stmt.Args.Keys.Clone()
	s.Answers.SendParse(l, p.Statement, s.Names.TakeParseReply(p))
	if err := s.Answers.Receive(l); err != nil {
		if e := s.SkipMessage(); e != nil {
			return e
		}
		return err
	}
	at.Kind, at.Shard = session.OnShard, shard
	l.Send(func(dst []byte) []byte { return wire.AppendBindHead(dst, name, p.Statement.Name, body-names) })
	l.Await(session.BindReply)
	s.Client.Skip(5 + names)
	if err := s.Client.ForwardBody(l.Conn.Stream); err != nil {
		if w, ok := err.(*wire.WriteError); ok {
			if e := s.SkipRest(); e != nil {
				return e
			}
			return s.Answers.Lose(l, w.Err)
		}
		l.Conn.Broken = true
		return &session.ClientError{Err: err}
	}
	return nil
}

// reroute finds the shards of a portal again if the session has changed to another map since Bind.
func (s *pipeline) reroute(ctx context.Context, at *session.Portal) error {
	if at.Bound.Epoch == s.Routes.Snap.Epoch {
		return nil
	}
	if _, err := s.runner.currentTemplate(ctx, at.Prep); err != nil {
		return err
	}
	shards, err := s.destinationOf(at.Prep, &at.Bound.Message)
	if again, err := s.Planner.Retry(ctx, err); again {
		return s.reroute(ctx, at)
	} else if err != nil {
		return err
	}
	at.Bound.Shards, at.Keys, at.Bound.Epoch = slices.Clone(shards), s.Stmt.Args.Keys.Clone(), s.Routes.Snap.Epoch
	at.Bound.Recalled = false
	return nil
}

// newPortal makes a portal. The unnamed one replaces the last; a name must not be in use.
func (s *pipeline) newPortal(name string) (*session.Portal, error) {
	if name == "" {
		if s.Names.Portal.Merging != nil {
			s.several.LeaveMerge(s.Names.Portal.Merging)
		}
		s.Names.Portal = session.Portal{}
		return &s.Names.Portal, nil
	}
	if _, taken := s.Tx.Cursors[name]; taken || s.Names.Portals[name] != nil {
		return nil, wire.Errorf(wire.CodeDuplicateCursor, "cursor \"%s\" already exists", name)
	}
	if s.Names.Portals == nil {
		s.Names.Portals = make(map[string]*session.Portal)
	}
	at := &session.Portal{Sequence: s.Tx.Sequence}
	name = strings.Clone(name)
	s.Names.Portals[name] = at
	s.Names.Binding = append(s.Names.Binding, name)
	s.Rerun.Portals = append(s.Rerun.Portals, name)
	return at, nil
}
