package lane

import (
	"bytes"
	"cmp"
	"slices"
	"strings"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/output"
	"shardproxy/proxy/rowbuf"
	"shardproxy/wire"
)

// ErrorMax bounds the size of errors, notices and tags, which are decoded.
const ErrorMax = 1 << 20

// undrainedMax bounds the bytes that are sent to a backend before its answers are read. It is well below what the kernel buffers.
// With more, backend and proxy could both block in writing to each other.
const undrainedMax = 32 << 10

// Lane is a backend that a session holds, with the list of answers that it still owes.
type Lane struct {
	Conn   *backend.Conn
	out    *output.Output
	owner  Owner
	client Client

	// The transaction on the backend. The owner sets the first three.
	Begun   bool // the backend is in a transaction block, opened by the proxy or the client
	Wrote   bool // it may have written: set for all that is not certain to be read-only
	Changed bool // it has most likely changed something, as after the tag UPDATE 1
	Probed  bool // it was sent nothing since the last question for its identity or report

	// The caller sets these for its next answers, and clears them afterwards.
	KeepTag   bool              // QueryReply: the tag goes to Lane.Tag, not to the client
	OwnErrors bool              // the proxy gets the errors of its own Parse and Bind too, so that it can try again
	Silent    bool              // the client gets no ParameterStatus
	Restore   func(*wire.Error) // see execute.Fragment.Restore
	Head      []byte            // RowDescription that the client gets instead of the backend's, which knows less of the columns

	// The results of the proxy's own statements.
	Tag               string     // the last command tag that the client was not sent
	Rows              [][]string // the caller empties it
	Params, Described []byte     // the answer to AskDescription: types of the parameters, and RowDescription

	Synced  bool               // no message was sent since the last Sync or simple Query
	Failed  bool               // after an error: the server ignores all messages up to Sync
	Void    bool               // answers up to the next ReadyForQuery are ignored: see Client.Described
	Latest  *backend.Statement // the statement that was used last
	Answers uint32             // how many answers have ended

	pushed  bool         // no message was sent since the last Flush
	undrain int          // bytes sent since the answers were last read
	expect  []owedAnswer // the answers that are owed, oldest first, from next on
	next    int
	parsing []*backend.Statement // statements whose ParseComplete is owed, oldest first
	asked   []question           // descriptions of statements that are owed, oldest first
	closing []string             // names of statements whose CloseComplete is owed, oldest first
	front   *Stream              // takes the rows of executeMerged

	repeated *repeatedQuery // of the owed answer to QueryPrepared, or nil

	notices     bool         // see ReceiveNoticed
	copied      func([]byte) // see EndCopy
	unnamed     unnamedPortal
	strayPortal bool // the client has replaced its unnamed portal: Close leaves with the next message
}

// owedAnswer is an answer that has not ended yet.
type owedAnswer struct {
	Reply
	text  *FilledText    // how the client's prepared statement was changed; or nil
	timed *FilledText    // how Owner.Fill has changed the text; or nil
	late  bool           // see DelayHead
	head  []byte         // the delayed RowDescription, until the first row or the tag
	into  *rowbuf.Buffer // takes the rows of executeCollect; nil: they are dropped

	repeated bool // see Lane.repeated
}

// Attach connects a new lane with its session.
func (l *Lane) Attach(out *output.Output, owner Owner, client Client) {
	l.out, l.owner, l.client = out, owner, client
}

// Reset forgets all state, and gives the lane a backend that owes nothing. The buffers stay for reuse.
func (l *Lane) Reset(conn *backend.Conn) {
	*l = Lane{Conn: conn, out: l.out, owner: l.owner, client: l.client, Synced: true, expect: l.expect[:0], parsing: l.parsing[:0]}
}

// SetBlock notes that a transaction block begins or has ended on the backend.
func (l *Lane) SetBlock(begun bool) {
	l.Begun, l.Changed, l.Probed, l.unnamed, l.strayPortal = begun, false, false, portalAsBound, false
}

// Pending reports whether the backend owes an answer.
func (l *Lane) Pending() bool { return l.next < len(l.expect) }

// Owes reports whether the backend owes an answer of a kind.
func (l *Lane) Owes(r Reply) bool { return l.OwesAny(func(other Reply) bool { return other == r }) }

// OwesAny reports whether any answer that the backend owes satisfies is.
func (l *Lane) OwesAny(is func(Reply) bool) bool {
	return slices.ContainsFunc(l.expect[l.next:], func(o owedAnswer) bool { return is(o.Reply) })
}

// Owing returns the number of answers that the backend owes.
func (l *Lane) Owing() int { return len(l.expect) - l.next }

// Await notes that the backend owes a further answer.
func (l *Lane) Await(r Reply) {
	l.expect = append(l.expect, owedAnswer{Reply: r})
	l.Probed = l.Probed && (r == syncReply || r == closePortal)
}

// NoteText notes how the proxy has changed the statement of the last message.
func (l *Lane) NoteText(text *FilledText) { l.last().text = text }

// Filled returns what NoteText has noted for the current answer.
func (l *Lane) Filled() *FilledText { return cmp.Or(l.expect[l.next].text, &FilledText{}) }

// MakeRoom reads the answers if further messages might block: see undrainedMax.
func (l *Lane) MakeRoom() error {
	if l.undrain > undrainedMax {
		return l.Receive()
	}
	return nil
}

// OwesClient reports whether the backend owes more than the answers to Close.
func (l *Lane) OwesClient() bool {
	return l.OwesAny(func(r Reply) bool { return r != closePortal })
}

// IsIdle reports whether the backend is healthy, outside of a transaction, and owes nothing.
func (l *Lane) IsIdle() bool {
	return !l.Begun && l.Synced && !l.Pending() && l.Conn.Status == 'I' && !l.Conn.Broken
}

func (l *Lane) last() *owedAnswer { return &l.expect[len(l.expect)-1] }

func (l *Lane) pop() {
	l.expect[l.next] = owedAnswer{}
	l.next++
	l.Answers++
	if l.next == len(l.expect) {
		l.expect, l.next = l.expect[:0], 0
	}
}

// withTime returns the text that the backend gets for sql, and how it differs; nil if it does not.
func (l *Lane) withTime(sql string) (string, *FilledText) {
	text, inserted := l.owner.Fill(sql)
	if len(inserted) == 0 {
		return sql, nil
	}
	return text, &FilledText{SQL: strings.Clone(sql), Inserted: inserted}
}

func (l *Lane) needsTime(sql string) bool {
	_, inserted := l.owner.Fill(sql)
	return len(inserted) > 0
}

// awaitsChange reports whether the lane was sent a write in its transaction, and is not yet known to have changed anything.
func (l *Lane) awaitsChange() bool { return l.Begun && l.Wrote && !l.Changed }

// showsChange reports whether the body of a CommandComplete is that of a statement which has most likely changed something. COPY has one
// tag for both directions.
func showsChange(tag []byte) bool {
	verb, _, _ := bytes.Cut(tag, []byte(" "))
	switch string(verb) {
	case "INSERT", "UPDATE", "DELETE", "MERGE", "CREATE", "ALTER", "DROP", "TRUNCATE":
		return !bytes.HasSuffix(tag, []byte(" 0\x00"))
	}
	return false
}
