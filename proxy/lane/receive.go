package lane

import (
	"cmp"
	"errors"
	"slices"

	"shardproxy/proxy/rowbuf"
	"shardproxy/wire"
)

// Receive reads all answers that the lane owes. It returns ErrSent if the client has been given an ErrorResponse. The server has then
// ignored all messages up to the next Sync.
func (l *Lane) Receive() error { return l.ReceiveEach(0, nil) }

// ReceiveTag is Receive for a lane that may owe answers after the answer to the client's statement. It returns the command tag of that statement.
func (l *Lane) ReceiveTag() (tag string, err error) {
	err = l.ReceiveEach(0, func(r Reply) {
		if r == QueryReply || r == ExecuteTag {
			tag = l.Tag
		}
	})
	return tag, err
}

// ReceiveAhead is Receive for the client's statement, with a question of the proxy behind it in the same write. ask adds the question. Its answer is left to
// the next Receive; after an error the caller must abandon the lane.
func (l *Lane) ReceiveAhead(ask func()) error {
	before := len(l.expect)
	ask()
	return l.ReceiveEach(len(l.expect)-before, nil)
}

// ReceiveEach is Receive, but leaves the last answers unread. It calls ended, if that is not nil, at the end of each answer.
func (l *Lane) ReceiveEach(unread int, ended func(Reply)) error {
	if !l.Pending() {
		return nil
	}
	if err := l.Push(); err != nil {
		return err
	}
	l.undrain = 0
	var failed error
	for l.Owing() > unread {
		want := l.expect[l.next].Reply
		err := l.answer()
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

// ReceiveNoticed is Receive. With notices, the client gets the notices of the proxy's own statements, as these fire its triggers.
func (l *Lane) ReceiveNoticed(notices bool) error {
	l.notices = notices
	defer func() { l.notices = false }()
	return l.Receive()
}

// Drain sends Sync, and drops all that the lane answers.
func (l *Lane) Drain() error {
	defer l.out.Mute()()
	l.Sync()
	return l.Receive()
}

// answer reads the oldest answer that the lane owes to its end. Within AwaitRow it stops at the next row.
func (l *Lane) answer() (failed error) {
	defer l.owner.Answered()
	want, into := l.expect[l.next].Reply, l.expect[l.next].into
	if want.isLocal() {
		if !l.Void {
			WriteLocal(l.out, want)
			l.client.Confirm(want)
		}
		l.pop()
		return nil
	}
	dst, stop := l.beginAnswer(want)
	if l.Conn.Buffered() == 0 {
		l.out.FlushEarlierRounds()
		if err := l.Conn.More(); err != nil {
			return l.Lose(err)
		}
	}
	if l.expect[l.next].repeated {
		if asText, err := l.answerRepeated(dst); !asText {
			return err
		}
	}
	for {
		typ, err := l.forward(dst, stop)
		if err != nil {
			return l.StreamError(err)
		}
		if typ == 'D' && want == executeMerged && l.front.awaited {
			l.front.arrived = true
			return nil
		}
		limit := rowMax(typ)
		if typ == 'D' && into != nil {
			limit = max(limit, into.Bounds.BytesMax)
		}
		switch m, broken := l.Conn.Next(limit); {
		case typ == 'D' && errors.Is(broken, wire.ErrTooLong):
			err = l.skipHugeRow()
		case broken != nil:
			return l.Lose(broken)
		case typ == 'Z':
			l.takeReady(m)
			return failed
		case typ == 'E':
			if failed = cmp.Or(l.takeError(m, want), ErrSent); !l.Pending() { // the lane is lost
				return failed
			} else if !want.endsReady() {
				return cmp.Or(l.dropToSync(), failed)
			}
		case typ == 'N':
			l.takeNotice(m, want, dst != nil && stop != stopsQuiet)
		case typ == 'S', typ == 'A', typ == 'G', typ == 'W':
			err = l.takeUnasked(m, want)
		case typ == 'D':
			err = l.takeRow(m, want, into)
		case l.takeMessage(want, typ, m):
			if l.pop(); (typ == 'T' || typ == 'n') && len(l.asked) > 0 && l.asked[0].params != nil {
				return l.takeDescription(m)
			}
			return nil
		}
		if err != nil {
			return err
		}
	}
}

// takeReady takes ReadyForQuery, which ends an answer.
func (l *Lane) takeReady(m []byte) {
	l.Conn.Status, l.Void, l.Failed = m[5], false, l.Failed && !l.Synced
	l.pop()
}

// forward passes messages to dst up to one of the types in stop, with a delayed RowDescription before the first row or the tag.
func (l *Lane) forward(dst wire.Sink, stop *wire.Types) (typ byte, err error) {
	if o := &l.expect[l.next]; o.head != nil && dst != nil {
		if typ, err = l.Conn.Forward(dst, stopsQuiet); err != nil || typ != 'D' && typ != 'C' {
			return typ, err
		}
		dst.Write(o.head)
		o.head = nil
	}
	return l.Conn.Forward(dst, stop)
}

// beginAnswer returns the types of the messages that the proxy reads of an answer, and where the others go; nil: they are dropped.
func (l *Lane) beginAnswer(want Reply) (dst wire.Sink, stop *wire.Types) {
	dst, stop = l.out, stops
	switch want {
	case QueryReply:
		if stop = stopsQuery; l.KeepTag {
			stop = stopsRows
		} else if l.awaitsChange() || l.out.Watched() {
			stop = stopsTag
		}
	case QueryRows:
		stop = stopsRows
	case QueryTag:
		dst, stop = nil, stopsRows
	case QueryHidden, QueryBegin, ExecuteHidden, executeCollect, ExecuteIdentity, ExecuteReport:
		dst, stop = nil, stopsQuiet
	case ExecuteReply:
		l.client.BeginAnswer()
	case executeMerged:
		if stop = stopsQuiet; l.front.Done || l.out.Muted() {
			l.front.Done, dst, stop = true, nil, stops
		}
	}
	if l.out.Muted() || l.Void {
		dst = nil
	}
	return dst, stop
}

// takeRow takes a DataRow that the client does not get.
func (l *Lane) takeRow(m []byte, want Reply, into *rowbuf.Buffer) error {
	switch {
	case into != nil:
		return into.Add(m[5:])
	case want == executeCollect:
		return nil
	case want == executeMerged:
		return l.front.Keep(m)
	}
	switch row, err := wire.DataRow(m[5:]); {
	case err != nil:
		return l.Lose(err)
	case want == ExecuteIdentity, want == ExecuteReport:
		l.owner.TakeRow(want, row)
	default:
		l.Rows = append(l.Rows, row)
	}
	return nil
}

// takeUnasked takes a message that is no part of the answer.
func (l *Lane) takeUnasked(m []byte, want Reply) (err error) {
	switch typ := m[0]; {
	case typ == 'S' && l.Silent, typ == 'G' && want == ExecuteHidden: // see CopyIn
	case typ == 'G' && (want == QueryReply || want == ExecuteReply):
		l.pushed = false // during COPY a server ignores Flush
		return l.client.CopyIn(m)
	case typ == 'G':
		err = errors.New("the server asked for COPY data unexpectedly")
	case typ == 'W':
		err = errors.New("the server began a replication stream")
	default:
		err = l.client.TakeUnasked(m)
	}
	if err != nil {
		return l.Lose(err)
	}
	return nil
}

// takeNotice takes a NoticeResponse. visible says that the client gets the rest of the answer.
func (l *Lane) takeNotice(m []byte, want Reply, visible bool) {
	switch {
	case l.client.TakeNotice(m):
	case want == ExecuteReply && visible: // in a pipeline, the session may be at a later statement
		l.out.Write(m)
	case visible, l.notices, l.copied != nil:
		l.passNotice(m)
	}
}

func (l *Lane) passNotice(m []byte) {
	switch {
	case l.client.RepeatsNotice(m):
	case l.copied != nil:
		l.copied(m)
	default:
		l.out.Write(m)
	}
}

// rowMax returns how long a message of this type may be if the proxy has to decode it.
func rowMax(typ byte) int {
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
	stopsTag   = wire.TypesOf("CEZSGWNA")          // the same, if the proxy reads its tag: see Lane.Changed
	stopsRows  = wire.TypesOf("TCIEZSGWNA")        // one of several shards that answer together
)

// takeMessage handles a message that is neither an error nor ReadyForQuery. It reports whether the message ends the answer.
func (l *Lane) takeMessage(want Reply, typ byte, m []byte) (ends bool) {
	heard := !l.out.Muted() && !l.Void
	pass := func(visible bool) {
		if visible && heard {
			l.out.Write(m)
		}
	}
	switch typ {
	case '1':
		if len(l.parsing) > 0 {
			l.parsing = slices.Delete(l.parsing, 0, 1)
		}
		if want == ParseReply && heard {
			l.out.Keep(m)
		}
		l.client.Confirm(want)
		return want == ParseReply || want == ParseHidden || want == ParseProbe
	case '2':
		pass(want == BindReply)
		l.client.Confirm(want)
		return want == BindReply || want == BindHidden
	case '3':
		if want == closeHidden && len(l.closing) > 0 {
			l.closing = append(l.closing[:0], l.closing[1:]...)
		}
		pass(want == CloseReply)
		return want == CloseReply || want == closeHidden || want == closePortal
	case 't':
		if want == describeKept {
			l.Params = append([]byte(nil), m[min(7, len(m)):]...)
			return false
		}
		if len(l.asked) > 0 {
			q := &l.asked[0]
			q.params = append([]byte{}, m[min(7, len(m)):]...)
			if q.client != nil {
				m = q.client(q.params, m)
			}
		}
		pass(want == DescribeReply)
	case 'T', 'n':
		if want == describeKept {
			l.Described = append([]byte(nil), m...)
			return true
		}
		if l.expect[l.next].late && typ == 'T' {
			l.expect[l.next+1].head = slices.Clone(m)
			return true
		}
		if l.Head != nil && typ == 'T' {
			m = wire.Relabel(m, l.Head)
		}
		pass(want == DescribeReply || want == QueryReply || want == describeRows && typ == 'T')
		return want == DescribeReply || want == describeRows || want == describeCompared
	case 'C', 'I', 's':
		if typ == 'C' && l.awaitsChange() {
			l.Changed = showsChange(m[5:])
		}
		passes := want == ExecuteReply || want == QueryReply && !l.KeepTag
		if typ == 'C' && !passes && want != ExecuteIdentity && want != ExecuteReport {
			if tag, err := wire.QueryText(m[5:]); err == nil {
				l.Tag = string(append([]byte(nil), tag...))
			}
		}
		if want == executeMerged {
			l.front.Reading, l.front.More = false, typ == 's'
		}
		if pass(passes); passes && heard {
			l.out.NoteEnd(m)
		}
		return want == ExecuteReply || want == executeMerged || want == ExecuteTag || want == ExecuteHidden ||
			want == executeCollect || want == ExecuteIdentity || want == ExecuteReport
	}
	return false
}
