package session

import (
	"bytes"
	"errors"
	"slices"
	"strings"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/transaction"
	"shardproxy/router"
	"shardproxy/wire"
)

// receive reads all answers that the lane owes. It returns errSent if the client has been given an ErrorResponse. The server has then
// ignored all messages up to the next Sync.
func (s *answers) receive(l *lane) error { return s.receiveEach(l, 0, nil) }

// receiveTag is receive for a lane that may owe answers after the answer to the client's statement. It returns the command tag of that statement.
func (s *answers) receiveTag(l *lane) (tag string, err error) {
	err = s.receiveEach(l, 0, func(r reply) {
		if r == queryReply || r == executeTag {
			tag = l.tag
		}
	})
	return tag, err
}

// receiveAhead is receive for the client's statement, with a question of the proxy behind it in the same write. ask adds the question. Its answer is left to
// the next receive; after an error the caller must abandon the lane.
func (s *answers) receiveAhead(l *lane, ask func()) error {
	before := len(l.expect)
	ask()
	return s.receiveEach(l, len(l.expect)-before, nil)
}

// receiveEach is receive, but leaves the last answers unread. It calls ended, if that is not nil, at the end of each answer.
func (s *answers) receiveEach(l *lane, unread int, ended func(reply)) error {
	if !l.pending() {
		return nil
	}
	if err := s.push(l); err != nil {
		return err
	}
	l.undrain = 0
	var failed error
	for len(l.expect)-l.next > unread {
		want := l.expect[l.next]
		err := s.answer(l)
		if err == nil {
			if ended != nil {
				ended(want)
			}
			continue
		}
		if _, ok := err.(*serverError); !ok && err != errSent {
			return err
		}
		if failed == nil {
			failed = err
		}
	}
	return failed
}

// answer reads the oldest answer that the lane owes to its end. For a merge it stops at the next row.
func (s *answers) answer(l *lane) error {
	if s.trace.round != nil {
		defer s.traceVisit(l)
	}
	want := l.expect[l.next]
	dst, stop := wire.Sink(&s.out), stops
	switch want {
	case localParse, localBind, localClose, localNoData:
		if !l.void {
			s.out.SetAppended(wire.AppendEmpty(s.out.Append(), byte(want)))
			s.names.confirm(want)
		}
		l.pop()
		return nil
	case queryReply:
		stop = stopsQuery
		if l.keepTag {
			stop = stopsRows
		} else if l.awaitsChange() {
			stop = stopsTag
		}
	case queryRows:
		stop = stopsRows
	case queryTag:
		dst, stop = nil, stopsRows
	case queryHidden, queryBegin, executeHidden, executeCollect, executeIdentity, executeReport:
		dst, stop = nil, stopsQuiet
	case executeReply:
		s.beginAnswer()
	case executeMerged:
		if stop = stopsQuiet; l.front.done || s.stmt.attempt.muted {
			l.front.done, dst, stop = true, nil, stops
		}
	}
	if s.stmt.attempt.muted || l.void {
		dst = nil
	}
	var failed error
	if l.conn.Buffered() == 0 { // the rest of the client's output waits until the shard answers: until it is sent, the round can run again
		s.out.FlushTo(s.rerun.given) // but the answers of earlier rounds must not wait
		if err := l.conn.More(); err != nil {
			return s.lose(l, err)
		}
	}
	for {
		typ, err := l.conn.Forward(dst, stop)
		if err != nil {
			return s.streamError(l, err)
		}
		if typ == 'D' && want == executeMerged && l.front.awaited {
			l.front.arrived = true
			return nil
		}
		var m []byte
		limit := rowMax(typ)
		if typ == 'D' && want == executeCollect && len(l.buffers) > 0 {
			limit = max(limit, l.buffers[0].Bounds.BytesMax)
		}
		if m, err = l.conn.Next(limit); typ == 'D' && errors.Is(err, wire.ErrTooLong) {
			if err := s.skipHugeRow(l); err != nil {
				return err
			}
			continue
		}
		if err != nil {
			return s.lose(l, err)
		}
		switch typ {
		case 'Z':
			l.conn.Status, l.void, l.failed = m[5], false, l.failed && !l.synced
			l.pop()
			return failed
		case 'E':
			if failed = s.takeError(l, m, want); failed == nil {
				failed = errSent
			}
			if !slices.Contains(s.lanes, l) { // lost
				return failed
			}
			if want.endsReady() {
				continue // its ReadyForQuery follows
			}
			l.dropToSync()
			for range slices.Index(l.expect[l.next:], syncReply) { // the server ignores a simple Query before the Sync, too
				l.pop()
			}
			if l.pending() && l.expect[l.next] != syncReply {
				// The server ignores a simple Query behind a failed BEGIN, too. A Sync brings the ReadyForQuery that it would have given.
				for i := l.next; i < len(l.expect) && l.expect[i].endsReady(); i++ {
					l.conn.SetAppended(wire.AppendEmpty(l.conn.Append(), 'S'))
				}
				if err := l.conn.Flush(); err != nil {
					return s.lose(l, err)
				}
				l.failed = false
			}
			return failed
		case 'S':
			if l.silent {
				continue
			}
			if err := s.parameters.takeReport(m); err != nil {
				return s.lose(l, err)
			}
		case 'A', 'N':
			switch {
			case typ == 'A':
				s.keepNotification(l, m)
			case s.stmt.attempt.try.take(m):
			case bytes.Contains(m, crashNotice): // the connection ends next, and the client gets an error if that concerns it
			case l.copied != nil:
				if !s.repeatsNotice(l, m) {
					l.copied.take(m)
				}
			case want == executeReply && dst != nil: // in a pipeline, s.stmt may belong to a later statement
				s.out.Write(m)
			case l.notices || dst != nil && stop != stopsQuiet:
				s.passNotice(l, m)
			}
		case 'G':
			if want == executeHidden { // see copyIn
				continue
			}
			l.pushed = false // during COPY a server ignores Flush
			if err := s.pumpCopy(l, m, want); err != nil {
				return err
			}
		case 'W':
			return s.lose(l, errors.New("the server began a replication stream"))
		default:
			if typ == 'D' && want == executeCollect {
				if len(l.buffers) == 0 {
					continue
				}
				if err := l.buffers[0].Add(m[5:]); err != nil {
					return err
				}
				continue
			}
			if typ == 'D' && want == executeMerged {
				if err := l.front.hold(m); err != nil {
					return err
				}
				continue
			}
			if typ == 'D' {
				row, err := wire.DataRow(m[5:])
				if err != nil {
					return s.lose(l, err)
				}
				l.takeRow(want, row)
				continue
			}
			if s.takeMessage(l, want, typ, m) {
				l.pop()
				if (typ == 'T' || typ == 'n') && len(l.asked) > 0 && l.asked[0].params != nil {
					return s.takeDescription(l, m)
				}
				return nil
			}
		}
	}
}

// takeRow keeps a row that answers a statement of the proxy's own.
func (l *lane) takeRow(want reply, row []string) {
	switch want {
	case executeIdentity:
		l.identity = transaction.IdentityOf(row)
	case executeReport:
		l.report = row
	default:
		l.rows = append(l.rows, row)
	}
}

// crashNotice is a part of the warning by which a server ends all connections after one of its processes has crashed.
var crashNotice = []byte("\x00C" + wire.CodeCrashShutdown + "\x00")

// rowMax returns how long a message of this type may be if the proxy has to decode it.
func rowMax(typ byte) int {
	if typ == 'T' || typ == 't' || typ == 'D' {
		return 64 << 20
	}
	return errorMax
}

// These are the types of messages that answer looks at, by what it waits for. All others pass to the client unread.
var (
	stops      = wire.TypesOf("123TntCIsEZSGWNA")
	stopsQuiet = wire.TypesOf("123TntCIsEZSGWDAN") // statements of the proxy's own: their rows too
	stopsQuery = wire.TypesOf("EZSGWNA")           // a simple Query for the client
	stopsTag   = wire.TypesOf("CEZSGWNA")          // the same, if the proxy reads its tag: see branch.changed
	stopsRows  = wire.TypesOf("TCIEZSGWNA")        // one of several shards that answer together
)

// pumpCopy passes COPY data from the client to the one shard that has asked for it. ask is the shard's CopyInResponse,
// and want the answer that the lane owes.
func (s *answers) pumpCopy(l *lane, ask []byte, want reply) error {
	if want != queryReply && want != executeReply {
		return s.lose(l, errors.New("the server asked for COPY data unexpectedly"))
	}
	s.out.Write(ask)
	if err := s.out.Flush(); err != nil {
		return &clientError{err}
	}
	for {
		typ, body, err := s.client.Head()
		if err != nil {
			return &clientError{err}
		}
		switch typ {
		case 'd', 'c', 'f':
			l.conn.Write(wire.AppendHead(nil, typ, body))
			s.client.Skip(5)
			if err := s.client.ForwardBody(l.conn.Stream); err != nil {
				if w, ok := err.(*wire.WriteError); ok {
					_ = s.skipRest()
					return s.lose(l, w.Err)
				}
				return &clientError{err}
			}
			if typ == 'd' && s.client.Buffered() == 0 && l.conn.Spoke() {
				if typ, err := l.conn.Forward(nil, stopsRows); err == nil && typ == 'E' {
					return nil // clientSession.message drops the rest of the client's data
				}
			}
			if typ != 'd' {
				if err := l.conn.Flush(); err != nil {
					return s.lose(l, err)
				}
				return nil
			}
		case 'H', 'S': // PostgreSQL ignores Flush and Sync during COPY
			if err := s.skipMessage(); err != nil {
				return err
			}
		default:
			return wire.Fatalf(wire.CodeProtocolViolation, "unexpected message type 0x%02X during COPY from stdin", typ)
		}
	}
}

// refusedEarly gives the error by which a server has ended a COPY while the client still sends data; nil if there is
// none.
func (s *answers) refusedEarly(l *lane) error {
	if !l.conn.Spoke() {
		return nil
	}
	if typ, err := l.conn.Forward(nil, stopsRows); err != nil {
		return s.streamError(l, err)
	} else if typ != 'E' {
		return nil // a notice: it waits for the end
	}
	return s.receive(l)
}

// skipHugeRow drops a row that is longer than rowMax, and gives the error for it; nil if the statement has failed by a
// limit before.
func (s *answers) skipHugeRow(l *lane) error {
	_, size, err := l.conn.Head()
	if err != nil {
		return s.lose(l, err)
	}
	l.conn.Skip(1)
	for {
		chunk, err := l.conn.Chunk()
		if err != nil {
			return s.lose(l, err)
		}
		if chunk == nil {
			break
		}
	}
	if len(l.buffers) > 0 {
		if l.buffers[0].Bounds.Full {
			return nil
		}
		l.buffers[0].Bounds.Full, l.buffers[0].Columns = true, nil
	}
	return wire.Errorf(wire.CodeOutOfMemory, "a row of %d bytes is too large for a statement that needs rows of several shards at one place", size).
		WithHint("Read it by its shard key, or leave the large column out. A bytea is twice as long as text.")
}

// takeMessage handles a message that is neither an error nor ReadyForQuery. It reports whether the message ends the answer.
func (s *answers) takeMessage(l *lane, want reply, typ byte, m []byte) (ends bool) {
	pass := func(visible bool) {
		if visible && !s.stmt.attempt.muted && !l.void {
			s.out.Write(m)
		}
	}
	switch typ {
	case '1':
		if len(l.parsing) > 0 {
			l.parsing = slices.Delete(l.parsing, 0, 1)
		}
		pass(want == parseReply)
		s.names.confirm(want)
		return want == parseReply || want == parseHidden || want == parseProbe
	case '2':
		pass(want == bindReply)
		s.names.confirm(want)
		return want == bindReply || want == bindHidden
	case '3':
		if want == closeHidden && len(l.closing) > 0 {
			l.closing = append(l.closing[:0], l.closing[1:]...)
		}
		pass(want == closeReply)
		return want == closeReply || want == closeHidden || want == closePortal
	case 't':
		if want == describeKept {
			l.params = append([]byte(nil), m[min(7, len(m)):]...)
			return false
		}
		if len(l.asked) > 0 {
			q := &l.asked[0]
			q.params = append([]byte{}, m[min(7, len(m)):]...)
			if q.client != nil {
				q.client.described = q.params
				if q.client.drawn != nil {
					m = q.client.drawn.describe(m)
				}
			}
		}
		pass(want == describeReply)
	case 'T', 'n':
		if want == describeKept {
			l.described = append([]byte(nil), m...)
			return true
		}
		if l.head != nil && typ == 'T' {
			m = wire.Relabel(m, l.head)
		}
		pass(want == describeReply || want == queryReply || want == describeRows && typ == 'T')
		return want == describeReply || want == describeRows || want == describeCompared
	case 'C', 'I', 's':
		if typ == 'C' && l.awaitsChange() {
			l.changed = showsChange(m[5:])
		}
		passes := want == executeReply || want == queryReply && !l.keepTag
		if typ == 'C' && !passes && want != executeIdentity && want != executeReport {
			if tag, err := wire.QueryText(m[5:]); err == nil {
				l.tag = string(append([]byte(nil), tag...))
			}
		}
		if want == executeCollect && len(l.buffers) > 0 {
			l.buffers = append(l.buffers[:0], l.buffers[1:]...)
		}
		if want == executeMerged {
			l.front.reading, l.front.more = false, typ == 's'
		}
		pass(passes)
		return want == executeReply || want == executeMerged || want == executeTag || want == executeHidden ||
			want == executeCollect || want == executeIdentity || want == executeReport
	}
	return false
}

// takeDescription takes the second part of the answer to the lane's oldest question. m is a RowDescription or NoData message.
// If the statement no longer has the description that clients got, its answers do not count, and the client gets PostgreSQL's error for that.
func (s *answers) takeDescription(l *lane, m []byte) error {
	q := l.asked[0]
	l.asked = slices.Delete(l.asked, 0, 1)
	st := q.statement
	// Its Parse was compared already, and the columns of FETCH depend on the cursor.
	if q.client != nil && (st.Description() != nil || q.client.template.Kind == router.Cursor) {
		return nil
	}
	is := &backend.Description{Shard: s.shardName(l.shard), Params: q.params, Columns: m}
	was := st.Description()
	if was == nil {
		is.Columns = bytes.Clone(m)
		if was = st.Describe(is); was == is {
			s.cluster.OwnTypes.Learn(s.routes.Snap, is)
		}
	}
	if was == is || s.cluster.OwnTypes.SameDescription(s.routes.Snap, was, is) {
		return nil
	}
	if st.Name == "" {
		l.conn.Unnamed = 0
	} else {
		l.conn.Spoil(st)
	}
	e := wire.Errorf(wire.CodeFeatureNotSupported, "cached plan must not change result type")
	e.Routine = changedRoutine
	l.void = true                                   // the server will answer what it was sent, as it knows of no error
	if l.node != nil && s.out.Holds(s.reads.from) { // the replica may not have replayed a change of the schema yet
		return &replicaError{e}
	}
	s.supersede(st, e.Code)
	return s.passError(l, e, e.Append(nil), q.by)
}

// distrust reports whether the error e may only mean that a backend's prepared statement is older than a change of the schema.
// Then the backend forgets the statement, and the round is to be run again:
// the backend is sent the statement anew, and its description shows whether it has changed since the client got one.
func (s *answers) distrust(l *lane, e *wire.Error, want reply) bool {
	binds := want == bindReply || want == bindHidden || want == describeReply || want == describeKept || want == describeCompared
	switch {
	case l.void || l.latest == nil || s.rerun.times >= rerunsMax:
		return false
	case e.Code == wire.CodeFeatureNotSupported && e.Routine == changedRoutine:
	case binds && (strings.HasPrefix(e.Code, "42") && e.Code != wire.CodeInsufficientPrivilege || e.Code == wire.CodeInternalError):
	default:
		return false
	}
	spoiled := l.conn.Spoil(l.latest)
	for _, p := range s.names.prepared {
		if p.usedIn != 1+s.round.Load() {
			continue
		}
		for _, other := range s.lanes {
			spoiled = other.conn.Spoil(p.statement) || spoiled
		}
	}
	return spoiled
}

// supersede notes that a server now describes st differently from the description that clients got. A client that prepares the same text from now on gets a new
// statement. This client gets one, too, and the round is run again, if it has used the statement in no earlier round, and no change of the schema was known
// since it prepared the statement. A single PostgreSQL would have had the new schema then.
func (s *answers) supersede(st *backend.Statement, code string) {
	if !st.Interned() {
		return
	}
	st.Outdate()
	latest, again := s.cluster.Snapshot().Schema.Version, true
	for _, p := range s.names.prepared {
		if p.statement != st || p.usedIn != 1+s.round.Load() {
			continue
		}
		if again = p.firstIn == p.usedIn && st.Generation() == latest; again {
			p.statement = s.cluster.Statements.Intern(st.SQL, p.types, latest, s.parameters.reading)
		}
	}
	if again && s.rerun.times < rerunsMax {
		s.rerun.code = code
	}
}

// changedRoutine is the function in PostgreSQL that reports a changed result of a prepared statement. Drivers recognise
// the error by this name.
const changedRoutine = "RevalidateCachedQuery"
