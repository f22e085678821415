package session

import (
	"bytes"
	"context"
	"slices"
	"strings"
	"time"

	"shardproxy/proxy/attempt"
	"shardproxy/proxy/backend"
	"shardproxy/proxy/branch"
	"shardproxy/proxy/lane"
	"shardproxy/proxy/output"
	"shardproxy/proxy/settings"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// pipeline handles the messages of the extended protocol.
type pipeline struct {
	*core

	bindMessage wire.Bind // the Bind message that is being handled
	formats     []byte    // the result formats of the unnamed portal, as in its Bind
	skip        bool      // an error has occurred: all messages up to Sync are dropped
}

// fail reports an error to the client, after the answers of earlier messages. All further messages up to Sync are
// dropped.
func (s *pipeline) fail(err error) error {
	if s.fanout.ErrorFor(err) == nil && err != lane.ErrSent {
		return err
	}
	if err != lane.ErrSent {
		if earlier := s.branches.ReceiveAll(); earlier != nil {
			err = earlier
		}
	}
	s.names.owed = nil
	s.skip = true
	s.names.forgetFailed()
	return s.fanout.ReportError(err)
}

// parse handles Parse. The message is sent to a shard only when Bind or Describe shows which one runs the statement.
// Until then ParseComplete is owed to the client: see names.owed.
func (s *pipeline) parse(ctx context.Context, body []byte) error {
	m, err := wire.ParseParse(body)
	if err != nil {
		return wire.AsProtocol(err)
	}
	s.client.TraceStatement(m.SQL, s.params.Env.StdStrings, true)
	if err := s.sendOwedParse(ctx); err != nil {
		return err
	}
	if m.Name != "" && s.names.prepared[m.Name] != nil {
		return wire.Errorf(wire.CodeDuplicateStatement, "prepared statement \"%s\" already exists", m.Name)
	}
	if m.Name == "" && s.reparse(m) {
		return nil
	}
	t, err := s.runner.plan(ctx, m.SQL)
	if err == nil && t.Refusal.Looks != nil {
		t, m.SQL, err = s.runner.introspect(ctx, t, m.SQL)
	}
	if err != nil {
		return err
	}
	if s.tx.Failed && !ends(t) {
		return attempt.ErrAborted()
	}
	var numbers *drawnParams
	if t.Refusal.Draws != nil {
		if numbers, s.stmt.Filled, err = prepareDrawn(&m, t, s.stmt.Filled.OrNil()); err != nil {
			return err
		}
		if t, err = s.runner.plan(ctx, m.SQL); err != nil {
			return err
		}
	}
	if t.Refusal.Unread != nil {
		if err := s.runner.parseOnly(ctx, strings.Clone(m.SQL)); err != nil {
			return err
		}
		t = t.Refusal.Unread
	}
	switch {
	case t.Kind == router.Syntax && !s.params.IsBound() && !isCopy(m.SQL):
		return s.runner.syntax(ctx, t, strings.Clone(m.SQL))
	case t.Kind == router.Reject && t.Refusal.Reason != nil:
		return s.runner.refuse(t)
	case m.Name != "" && len(s.names.prepared) >= s.cluster.Live().PreparedStatements:
		return wire.Errorf(wire.CodeProgramLimitExceeded, "more than %d prepared statements in one session", s.cluster.Live().PreparedStatements).
			WithHint("Close statements that are no longer used, or raise limits.prepared_statements.")
	}
	p := &prepared{
		sql: strings.Clone(m.SQL), types: bytes.Clone(m.Types), template: t, literals: slices.Clone(s.stmt.Scratch.Literals),
		snap: s.stmt.Snap, env: s.params.Env, drawn: numbers, filled: s.stmt.Filled,
	}
	if t.Kind == router.Cursor {
		// Parsed anew each time: PostgreSQL 15 crashes when a prepared FETCH is described after its cursor has gone.
		p.statement = &backend.Statement{SQL: p.sql, Types: p.types}
	}
	if m.Name == "" {
		p.statement = &backend.Statement{SQL: p.sql, Types: p.types}
		s.names.parses++
		p.statement.Token = s.client.ID<<32 | s.names.parses&0xffffffff
		s.names.unnamed = p
		s.names.doubted = append(s.names.doubted, doubt{p: p})
	} else {
		if p.statement == nil {
			p.statement = s.runner.internStatement(p.sql, p.types, t)
		}
		if s.names.prepared == nil {
			s.names.prepared = make(map[string]*prepared)
		}
		name := strings.Clone(m.Name)
		p.made = time.Now().UnixNano()
		s.names.prepared[name] = p
		s.names.doubted = append(s.names.doubted, doubt{name: name, p: p})
		s.rounds.saved.names = append(s.rounds.saved.names, name)
	}
	s.names.owed = p
	return nil
}

// reparse handles a Parse of the unnamed statement that has the same text as the last one, without planning it again.
// It is false if that is not possible.
func (s *pipeline) reparse(m wire.Parse) bool {
	p := s.names.unnamed
	if p == nil || s.tx.Failed || p.sql != m.SQL || p.env != s.params.Env || p.snap != s.branches.Map.AdoptLatest() || !bytes.Equal(p.types, m.Types) {
		return false
	}
	s.stmt.Snap = p.snap
	s.names.parses++
	p.statement.Token = s.client.ID<<32 | s.names.parses&0xffffffff
	p.statement.Renew()
	s.names.owed = p
	s.names.doubted = append(s.names.doubted, doubt{p: p})
	return true
}

// sendOwedParse sends a Parse that is still owed, if no Bind or Describe has sent it.
func (s *pipeline) sendOwedParse(ctx context.Context) error {
	p := s.names.owed
	if p == nil {
		return nil
	}
	if isOurs(p.template) {
		s.names.owed = nil
		s.answers.local(lane.LocalParse)
		return nil
	}
	for {
		err := s.sendParseTo(ctx, p, s.shardForParse(p))
		if s.names.owed != p {
			return err
		}
		if again, err := s.locate.Retry(ctx, err); !again {
			return err
		}
	}
}

// sendParseTo sends the Parse that is owed for p to a shard.
func (s *pipeline) sendParseTo(ctx context.Context, p *prepared, shard topology.ShardID) error {
	b, err := s.joinThere(ctx, shard, false)
	if err != nil {
		return err
	}
	b.SendParse(p.statement, s.names.takeParseReply(p))
	if p.statement.Name == "" && p.template.Kind != router.Cursor {
		b.Compare(p.statement, lane.ParseHidden) // a later Bind may use another backend, which must describe it in the same way
	}
	return nil
}

// shardForParse gives the shard that parses or describes a statement before its parameters are known.
func (s *pipeline) shardForParse(p *prepared) topology.ShardID {
	if p.template.Kind == router.Cursor {
		if shard, ok := s.names.shardOfCursor(p.template.Utility.Name); ok {
			return shard
		}
	}
	return s.branches.Home.AnyShardFor(p.template)
}

// join gives the session's backend on a shard for a statement of a pipeline. If the pipeline writes, and uses more than
// one shard, it becomes one transaction over them.
func (s *pipeline) join(ctx context.Context, shard topology.ShardID, write bool) (*branch.Branch, error) {
	if !s.tx.Open && len(s.branches.All) > 0 {
		others, wrote := false, write
		for _, b := range s.branches.All {
			if !b.Synced {
				others = others || b.Shard != shard
				wrote = wrote || b.Wrote
			}
		}
		if others && wrote {
			if err := s.tx.BeginImplicit(); err != nil {
				return nil, err
			}
		}
	}
	b, err := s.branches.Use(ctx, shard)
	if err != nil {
		return nil, err
	}
	if err := b.MakeRoom(); err != nil {
		return nil, err
	}
	return b, s.branches.ReceiveOthers(b)
}

// joinThere is join for messages that may run on any node of the shard, such as Parse, or that continue a portal on the
// node which the session already uses.
func (s *pipeline) joinThere(ctx context.Context, shard topology.ShardID, write bool) (*branch.Branch, error) {
	s.reads.GoesOn = true
	planned := s.tx.Planned && !write
	defer func() { s.reads.GoesOn, s.tx.Planned = false, planned }()
	return s.join(ctx, shard, write)
}

// syncAll sends Sync to all backends, and reads their answers.
func (s *pipeline) syncAll() error {
	for _, b := range s.branches.All {
		if len(s.branches.All) > 1 && b.Wrote && !b.Begun && !b.Synced && !b.Owes(lane.ExecuteReply) {
			// This branch commits, even if another branch is lost.
			s.round.Bar()
		}
		b.Sync()
	}
	if len(s.branches.All) > 1 {
		for _, b := range s.branches.All {
			_ = b.Conn.Flush() // so that all shards work at the same time; Receive reports a failure
		}
	}
	return s.branches.ReceiveAll()
}

// undo ends a pipeline that has failed: its work is rolled back, or the client's transaction fails.
func (s *pipeline) undo() error {
	if !s.tx.Open {
		return s.tx.AbortUnsynced()
	}
	s.tx.Fail()
	defer s.out.Mute()()
	for _, b := range slices.Clone(s.branches.All) {
		b.Sync()
		if err := b.Receive(); err != nil {
			if _, ok := err.(*output.ClientError); ok {
				return err
			}
		}
	}
	if s.tx.Implicit {
		return s.tx.Rollback()
	}
	return nil
}

// isOurs reports whether the proxy itself runs the statement, without passing the client's messages to a shard.
func isOurs(t *router.Template) bool {
	switch t.Kind {
	case router.Any, router.Keyed, router.Insert, router.Scatter, router.All, router.Notify, router.Cursor, router.Script:
		return false
	case router.Show:
		return settings.ShowsOwn(t.Utility.Set.Name)
	}
	return true
}

// undoAttempt prepares for a further attempt of the current statement. What earlier statements of the pipeline have done must stay.
func (s *pipeline) undoAttempt() error {
	if !s.stmt.Attempt.OnlyStatement {
		return nil
	}
	return s.tx.AbortUnsynced()
}
