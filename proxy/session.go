package proxy

import (
	"context"
	"errors"
	"math/bits"
	"runtime/debug"
	"slices"
	"strings"
	"sync/atomic"
	"time"

	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// Session serves one client from login to disconnect. It reads the client's messages and passes each to the part that handles it.
type Session struct {
	core

	across   parts
	rounds   rounds
	runner   runner
	pipeline pipeline

	server *Server
	conn   *wire.ClientConn // the client's connection below TLS; core.client is the stream above it
}

// serve runs until the client leaves, the connection breaks, or the server drains.
func (s *Session) serve(ctx context.Context) (err error) {
	defer func() {
		if r := recover(); r != nil {
			s.cluster.stats.panics.Add(1)
			s.logger().Error("panic in a session", "panic", r, "stack", string(debug.Stack()))
			for _, l := range s.lanes {
				l.be.Broken = true
			}
			s.client.SetAppended(wire.Fatalf(wire.CodeInternalError, "internal error in session %d", s.id).Append(s.client.Append()))
			_ = s.client.Flush()
			err = errors.New("panic")
		}
		s.leaveSafely()
	}()
	for {
		if s.client.Buffered() == 0 {
			if err := s.hand(); err != nil {
				return s.goodbye(err)
			}
			if err := s.rest(); err != nil {
				return s.goodbye(err)
			}
		}
		typ, body, err := s.client.Head()
		if err != nil {
			if typ, body, err = s.presence.wakeReason(err); err != nil {
				return s.goodbye(err)
			}
		}
		if s.server.hasty.Load() && s.presence.state() == idle {
			return s.goodbye(errDrain) // the client learns by the error that nothing of its new statement was run
		}
		s.presence.become(active)
		if s.rerun.round != 1+s.round.Load() {
			s.rerun.begin(&s.core)
		}
		if err := s.message(ctx, typ, body); err != nil {
			if err == errTerminate {
				return nil
			}
			return s.goodbye(err)
		}
	}
}

var (
	errTerminate = errors.New("the client said goodbye")
	errDrain     = errors.New("the proxy is shutting down")
)

// rest releases buffers and turns before the session waits for its client. A session that LISTENs passes notifications on while it waits.
func (s *Session) rest() error {
	if s.orphaned != "" {
		return s.orphanError()
	}
	s.client.Rest()
	s.quota.endScatter()
	if s.tx.open || len(s.lanes) > 0 && s.control.hasUnsynced() {
		s.presence.become(inTransaction)
		return nil
	}
	s.presence.become(idle)
	s.noteKept()
	if len(s.lanes) > 0 {
		return s.watch()
	}
	return nil
}

// hand sends the client what was written for it. It waits here for a client that reads slowly, so that the session mostly holds no backend then.
func (s *Session) hand() error {
	if err := s.client.Flush(); err != nil {
		return &clientError{err}
	}
	if s.conn.Slow() {
		s.presence.become(sending)
		if err := s.conn.AwaitTaken(len(s.lanes) == 0); err != nil {
			return &clientError{err}
		}
	}
	return nil
}

// sessionState is what a session does at the moment.
type sessionState uint64

const (
	idle sessionState = iota
	active
	inTransaction // waits for the client within a transaction
	sending       // waits for the client to take what it was sent
)

func (s sessionState) String() string {
	return [...]string{"idle", "active", "idle in transaction", "sending"}[s]
}

// A phase has a sessionState in its lowest bits, then the bit roused, then a count of changes. So two equal phases mean that nothing has happened in between.
const (
	stateBits = 1<<2 - 1
	roused    = 1 << 2 // another goroutine has ended the session's wait for its client
)

// state is what the session does. Any goroutine may call it.
func (s *presence) state() sessionState { return sessionState(s.phase.Load() & stateBits) }

// become notes what the session does from now on. If rouse was called, but a message of the client came first, rouse
// has no effect.
func (s *presence) become(next sessionState) {
	for {
		old := s.phase.Load()
		following := (old | stateBits | roused) + 1 | uint64(next)
		switch {
		case old&roused != 0:
			s.mu.Lock()
			defer s.mu.Unlock()
			if !s.cut.Load() {
				_ = s.client.Conn().SetReadDeadline(time.Time{})
			}
			s.phase.Store(following)
			return
		case sessionState(old&stateBits) == next, s.phase.CompareAndSwap(old, following):
			return
		}
	}
}

// message handles one message of the client. An error ends the session.
func (s *Session) message(ctx context.Context, typ byte, body int) error {
	if body > s.cluster.Live().MessageBytes {
		return wire.Fatalf(wire.CodeProgramLimitExceeded, "message of %d bytes is above the limit of %d", body, s.cluster.Live().MessageBytes)
	}
	if s.pipeline.skip && (typ == 'Q' || typ == 'F') { // after an error PostgreSQL ignores all messages up to Sync
		return s.skipMessage()
	}
	switch typ {
	case 'Q':
		return s.simple(ctx, body)
	case 'P', 'B', 'D', 'E', 'C', 'H', 'S':
		return s.pipeline.handle(ctx, typ, body)
	case 'X':
		return errTerminate
	case 'd', 'c', 'f': // data that the client sent before it knew that its COPY had failed
		return s.skipMessage()
	case 'F':
		if err := s.skipMessage(); err != nil {
			return err
		}
		s.sendError(wire.Errorf(wire.CodeFeatureNotSupported, "function calls by the fast-path protocol are not supported").
			WithHint("Call the function with SELECT. In place of a large object, use a bytea column."))
		s.tx.fail()
		if err := s.pipeline.undo(); err != nil {
			return err
		}
		s.rounds.end(ctx)
		return nil
	}
	return wire.Fatalf(wire.CodeProtocolViolation, "invalid frontend message type %d", typ)
}

// simple handles a Query message.
func (s *Session) simple(ctx context.Context, body int) error {
	s.beginRound(false)
	s.stmt.next()
	s.rounds.repeat.reset()
	s.pipeline.skip, s.names.owed, s.names.unnamed = false, nil, nil
	if len(s.names.doubted)+len(s.names.binding) > 0 {
		s.names.forgetFailed()
	}
	if body > s.cluster.Live().QueryBytes {
		if err := s.skipMessage(); err != nil {
			return err
		}
		s.sendError(wire.Errorf(wire.CodeProgramLimitExceeded, "query of %d bytes is above the limit of %d", body, s.cluster.Live().QueryBytes).
			WithHint("Send large values as parameters or by COPY, or raise limits.query_bytes."))
		s.tx.fail()
		if err := s.pipeline.undo(); err != nil {
			return err
		}
		s.rounds.end(ctx)
		return nil
	}
	m, err := s.nextMessage(body)
	if err != nil {
		return err
	}
	s.reads.asked = s.client.Taken() - int64(len(m))
	sql, err := wire.QueryText(m[5:])
	if err != nil {
		return err
	}
	if len(s.lanes) > 0 { // messages of the extended protocol without a Sync are one transaction with this query
		err := s.answers.receiveAll()
		if err == nil {
			err = s.control.keepPipelineOpen()
		}
		if err == nil && s.names.portal.merging != nil {
			s.across.finisher.leaveMerge(s.names.portal.merging)
			err = s.across.several.syncLanes(slices.Clone(s.lanes))
		}
		if err != nil {
			return s.pipeline.fail(err)
		}
	}
	s.names.portal = portal{}
	if single(sql) {
		err = s.runner.runText(ctx, sql)
	} else {
		err = s.runner.runAll(ctx, sql)
	}
	if err == nil && s.reads.doubted {
		err = s.backends.confirmReplicas()
	}
	if err != nil {
		if s.rounds.retryOnPrimary(err) {
			return nil
		}
		if err = s.planner.reportError(err); err != nil {
			return err
		}
	}
	if s.tx.implicit {
		if err = s.planner.reportError(s.across.several.endImplicit(ctx)); err != nil {
			return err
		}
	}
	s.rounds.end(ctx)
	return nil
}

// single reports whether sql is certainly one statement. false means that it must be split to find out.
func single(sql string) bool {
	const blanks = " \t\r\n\f\v"
	if i := strings.IndexByte(sql, ';'); i >= 0 && strings.TrimLeft(sql[i+1:], blanks) != "" {
		return false
	}
	sql = strings.TrimLeft(sql, blanks)
	return sql != "" && sql[0] != '-' && sql[0] != '/' && sql[0] != ';'
}

// end ends a round: it gives backends back and appends ReadyForQuery to the client's output, which Session.hand sends. If the round must run again, it puts the client's messages back instead.
func (s *rounds) end(ctx context.Context) {
	if s.rerun.code != "" && s.restart() {
		return
	}
	s.control.releaseLanes()
	s.quota.endScatter()
	t := &s.cluster.stats
	if !s.tx.open {
		t.transactions.Add(1)
		if s.tx.schemaChanged {
			own, changes := s.tx.own, s.tx.changes
			s.tx.schemaChanged, s.tx.own, s.tx.changes = false, nil, nil
			if err := s.cluster.schema.follow(ctx, own, changes); err != nil {
				s.logger().Warn("the schema could not be read after a change", "error", err)
			}
			if tell := s.cluster.cfg.SchemaChanged; tell != nil {
				tell()
			}
		}
	}
	if h := s.tx.tableHold; h != nil {
		h.rests.Store(s.tx.failed)
		if !s.tx.open || s.tx.lost() {
			s.endTableHold()
		}
	}
	if len(s.answers.late) > 0 {
		s.client.Write(s.answers.late)
		s.answers.late = s.answers.late[:0]
	}
	s.ignoresHold, s.mustTell, s.tellsKeys, s.mayEnd, s.rerun.drawn, s.rerun.drawnBefore = false, false, false, false, nil, nil
	if s.parameters.env.Asks {
		s.parameters.apply(s.parameters.settings)
	}
	now := time.Now()
	s.endReads(now)
	s.client.Corked = false
	s.round.Add(1)
	t.queries.Add(1)
	if !s.asked.IsZero() {
		took := now.Sub(s.asked)
		t.latency.observe(took)
		if s.reads.timed != nil {
			s.replicas.notePace(took)
		}
		s.asked = time.Time{}
	}
	s.client.SetAppended(wire.AppendReadyForQuery(s.client.Append(), s.tx.status()))
}

// endReads ends the reads of a round: later rounds must see at least what this one has seen.
func (s *rounds) endReads(now time.Time) {
	s.reads.endRound()
	if s.reads.seen.open {
		s.reads.seen.answered(s.cluster.momentOf(now))
	}
}

// endRound forgets what belongs to a round. It is called when the client is told that the round has ended, or when the
// round is run again.
func (r *reads) endRound() {
	r.now, r.failed, r.doubted, r.blind, r.asked, r.from = topology.ReadMode{}, false, false, false, -1, -1
}

// releaseLanes gives back the backends that are neither in a transaction nor pinned.
func (s *control) releaseLanes() {
	if s.tx.open {
		s.rollbackElsewhere()
		return
	}
	s.temporary.settle()
	s.quota.paced, s.quota.beyond = false, false
	s.stmt.args.Keys.Reset()
	for i := len(s.lanes) - 1; i >= 0; i-- {
		l := s.lanes[i]
		l.joined = nil
		if l.be.Status != 'I' && l.synced { // a procedure or an unknown statement has left a transaction open
			s.replicas.noteSeen(l)
			s.adoptBlock(l)
			return
		}
		l.begun = false
		if l.pinned {
			s.replicas.noteSeen(l)
		} else {
			s.inUse.drop(l)
		}
	}
}

// adoptBlock makes the transaction that is open on a backend that of the session.
func (s *control) adoptBlock(l *lane) {
	s.tx.begin("BEGIN", s.parameters.settings)
	s.tx.failed = l.be.Status == 'E'
	l.begun, l.joined, l.stamped = true, l.be.Settings, l.be.Epoch
	l.writes(router.Keys{})
}

// endScatter ends the session's turn for statements over several shards, if it has one.
func (s *quota) endScatter() {
	if s.scatters {
		s.scatters = false
		live := s.cluster.Live()
		s.cluster.scatterTurns.end(allScatters, live.Scatters.Running)
		s.cluster.scatterTurns.end(s.user.Name, s.limitsOf(live).MaxScatters)
	}
}

// begin records the state of the session at the start of a round.
func (r *rerun) begin(s *core) {
	*r = rerun{round: 1 + s.round.Load(), names: r.names[:0], portals: r.portals[:0]}
	r.mark(s)
}

func (r *rerun) mark(s *core) {
	r.taken, r.given, r.open, r.cursors = s.client.Taken(), s.client.Given(), s.tx.open, len(s.tx.cursors)
	r.dead, r.unnamed = s.tx.failed, s.names.unnamed
}

func (r *repeatable) reset() {
	r.binds, r.executes, r.bind = 0, 0, r.bind[:0]
	if cap(r.bind) > repeatMax {
		r.bind = nil
	}
}

// Histogram counts how long rounds took, in classes that double: class i holds those below 2^i microseconds.
type Histogram struct {
	Classes [32]atomic.Int64
	Nanos   atomic.Int64
}

func (h *Histogram) observe(d time.Duration) {
	h.Classes[min(bits.Len64(uint64(d/time.Microsecond)), len(h.Classes)-1)].Add(1)
	h.Nanos.Add(int64(d))
}
