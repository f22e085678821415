package proxy

import (
	"bytes"
	"context"
	"slices"
	"strings"
	"time"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/dispatch"
	"shardproxy/proxy/session"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// pipeline handles the messages of the extended protocol.
type pipeline struct {
	*session.Core
	several   *dispatch.Several
	sequences *dispatch.Sequences
	rounds    *rounds
	runner    *runner

	bindMessage wire.Bind // the Bind message that is being handled
	skip        bool      // an error has occurred: all messages up to Sync are dropped
}

// fail reports an error to the client, after the answers of earlier messages. All further messages up to Sync are
// dropped.
func (s *pipeline) fail(err error) error {
	if s.Planner.ErrorFor(err) == nil && err != session.ErrSent {
		return err
	}
	if err != session.ErrSent {
		if earlier := s.Answers.ReceiveAll(); earlier != nil {
			err = earlier
		}
	}
	s.Names.Owed = nil
	s.skip = true
	s.Names.ForgetFailed()
	return s.Planner.ReportError(err)
}

// parse handles Parse. The message is sent to a shard only when Bind or Describe shows which one runs the statement.
// Until then ParseComplete is owed to the client: see Names.Owed.
func (s *pipeline) parse(ctx context.Context, body []byte) error {
	m, err := wire.ParseParse(body)
	if err != nil {
		return wire.AsProtocol(err)
	}
	s.Planner.TraceText(m.SQL)
	if err := s.sendOwedParse(ctx); err != nil {
		return err
	}
	if m.Name != "" && s.Names.Prepared[m.Name] != nil {
		return wire.Errorf(wire.CodeDuplicateStatement, "prepared statement \"%s\" already exists", m.Name)
	}
	if m.Name == "" && s.reparse(m) {
		return nil
	}
	t, err := s.runner.plan(ctx, m.SQL)
	if err == nil && t.Refusal.Looks != nil {
		t, m.SQL, err = s.Planner.Introspect(ctx, t.Refusal.Looks, m.SQL)
	}
	if err != nil {
		return err
	}
	if s.Tx.Failed && !ends(t) {
		return session.ErrAborted()
	}
	var numbers *session.Drawn
	if t.Refusal.Draws != nil {
		if numbers, s.Stmt.Filled, err = prepareDrawn(&m, t, s.Stmt.Filled.OrNil()); err != nil {
			return err
		}
		if t, err = s.runner.plan(ctx, m.SQL); err != nil {
			return err
		}
	}
	if t.Refusal.Unread != nil {
		if err := s.Planner.ParseOnly(ctx, strings.Clone(m.SQL)); err != nil {
			return err
		}
		t = t.Refusal.Unread
	}
	switch {
	case t.Kind == router.Syntax && s.Parameters.Bound == session.Unbound && !isCopy(m.SQL):
		return s.runner.syntax(ctx, t, strings.Clone(m.SQL))
	case t.Kind == router.Reject && t.Refusal.Reason != nil:
		return s.runner.refuse(t)
	case m.Name != "" && len(s.Names.Prepared) >= s.Cluster.Live().PreparedStatements:
		return wire.Errorf(wire.CodeProgramLimitExceeded, "more than %d prepared statements in one session", s.Cluster.Live().PreparedStatements).
			WithHint("Close statements that are no longer used, or raise limits.prepared_statements.")
	}
	p := &session.Prepared{
		SQL: strings.Clone(m.SQL), Types: bytes.Clone(m.Types), Template: t, Literals: slices.Clone(s.Planner.Scratch.Literals),
		Snap: s.Stmt.Snap, Env: s.Parameters.Env, Drawn: numbers, Filled: s.Stmt.Filled,
	}
	if t.Kind == router.Cursor {
		// Parsed anew each time: PostgreSQL 15 crashes when a prepared FETCH is described after its cursor has gone.
		p.Statement = &backend.Statement{SQL: p.SQL, Types: p.Types}
	}
	if m.Name == "" {
		p.Statement = &backend.Statement{SQL: p.SQL, Types: p.Types}
		s.Names.Parses++
		p.Token = s.ID<<32 | s.Names.Parses&0xffffffff
		s.Names.Unnamed = p
		s.Names.Doubted = append(s.Names.Doubted, session.Doubt{P: p})
	} else {
		if p.Statement == nil {
			p.Statement = s.Temporary.Statement(p.SQL, p.Types, t)
		}
		if s.Names.Prepared == nil {
			s.Names.Prepared = make(map[string]*session.Prepared)
		}
		name := strings.Clone(m.Name)
		p.Made = time.Now().UnixNano()
		s.Names.Prepared[name] = p
		s.Names.Doubted = append(s.Names.Doubted, session.Doubt{Name: name, P: p})
		s.Rerun.Names = append(s.Rerun.Names, name)
	}
	s.Names.Owed = p
	return nil
}

// reparse handles a Parse of the unnamed statement that has the same text as the last one, without planning it again.
// It is false if that is not possible.
func (s *pipeline) reparse(m wire.Parse) bool {
	p := s.Names.Unnamed
	if p == nil || s.Tx.Failed || p.SQL != m.SQL || p.Env != s.Parameters.Env || p.Snap != s.Planner.AdoptLatestMap() || !bytes.Equal(p.Types, m.Types) {
		return false
	}
	s.Stmt.Snap = p.Snap
	s.Names.Parses++
	p.Token = s.ID<<32 | s.Names.Parses&0xffffffff
	p.Statement.Renew()
	s.Names.Owed = p
	s.Names.Doubted = append(s.Names.Doubted, session.Doubt{P: p})
	return true
}

// sendOwedParse sends a Parse that is still owed, if no Bind or Describe has sent it.
func (s *pipeline) sendOwedParse(ctx context.Context) error {
	p := s.Names.Owed
	if p == nil {
		return nil
	}
	if isOurs(p.Template) {
		s.Names.Owed = nil
		s.Answers.Local(session.LocalParse)
		return nil
	}
	l, err := s.joinThere(ctx, s.shardForParse(p), false)
	if err != nil {
		return err
	}
	s.Answers.SendParse(l, p.Statement, s.Names.TakeParseReply(p))
	if p.Statement.Name == "" && p.Template.Kind != router.Cursor {
		l.Compare(p.Statement, session.ParseHidden) // a later Bind may use another backend, which must describe it in the same way
	}
	return nil
}

// shardForParse gives the shard that parses or describes a statement before its parameters are known.
func (s *pipeline) shardForParse(p *session.Prepared) topology.ShardID {
	if p.Template.Kind == router.Cursor {
		if shard, ok := s.Names.ShardOfCursor(p.Template.Utility.Name); ok {
			return shard
		}
	}
	return s.Backends.AnyShardFor(p.Template)
}

// join gives the session's backend on a shard for a statement of a pipeline. If the pipeline writes, and uses more than
// one shard, it becomes one transaction over them.
func (s *pipeline) join(ctx context.Context, shard topology.ShardID, write bool) (*session.Lane, error) {
	if !s.Tx.Open && len(s.Lanes) > 0 {
		others, wrote := false, write
		for _, l := range s.Lanes {
			if !l.Synced {
				others = others || l.Shard != shard
				wrote = wrote || l.Wrote
			}
		}
		if others && wrote {
			if err := s.Control.BeginImplicit(); err != nil {
				return nil, err
			}
		}
	}
	l, err := s.Backends.Lane(ctx, shard)
	if err != nil {
		return nil, err
	}
	if l.Undrain > dispatch.UndrainedMax {
		if err := s.Answers.Receive(l); err != nil {
			return nil, err
		}
	}
	return l, s.Answers.ReceiveOthers(l)
}

// joinThere is join for messages that may run on any node of the shard, such as Parse, or that continue a portal on the
// node which the session already uses.
func (s *pipeline) joinThere(ctx context.Context, shard topology.ShardID, write bool) (*session.Lane, error) {
	s.Reads.GoesOn = true
	planned := s.Tx.Planned && !write
	defer func() { s.Reads.GoesOn, s.Tx.Planned = false, planned }()
	return s.join(ctx, shard, write)
}

// syncAll sends Sync to all backends, and reads their answers.
func (s *pipeline) syncAll() error {
	for _, l := range s.Lanes {
		l.Sync()
	}
	if len(s.Lanes) > 1 {
		for _, l := range s.Lanes {
			_ = l.Conn.Flush() // so that all shards work at the same time; receive reports a failure
		}
	}
	return s.Answers.ReceiveAll()
}

// undo ends a pipeline that has failed: its work is rolled back, or the client's transaction fails.
func (s *pipeline) undo() error {
	if !s.Tx.Open {
		return s.Control.AbortUnsynced()
	}
	s.Tx.Fail()
	s.Stmt.Muted = true
	defer func() { s.Stmt.Muted = false }()
	for _, l := range slices.Clone(s.Lanes) {
		l.Sync()
		if err := s.Answers.Receive(l); err != nil {
			if _, ok := err.(*session.ClientError); ok {
				return err
			}
		}
	}
	if s.Tx.Implicit {
		return s.Control.Rollback()
	}
	return nil
}

// isOurs reports whether the proxy itself runs the statement, without passing the client's messages to a shard.
func isOurs(t *router.Template) bool {
	switch t.Kind {
	case router.Any, router.Keyed, router.Insert, router.Scatter, router.All, router.Notify, router.Cursor:
		return false
	case router.Show:
		return showsOwn(t.Utility.Set.Name)
	}
	return true
}
