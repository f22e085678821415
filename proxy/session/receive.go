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

// Receive reads all answers that the lane owes. It returns ErrSent if the client has been given an ErrorResponse. The server has then
// ignored all messages up to the next Sync.
func (s *Answers) Receive(l *Lane) error { return s.receiveEach(l, nil) }

// ReceiveTag is Receive for a lane that may owe answers behind that to the client's statement. It returns the command tag of that statement.
func (s *Answers) ReceiveTag(l *Lane) (tag string, err error) {
	err = s.receiveEach(l, func(r Reply) {
		if r == QueryReply || r == ExecuteTag {
			tag = l.Tag
		}
	})
	return tag, err
}

// receiveEach is receive. It calls ended, if that is not nil, at the end of each answer.
func (s *Answers) receiveEach(l *Lane, ended func(Reply)) error {
	if !l.Pending() {
		return nil
	}
	if err := s.Push(l); err != nil {
		return err
	}
	l.Undrain = 0
	var failed error
	for l.Pending() {
		want := l.Expect[l.Next]
		err := s.Answer(l)
		if err == nil {
			if ended != nil {
				ended(want)
			}
			continue
		}
		if _, ok := err.(*ServerError); !ok && err != ErrSent {
			return err
		}
		if failed == nil {
			failed = err
		}
	}
	return failed
}

// Answer reads the oldest answer that the lane owes to its end. For a merge it stops at the next row.
func (s *Answers) Answer(l *Lane) error {
	if s.trace.round != nil {
		defer s.traceVisit(l)
	}
	want := l.Expect[l.Next]
	dst, stop := s.Client, stops
	switch want {
	case LocalParse, LocalBind, LocalClose, LocalNoData:
		if !l.void {
			s.Client.SetAppended(wire.AppendEmpty(s.Client.Append(), byte(want)))
			if want == LocalParse {
				s.names.parseSucceeded()
			}
		}
		l.pop()
		return nil
	case QueryReply:
		stop = stopsQuery
		if l.KeepTag {
			stop = StopsRows
		}
	case QueryRows:
		stop = StopsRows
	case QueryTag:
		dst, stop = nil, StopsRows
	case QueryHidden, ExecuteHidden, ExecuteCollect, executeIdentity:
		dst, stop = nil, stopsQuiet
	case ExecuteReply:
		s.Stmt.Unanswered = s.Client.Given()
	case ExecuteMerged:
		if stop = stopsQuiet; l.Front.Done || s.Stmt.Muted {
			l.Front.Done, dst, stop = true, nil, stops
		}
	}
	if s.Stmt.Muted || l.void {
		dst = nil
	}
	var failed error
	if l.Conn.Buffered() == 0 { // the rest of the client's output waits until the shard answers: until it is sent, the round can run again
		s.Client.FlushTo(s.Rerun.Given) // but the answers of earlier rounds must not wait
		if err := l.Conn.More(); err != nil {
			return s.Lose(l, err)
		}
	}
	for {
		typ, err := l.Conn.Forward(dst, stop)
		if err != nil {
			return s.StreamError(l, err)
		}
		if typ == 'D' && want == ExecuteMerged && l.Front.Awaited {
			l.Front.Arrived = true
			return nil
		}
		var m []byte
		limit := RowMax(typ)
		if typ == 'D' && want == ExecuteCollect && len(l.Buffers) > 0 {
			limit = max(limit, l.Buffers[0].Bounds.BytesMax)
		}
		if m, err = l.Conn.Next(limit); typ == 'D' && errors.Is(err, wire.ErrTooLong) {
			if err := s.skipHugeRow(l); err != nil {
				return err
			}
			continue
		}
		if err != nil {
			return s.Lose(l, err)
		}
		switch typ {
		case 'Z':
			l.Conn.Status, l.void = m[5], false
			l.pop()
			return failed
		case 'E':
			if failed = s.takeError(l, m, want); failed == nil {
				failed = ErrSent
			}
			if !slices.Contains(s.Lanes, l) { // lost
				return failed
			}
			if want.endsReady() {
				continue // its ReadyForQuery follows
			}
			l.dropToSync()
			if l.Pending() && l.Expect[l.Next] != syncReply {
				// The server ignores a simple Query behind a failed BEGIN, too. A Sync brings the ReadyForQuery that it would have given.
				for i := l.Next; i < len(l.Expect) && l.Expect[i] != syncReply && l.Expect[i].endsReady(); i++ {
					l.Conn.SetAppended(wire.AppendEmpty(l.Conn.Append(), 'S'))
				}
				if err := l.Conn.Flush(); err != nil {
					return s.Lose(l, err)
				}
				l.failed = false
			}
			return failed
		case 'S':
			if l.Silent {
				continue
			}
			if err := s.parameters.takeReport(m); err != nil {
				return s.Lose(l, err)
			}
		case 'A', 'N':
			switch {
			case typ == 'A':
				s.KeepNotification(l, m)
			case bytes.Contains(m, crashNotice): // the connection ends next, and the client gets an error if that concerns it
			case l.Copied != nil:
				if !s.repeatsNotice(l, m) {
					l.Copied.take(m)
				}
			case want == ExecuteReply && dst != nil: // in a pipeline, Stmt may be of a later statement
				s.Client.Write(m)
			case l.Notices || dst != nil && stop != stopsQuiet:
				s.PassNotice(l, m)
			}
		case 'G':
			l.pushed = false // during COPY a server ignores Flush
			if err := s.pumpCopy(l, m, want); err != nil {
				return err
			}
		case 'W':
			return s.Lose(l, errors.New("the server began a replication stream"))
		default:
			if typ == 'D' && want == ExecuteCollect {
				if len(l.Buffers) == 0 {
					continue
				}
				if err := l.Buffers[0].Add(m[5:]); err != nil {
					return err
				}
				continue
			}
			if typ == 'D' && want == ExecuteMerged {
				if err := l.Front.hold(m); err != nil {
					return err
				}
				continue
			}
			if typ == 'D' {
				row, err := wire.DataRow(m[5:])
				if err != nil {
					return s.Lose(l, err)
				}
				if want == executeIdentity {
					l.identity = transaction.IdentityOf(row)
				} else {
					l.Rows = append(l.Rows, row)
				}
				continue
			}
			if s.TakeMessage(l, want, typ, m) {
				l.pop()
				if (typ == 'T' || typ == 'n') && len(l.Asked) > 0 && l.Asked[0].params != nil {
					return s.takeDescription(l, m)
				}
				return nil
			}
		}
	}
}

// crashNotice is a part of the warning by which a server ends all connections after one of its processes has crashed.
var crashNotice = []byte("\x00C" + wire.CodeCrashShutdown + "\x00")

// RowMax returns how long a message of this type may be if the proxy has to decode it.
func RowMax(typ byte) int {
	if typ == 'T' || typ == 't' || typ == 'D' {
		return 64 << 20
	}
	return ErrorMax
}

// These are the types of messages that answer looks at, by what it waits for. All others pass to the client unread.
var (
	stops      = wire.TypesOf("123TntCIsEZSGWNA")
	stopsQuiet = wire.TypesOf("123TntCIsEZSGWDAN") // statements of the proxy's own: their rows too
	stopsQuery = wire.TypesOf("EZSGWNA")           // a simple Query for the client
	StopsRows  = wire.TypesOf("TCIEZSGWNA")        // one of several shards that answer together
)

// pumpCopy passes COPY data from the client to the one shard that has asked for it. ask is the shard's CopyInResponse,
// and want the answer that the lane owes.
func (s *Answers) pumpCopy(l *Lane, ask []byte, want Reply) error {
	if want != QueryReply && want != ExecuteReply {
		return s.Lose(l, errors.New("the server asked for COPY data unexpectedly"))
	}
	s.Client.Write(ask)
	if err := s.Client.Flush(); err != nil {
		return &ClientError{err}
	}
	for {
		typ, body, err := s.Client.Head()
		if err != nil {
			return &ClientError{err}
		}
		switch typ {
		case 'd', 'c', 'f':
			l.Conn.Write(wire.AppendHead(nil, typ, body))
			s.Client.Skip(5)
			if err := s.Client.ForwardBody(l.Conn.Stream); err != nil {
				if w, ok := err.(*wire.WriteError); ok {
					_ = s.SkipRest()
					return s.Lose(l, w.Err)
				}
				return &ClientError{err}
			}
			if typ == 'd' && s.Client.Buffered() == 0 && l.Conn.Spoke() {
				if typ, err := l.Conn.Forward(nil, StopsRows); err == nil && typ == 'E' {
					return nil // Session.message drops the rest of the client's data
				}
			}
			if typ != 'd' {
				if err := l.Conn.Flush(); err != nil {
					return s.Lose(l, err)
				}
				return nil
			}
		case 'H', 'S': // PostgreSQL ignores Flush and Sync during COPY
			if err := s.SkipMessage(); err != nil {
				return &ClientError{err}
			}
		default:
			return wire.Fatalf(wire.CodeProtocolViolation, "unexpected message type 0x%02X during COPY from stdin", typ)
		}
	}
}

// RefusedEarly gives the error by which a server has ended a COPY while the client still sends data; nil if there is
// none.
func (s *Answers) RefusedEarly(l *Lane) error {
	if !l.Conn.Spoke() {
		return nil
	}
	if typ, err := l.Conn.Forward(nil, StopsRows); err != nil {
		return s.StreamError(l, err)
	} else if typ != 'E' {
		return nil // a notice: it waits for the end
	}
	return s.Receive(l)
}

// skipHugeRow drops a row that is longer than RowMax, and gives the error for it; nil if the statement has failed by a
// limit before.
func (s *Answers) skipHugeRow(l *Lane) error {
	_, size, err := l.Conn.Head()
	if err != nil {
		return s.Lose(l, err)
	}
	l.Conn.Skip(1)
	for {
		chunk, err := l.Conn.Chunk()
		if err != nil {
			return s.Lose(l, err)
		}
		if chunk == nil {
			break
		}
	}
	if len(l.Buffers) > 0 {
		if l.Buffers[0].Bounds.Full {
			return nil
		}
		l.Buffers[0].Bounds.Full, l.Buffers[0].Columns = true, nil
	}
	return wire.Errorf(wire.CodeOutOfMemory, "a row of %d bytes is too large for a statement that needs rows of several shards at one place", size).
		WithHint("Read it by its shard key, or leave the large column out. A bytea is twice as long as text.")
}

// TakeMessage handles a message that is neither an error nor ReadyForQuery. It reports whether the message ends the answer.
func (s *Answers) TakeMessage(l *Lane, want Reply, typ byte, m []byte) (ends bool) {
	pass := func(visible bool) {
		if visible && !s.Stmt.Muted && !l.void {
			s.Client.Write(m)
		}
	}
	switch typ {
	case '1':
		if len(l.Parsing) > 0 {
			l.Parsing = slices.Delete(l.Parsing, 0, 1)
		}
		pass(want == parseReply)
		if want == parseReply {
			s.names.parseSucceeded()
		}
		return want == parseReply || want == ParseHidden || want == ParseProbe
	case '2':
		pass(want == BindReply)
		if want == BindReply && len(s.names.Binding) > 0 { // if this BindComplete was of the unnamed portal, a named one counts as bound a little early, which does no harm
			s.names.Binding = append(s.names.Binding[:0], s.names.Binding[1:]...)
		}
		return want == BindReply || want == BindHidden
	case '3':
		if want == closeHidden && len(l.closing) > 0 {
			l.closing = append(l.closing[:0], l.closing[1:]...)
		}
		pass(want == CloseReply)
		return want == CloseReply || want == closeHidden || want == ClosePortal
	case 't':
		if want == describeKept {
			l.Params = append([]byte(nil), m[min(7, len(m)):]...)
			return false
		}
		if len(l.Asked) > 0 {
			q := &l.Asked[0]
			q.params = append([]byte{}, m[min(7, len(m)):]...)
			if q.Client != nil {
				q.Client.Described = q.params
				if q.Client.Drawn != nil {
					m = q.Client.Drawn.describe(m)
				}
			}
		}
		pass(want == DescribeReply)
	case 'T', 'n':
		if want == describeKept {
			l.Described = append([]byte(nil), m...)
			return true
		}
		if l.Head != nil && typ == 'T' {
			m = wire.Relabel(m, l.Head)
		}
		pass(want == DescribeReply || want == QueryReply || want == describeRows && typ == 'T')
		return want == DescribeReply || want == describeRows || want == describeCompared
	case 'C', 'I', 's':
		if typ == 'C' && (want != ExecuteReply) {
			if tag, err := wire.QueryText(m[5:]); err == nil {
				l.Tag = string(append([]byte(nil), tag...))
			}
		}
		if want == ExecuteCollect && len(l.Buffers) > 0 {
			l.Buffers = append(l.Buffers[:0], l.Buffers[1:]...)
		}
		if want == ExecuteMerged {
			l.Front.Reading, l.Front.More = false, typ == 's'
		}
		pass(want == ExecuteReply)
		return want == ExecuteReply || want == ExecuteMerged || want == ExecuteTag || want == ExecuteHidden || want == ExecuteCollect || want == executeIdentity
	}
	return false
}

// takeDescription takes the second part of the answer to the lane's oldest question. m is a RowDescription or NoData
// message. If the statement is no longer what clients were told, its answers do not count, and the client gets
// PostgreSQL's error for that.
func (s *Answers) takeDescription(l *Lane, m []byte) error {
	q := l.Asked[0]
	l.Asked = slices.Delete(l.Asked, 0, 1)
	st := q.Statement
	// Its Parse was compared already, and the columns of FETCH depend on the cursor.
	if q.Client != nil && (st.Description() != nil || q.Client.Template.Kind == router.Cursor) {
		return nil
	}
	is := &backend.Description{Shard: s.ShardName(l.Shard), Params: q.params, Columns: m}
	was := st.Description()
	if was == nil {
		is.Columns = bytes.Clone(m)
		if was = st.Describe(is); was == is {
			s.Cluster.OwnTypes.Learn(s.Routes.Snap, is)
		}
	}
	if was == is || s.Cluster.OwnTypes.SameDescription(s.Routes.Snap, was, is) {
		return nil
	}
	if st.Name == "" {
		l.Conn.Unnamed = 0
	} else {
		l.Conn.Spoil(st)
	}
	e := wire.Errorf(wire.CodeFeatureNotSupported, "cached plan must not change result type")
	e.Routine = changedRoutine
	l.void = true                                               // the server will answer what it was sent, as it knows of no error
	if l.Node != nil && s.Client.BytesWritten <= s.Reads.From { // the replica may not have replayed a change of the schema yet
		return &ReplicaError{e}
	}
	s.supersede(st, e.Code)
	return s.passError(l, e, e.Append(nil), q.by)
}

// distrust reports whether the error e may only mean that a backend's prepared statement is older than a change of the
// schema. Then the backend forgets the statement, and the round is to be run again: the backend is sent the statement
// anew, and its description shows whether it is still what the client was told.
func (s *Answers) distrust(l *Lane, e *wire.Error, want Reply) bool {
	binds := want == BindReply || want == BindHidden || want == DescribeReply || want == describeKept || want == describeCompared
	switch {
	case l.void || l.Latest == nil || s.Rerun.Times >= RerunsMax:
		return false
	case e.Code == wire.CodeFeatureNotSupported && e.Routine == changedRoutine:
	case binds && (strings.HasPrefix(e.Code, "42") && e.Code != wire.CodeInsufficientPrivilege || e.Code == wire.CodeInternalError):
	default:
		return false
	}
	spoiled := l.Conn.Spoil(l.Latest)
	for _, p := range s.names.Prepared {
		if p.usedIn != 1+s.Round.Load() {
			continue
		}
		for _, other := range s.Lanes {
			spoiled = other.Conn.Spoil(p.Statement) || spoiled
		}
	}
	return spoiled
}

// supersede notes that a server now describes st differently from what clients were told. A client that prepares the
// same text from now on gets a new statement. This client gets one, too, and the round is run again, if it has used the
// statement in no earlier round, and no change of the schema was known since it prepared the statement. A single
// PostgreSQL would have had the new schema then.
func (s *Answers) supersede(st *backend.Statement, code string) {
	if !st.Interned() {
		return
	}
	st.Outdate()
	latest, again := s.Cluster.Snapshot().Schema.Version, true
	for _, p := range s.names.Prepared {
		if p.Statement != st || p.usedIn != 1+s.Round.Load() {
			continue
		}
		if again = p.firstIn == p.usedIn && st.Generation() == latest; again {
			p.Statement = s.Cluster.Statements.Intern(st.SQL, p.Types, latest, s.parameters.Reading)
		}
	}
	if again && s.Rerun.Times < RerunsMax {
		s.Rerun.Code = code
	}
}

// changedRoutine is the function in PostgreSQL that reports a changed result of a prepared statement. Drivers recognise
// the error by this name.
const changedRoutine = "RevalidateCachedQuery"
