package proxy

import (
	"bytes"
	"context"
	"slices"
	"strings"
	"time"

	"shardproxy/backend"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// pipeline handles the messages of the extended protocol.
type pipeline struct {
	*core
	several   *several
	sequences *sequences
	finisher  *finisher
	writer    *writer
	rounds    *rounds
	runner    *runner

	bindMessage wire.Bind // the Bind message that is being handled
	skip        bool      // an error has occurred: all messages up to Sync are dropped
}

// streamAbove is the size in bytes above which a Bind message is passed on while it arrives, and not kept in memory.
const streamAbove = 64 << 10

// handle handles a message of the extended protocol.
func (s *pipeline) handle(ctx context.Context, typ byte, body int) error {
	first := !s.extended || s.asked.IsZero()
	if first {
		s.beginRound(true)
		s.planner.adoptLatestMap() // once a message has been sent to a shard, as a Close is, the pipeline has to keep its map
	}
	if s.skip && typ != 'S' {
		return s.skipMessage()
	}
	if first || typ == 'P' || typ == 'B' {
		s.stmt.next()
	}
	var err error
	switch {
	case typ == 'B' && body > streamAbove:
		err = s.bindLarge(ctx, body)
	case typ == 'P' && body > s.cluster.Live().QueryBytes:
		if err = s.skipMessage(); err == nil {
			err = wire.Errorf(wire.CodeProgramLimitExceeded, "query of %d bytes is above the limit of %d", body, s.cluster.Live().QueryBytes)
		}
	default:
		var m []byte
		if m, err = s.nextMessage(body); err == nil {
			for again := true; again; {
				err = s.handleMessage(ctx, typ, m[5:])
				if again = typ == 'P' || typ == 'B' || typ == 'D'; again { // these have no effect if they fail, so they can be handled again
					again, err = s.planner.retry(ctx, err)
				}
			}
		}
	}
	if err != nil && !s.rounds.retryOnPrimary(err) {
		return s.fail(err)
	}
	return nil
}

func (s *pipeline) handleMessage(ctx context.Context, typ byte, body []byte) error {
	s.stmt.sole = s.stmt.sole && typ == 'S'
	if typ == 'E' || typ == 'C' || typ == 'D' && len(body) > 0 && body[0] == 'P' {
		if err := s.sendOwedParse(ctx); err != nil {
			return err
		}
	}
	switch typ {
	case 'P':
		return s.parse(ctx, body)
	case 'B':
		return s.bind(ctx, body)
	case 'D':
		return s.describe(ctx, body)
	case 'E':
		return s.execute(ctx, body)
	case 'C':
		return s.closeNamed(body)
	case 'H':
		if err := s.sendOwedParse(ctx); err != nil {
			return err
		}
		if err := s.answers.receiveAll(); err != nil {
			return err
		}
		if err := s.client.Flush(); err != nil {
			return &clientError{err}
		}
		return nil
	}
	return s.sync(ctx)
}

// fail reports an error to the client, after the answers of earlier messages. All further messages up to Sync are
// dropped.
func (s *pipeline) fail(err error) error {
	if s.planner.errorFor(err) == nil && err != errSent {
		return err
	}
	if err != errSent {
		if earlier := s.answers.receiveAll(); earlier != nil {
			err = earlier
		}
	}
	s.names.owed = nil
	s.skip = true
	s.names.forgetFailed()
	return s.planner.reportError(err)
}

// parse handles Parse. The message is sent to a shard only when Bind or Describe shows which one runs the statement.
// Until then ParseComplete is owed to the client: see names.owed.
func (s *pipeline) parse(ctx context.Context, body []byte) error {
	m, err := wire.ParseParse(body)
	if err != nil {
		return asProtocol(err)
	}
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
	if err == nil && t.Looks != nil {
		t, m.SQL, err = s.planner.introspect(ctx, t.Looks, m.SQL)
	}
	if err != nil {
		return err
	}
	if s.tx.failed && !ends(t) {
		return errAborted()
	}
	var numbers *drawn
	if t.Draws != nil {
		if numbers, s.stmt.filled, err = prepareDrawn(&m, t, s.stmt.filled.orNil()); err != nil {
			return err
		}
		if t, err = s.runner.plan(ctx, m.SQL); err != nil {
			return err
		}
	}
	if t.Unread != nil {
		if err := s.planner.parseOnly(ctx, strings.Clone(m.SQL)); err != nil {
			return err
		}
		t = t.Unread
	}
	switch {
	case t.Kind == router.Syntax && s.parameters.bound == unbound && !isCopy(m.SQL):
		return s.runner.syntax(ctx, t, strings.Clone(m.SQL))
	case t.Kind == router.Reject && t.Reason != nil:
		return s.runner.refuse(t)
	case m.Name != "" && len(s.names.prepared) >= s.cluster.Live().PreparedStatements:
		return wire.Errorf(wire.CodeProgramLimitExceeded, "more than %d prepared statements in one session", s.cluster.Live().PreparedStatements).
			WithHint("Close statements that are no longer used, or raise limits.prepared_statements.")
	}
	p := &prepared{
		sql: strings.Clone(m.SQL), types: bytes.Clone(m.Types), template: t, literals: slices.Clone(s.planner.scratch.Literals),
		snap: s.stmt.snap, env: s.parameters.env, drawn: numbers, filled: s.stmt.filled,
	}
	if t.Kind == router.Cursor {
		// Parsed anew each time: PostgreSQL 15 crashes when a prepared FETCH is described after its cursor has gone.
		p.statement = &backend.Statement{SQL: p.sql, Types: p.types}
	}
	if m.Name == "" {
		p.statement = &backend.Statement{SQL: p.sql, Types: p.types}
		s.names.parses++
		p.token = s.id<<32 | s.names.parses&0xffffffff
		s.names.unnamed = p
		s.names.doubted = append(s.names.doubted, doubt{p: p})
	} else {
		if p.statement == nil {
			p.statement = s.temporary.statement(p.sql, p.types, t)
		}
		if s.names.prepared == nil {
			s.names.prepared = make(map[string]*prepared)
		}
		name := strings.Clone(m.Name)
		p.made = time.Now().UnixNano()
		s.names.prepared[name] = p
		s.names.doubted = append(s.names.doubted, doubt{name, p})
		s.rerun.names = append(s.rerun.names, name)
	}
	s.names.owed = p
	return nil
}

// reparse handles a Parse of the unnamed statement that has the same text as the last one, without planning it again.
// It is false if that is not possible.
func (s *pipeline) reparse(m wire.Parse) bool {
	p := s.names.unnamed
	if p == nil || s.tx.failed || p.sql != m.SQL || p.env != s.parameters.env || p.snap != s.planner.adoptLatestMap() || !bytes.Equal(p.types, m.Types) {
		return false
	}
	s.stmt.snap = p.snap
	s.names.parses++
	p.token = s.id<<32 | s.names.parses&0xffffffff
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
		s.answers.local(localParse)
		return nil
	}
	l, err := s.joinThere(ctx, s.shardForParse(p), false)
	if err != nil {
		return err
	}
	s.answers.sendParse(l, p.statement, s.names.takeParseReply(p))
	if p.statement.Name == "" && p.template.Kind != router.Cursor {
		l.compare(p.statement, parseHidden) // a later Bind may use another backend, which must describe it in the same way
	}
	return nil
}

// shardForParse gives the shard that parses or describes a statement before its parameters are known.
func (s *pipeline) shardForParse(p *prepared) topology.ShardID {
	if p.template.Kind == router.Cursor {
		if shard, ok := s.names.shardOfCursor(p.template.Name); ok {
			return shard
		}
	}
	return s.backends.anyShard()
}

// join gives the session's backend on a shard for a statement of a pipeline. If the pipeline writes, and uses more than
// one shard, it becomes one transaction over them.
func (s *pipeline) join(ctx context.Context, shard topology.ShardID, write bool) (*lane, error) {
	if !s.tx.open && len(s.lanes) > 0 {
		others, wrote := false, write
		for _, l := range s.lanes {
			if !l.synced {
				others = others || l.shard != shard
				wrote = wrote || l.wrote
			}
		}
		if others && wrote {
			if err := s.control.beginImplicit(); err != nil {
				return nil, err
			}
		}
	}
	l, err := s.backends.lane(ctx, shard)
	if err != nil {
		return nil, err
	}
	if l.undrain > undrainedMax {
		if err := s.answers.receive(l); err != nil {
			return nil, err
		}
	}
	return l, s.answers.receiveOthers(l)
}

// joinThere is join for messages that may run on any node of the shard, such as Parse, or that continue a portal on the
// node which the session already uses.
func (s *pipeline) joinThere(ctx context.Context, shard topology.ShardID, write bool) (*lane, error) {
	s.reads.goesOn = true
	planned := s.tx.planned && !write
	defer func() { s.reads.goesOn, s.tx.planned = false, planned }()
	return s.join(ctx, shard, write)
}

// sync handles Sync. It ends the pipeline, and commits the pipeline's work if the client has not opened a transaction.
func (s *pipeline) sync(ctx context.Context) error {
	err := s.sendOwedParse(ctx)
	if err == nil && !s.skip {
		err = s.endPipeline(ctx)
	}
	if err != nil {
		if s.rounds.retryOnPrimary(err) {
			return nil
		}
		if err = s.fail(err); err != nil {
			return err
		}
	}
	if s.skip {
		if err := s.undo(); err != nil {
			return err
		}
	}
	s.skip, s.names.owed, s.stmt.refusals = false, nil, refusals{}
	s.rounds.repeat.reset()
	s.names.doubted, s.names.binding = s.names.doubted[:0], s.names.binding[:0]
	if !s.tx.open {
		s.names.forgetPortals()
	}
	s.rounds.end(ctx)
	return nil
}

// endPipeline ends a pipeline that has not failed. If a fence has refused its only statement, that is run again.
func (s *pipeline) endPipeline(ctx context.Context) error {
	err := s.syncAll()
	if s.mayRepeat(err) {
		err = s.runAgain(ctx, err)
	}
	if err == nil && s.reads.doubted {
		err = s.backends.confirmReplicas()
	}
	if err != nil {
		return err
	}
	return s.several.endImplicit(ctx)
}

// syncAll sends Sync to all backends, and reads their answers.
func (s *pipeline) syncAll() error {
	for _, l := range s.lanes {
		l.sync()
	}
	if len(s.lanes) > 1 {
		for _, l := range s.lanes {
			_ = l.be.Flush() // so that all shards work at the same time; receive reports a failure
		}
	}
	return s.answers.receiveAll()
}

// undo ends a pipeline that has failed: its work is rolled back, or the client's transaction fails.
func (s *pipeline) undo() error {
	if !s.tx.open {
		return s.control.abortUnsynced()
	}
	s.tx.fail()
	s.stmt.muted = true
	defer func() { s.stmt.muted = false }()
	for _, l := range slices.Clone(s.lanes) {
		l.sync()
		if err := s.answers.receive(l); err != nil {
			if _, ok := err.(*clientError); ok {
				return err
			}
		}
	}
	if s.tx.implicit {
		return s.control.rollback()
	}
	return nil
}

// isOurs reports whether the proxy itself runs the statement, without passing the client's messages to a shard.
func isOurs(t *router.Template) bool {
	switch t.Kind {
	case router.Any, router.Keyed, router.Insert, router.Scatter, router.All, router.Notify, router.Cursor:
		return false
	case router.Show:
		return showsOwn(t.Set.Name)
	}
	return true
}

func asProtocol(err error) error { return wire.Errorf(wire.CodeProtocolViolation, "%v", err) }

var emptyStatement = &router.Template{Kind: router.Any}
