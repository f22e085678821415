package lane

import (
	"bytes"
	"cmp"
	"errors"
	"slices"
	"strings"

	"shardproxy/proxy/backend"
	"shardproxy/router"
	"shardproxy/wire"
)

// A prepared statement may stand in for a simple Query. The lane owes one QueryReply for all of these messages:
//
//	[SAVEPOINT]  [Parse]  Bind  [Describe the type check]  [RELEASE]  Describe  Execute  Sync
//
// Nothing has run before the last Describe. After an error up to there, the backend gets the Query itself, and the client gets only that answer.
// The savepoint keeps a transaction block alive for that. It ends before Execute, so it takes no transaction id.

const (
	bindSavepoint = backend.StatementPrefix + "bind"
	releasePortal = backend.StatementPrefix + "release"
)

// RepeatedSuffix ends the name of a statement that stands in for a Query. A client's statement of the same text must keep its description.
const RepeatedSuffix = "-query"

// repeatedQuery is the state of such an answer.
type repeatedQuery struct {
	router.Parameterised
	statement, typeCheck backend.Statement // only their names
	evicted              []string
	replay               []byte // the Query, and all messages that the lane was sent behind it

	inBlock      bool
	savepoint    bool
	undoable     bool   // an error now leaves the transaction as it was
	descriptions int    // how many are still to come
	tag          []byte // waits for ReadyForQuery: a Query gives no tag if its commit fails
}

// QueryPrepared is Query with QueryReply, for a text that p stands for. name is unique to p's text and types, and to the settings by which the text is read.
// Until the answer is read, further messages may follow only within a transaction block, and must not end or roll back that block.
func (l *Lane) QueryPrepared(sql, name string, p router.Parameterised) {
	if l.repeated != nil || l.Failed || l.needsTime(sql) {
		l.Query(sql, QueryReply)
		return
	}
	if l.beforeQuery(); !l.Begun {
		l.Sync()
	}
	q := &repeatedQuery{Parameterised: p, replay: wire.AppendQuery(make([]byte, 0, len(sql)+6), sql), inBlock: l.Begun, undoable: !l.Begun, descriptions: 1}
	q.statement.Name = name + RepeatedSuffix
	if p.TypeCheck != "" {
		q.typeCheck.Name, q.descriptions = name+"-types", 2
	}
	l.Conn.SetAppended(q.appendMessages(l.Conn.Append(), l.Conn))
	l.Await(QueryReply)
	l.last().repeated, l.repeated = true, q
	l.Conn.Unnamed = 0
	l.Synced, l.strayPortal = true, false
}

func (q *repeatedQuery) appendMessages(dst []byte, conn *backend.Conn) []byte {
	checks := q.TypeCheck != ""
	parses := !conn.Has(&q.statement) || checks && !conn.Has(&q.typeCheck) // the check only speaks for a statement of its own age
	if parses {
		if dst = q.hold(dst, conn, &q.statement); checks {
			dst = q.hold(dst, conn, &q.typeCheck)
			conn.Restore(q.statement.Name) // if there is room for only one
		}
	}
	if q.savepoint = q.inBlock && (parses || q.Fragile); q.savepoint {
		dst = appendCommand(dst, "", "SAVEPOINT "+bindSavepoint)
	}
	if parses {
		if dst = wire.AppendParse(dst, q.statement.Name, q.SQL, q.Types); checks {
			dst = wire.AppendParse(dst, q.typeCheck.Name, q.TypeCheck, nil)
		}
	}
	if dst = wire.AppendBind(dst, "", q.statement.Name, BindTexts(q.Values...)); checks { // Bind has locked the tables
		dst = wire.AppendDescribe(dst, 'S', q.typeCheck.Name)
	}
	if q.savepoint {
		dst = wire.AppendClose(appendCommand(dst, releasePortal, "RELEASE "+bindSavepoint), 'P', releasePortal)
	}
	if dst = wire.AppendExecute(wire.AppendDescribe(dst, 'P', ""), "", 0); q.inBlock {
		dst = wire.AppendClose(dst, 'P', "")
	}
	return wire.AppendEmpty(dst, 'S')
}

func appendCommand(dst []byte, portal, sql string) []byte {
	return wire.AppendExecute(wire.AppendBind(wire.AppendParse(dst, "", sql, nil), portal, "", BindNothing), portal, 0)
}

// hold makes room on the backend for a statement that is about to be parsed.
func (q *repeatedQuery) hold(dst []byte, conn *backend.Conn, st *backend.Statement) []byte {
	conn.Spoil(st)
	if out := conn.Hold(st); out != "" {
		dst, q.evicted = wire.AppendClose(dst, 'S', out), append(q.evicted, out)
	}
	return dst
}

// answerRepeated is answer for QueryPrepared. asText says that the backend now owes the answer to the Query instead.
func (l *Lane) answerRepeated(dst wire.Sink) (asText bool, failed error) {
	q := l.repeated
	l.repeated, l.expect[l.next].repeated = nil, false
	for {
		typ, err := l.forward(dst, stops)
		if err != nil {
			return false, l.StreamError(err)
		}
		counter := l.Conn.Completed
		if typ == 'C' && q.descriptions > 0 { // the savepoint counts as a part of its statement
			l.Conn.Completed = nil
		}
		m, err := l.Conn.Next(rowMax(typ))
		if l.Conn.Completed = counter; err != nil {
			return false, l.Lose(err)
		}
		switch runs := q.descriptions == 0; {
		case typ == 'Z':
			if failed == nil && q.tag != nil {
				l.takeMessage(QueryReply, 'C', q.tag)
			}
			l.takeReady(m)
			return false, failed
		case typ == 'E':
			if m = q.judgeError(l.Conn, m); m == nil {
				err = l.sendAsText(q)
				return err == nil, err
			}
			if failed = cmp.Or(l.takeError(m, QueryReply), ErrSent); !l.Pending() { // the lane is lost
				return false, failed
			}
		case typ == 'C' && runs:
			q.tag = bytes.Clone(m)
		case typ == 'C': // of SAVEPOINT, then of RELEASE
			q.undoable = !q.undoable
		case typ == 'T' && q.descriptions == 1 && q.Writes: // see DelayHead
			q.descriptions, l.expect[l.next].head = 0, bytes.Clone(m)
		case typ == 'T', typ == 'n':
			if q.descriptions--; q.descriptions == 0 && typ == 'T' {
				l.takeMessage(QueryReply, typ, m)
			}
		case typ == 'N':
			l.takeNotice(m, QueryReply, dst != nil)
		case typ == 'S', typ == 'A':
			if err := l.takeUnasked(m, QueryReply); err != nil {
				return false, err
			}
		}
	}
}

// judgeError returns the ErrorResponse m as the Query would have got it, or nil if the backend is to get the Query.
func (q *repeatedQuery) judgeError(conn *backend.Conn, m []byte) []byte {
	e, err := wire.DecodeError(m[5:])
	if err != nil || e.Fatal() {
		return m
	}
	if q.descriptions > 0 {
		conn.Spoil(&q.statement)
		if q.undoable && !e.Interrupted() {
			return nil
		}
	}
	where, _, hasValues := strings.Cut(e.Where, "unnamed portal with parameters") // by log_parameter_max_length_on_error
	if e.Position == 0 && !hasValues {
		return m
	}
	e.Where = strings.TrimSuffix(where, "\n")
	if e.Position > strings.IndexByte(q.SQL+"$", '$') { // the texts differ from there on
		e.Position = 0
	}
	return e.Append(nil)
}

// sendAsText drops the answers to q and to the messages behind it, which have failed with it. Then it sends q.replay.
func (l *Lane) sendAsText(q *repeatedQuery) error {
	q.Failed()
	out, status := wire.AppendEmpty(l.Conn.Append(), 'S'), byte('I')
	if q.savepoint {
		out, status = wire.AppendQuery(out, "ROLLBACK TO "+bindSavepoint+"; RELEASE "+bindSavepoint), 'T'
	}
	l.Conn.SetAppended(wire.AppendQuery(out, "")) // its EmptyQueryResponse marks the end
	if err := l.Conn.Flush(); err != nil {
		return l.Lose(err)
	}
	for marked := false; ; {
		switch m, err := l.Conn.Next(ErrorMax); {
		case err != nil:
			return l.Lose(err)
		case m[0] == 'S', m[0] == 'A':
			if err := l.takeUnasked(m, QueryReply); err != nil {
				return err
			}
		case m[0] != 'Z' || !marked:
			marked = marked || m[0] == 'I'
		case m[5] != status:
			return l.Lose(errors.New("the transaction has not returned to its savepoint"))
		default:
			l.Conn.SetAppended(wire.AppendEmpty(append(l.Conn.Append(), q.replay...), 'H'))
			if err := l.Conn.Flush(); err != nil {
				return l.Lose(err)
			}
			return nil
		}
	}
}

// appendBehind adds messages to the backend's output, and keeps them for sendAsText if they follow QueryPrepared.
func (l *Lane) appendBehind(build func(dst []byte) []byte) {
	before := l.Conn.Append()
	after := build(before)
	if q := l.repeated; q != nil {
		q.replay = append(q.replay, after[len(before):]...)
	}
	l.Conn.SetAppended(after)
}

// skipRepeated follows the error of an earlier message. If no Sync stands between, the server answers only the Sync of QueryPrepared.
func (l *Lane) skipRepeated() {
	owed := l.expect[l.next:]
	at := slices.IndexFunc(owed, func(o owedAnswer) bool { return o.repeated || o.Reply == syncReply })
	if at < 0 || !owed[at].repeated {
		return
	}
	l.Conn.Spoil(&l.repeated.statement)
	l.closing = append(l.closing, l.repeated.evicted...)
	owed[at], l.repeated = owedAnswer{Reply: syncReply}, nil
}
