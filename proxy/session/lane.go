package session

import (
	"encoding/binary"
	"slices"
	"strings"
	"time"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/cluster"
	"shardproxy/proxy/rowbuf"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// reply is an answer that a lane still owes for a message that was sent to it.
type reply byte

const (
	parseReply       reply = 'P' // ParseComplete
	parseHidden      reply = 'p'
	parseProbe       reply = 'o' // ParseComplete; an error is returned to the proxy, not sent to the client
	bindReply        reply = 'B' // BindComplete
	bindHidden       reply = 'b'
	describeReply    reply = 'D' // [ParameterDescription] RowDescription or NoData
	executeReply     reply = 'E' // rows, then CommandComplete, EmptyQueryResponse or PortalSuspended
	executeTag       reply = 'e' // rows for the client, but its tag in lane.tag: one of several shards
	executeHidden    reply = 'x'
	executeIdentity  reply = 'i' // its row becomes lane.identity
	executeReport    reply = 'g' // its row becomes lane.report
	executeCollect   reply = 'u' // rows for the first of lane.buffers
	executeMerged    reply = 'm' // rows for lane.front
	describeCompared reply = 'h' // like describeReply, for the proxy: see compare
	describeRows     reply = 'R' // RowDescription for the client, as in the simple protocol; NoData is for the proxy
	describeKept     reply = 'd' // [ParameterDescription] RowDescription or NoData, for lane.params and lane.described
	closeReply       reply = 'C' // CloseComplete
	closeHidden      reply = 'c' // CloseComplete of a statement that the proxy closes
	closePortal      reply = 'k' // CloseComplete of the proxy's own portal
	queryReply       reply = 'Q' // a simple Query for the client, up to ReadyForQuery
	queryRows        reply = 'r' // like queryReply, but only the rows: not the first of several shards
	queryTag         reply = 't' // like queryReply, but only the tag: the rows of the first shard stand for all
	queryHidden      reply = 'q' // a simple Query of the proxy's own: rows go to lane.rows
	queryBegin       reply = 'a' // like queryHidden, for a BEGIN that the next statement does not wait for: see beginAlone
	syncReply        reply = 'S' // ReadyForQuery

	// Messages without a body that the proxy sends after the lane's answers. The value is the message's type.
	localParse  reply = '1'
	localBind   reply = '2'
	localClose  reply = '3'
	localNoData reply = 'n'
)

// endsReady reports whether ReadyForQuery ends the answer, also after an error.
func (r reply) endsReady() bool {
	return r == queryReply || r == queryRows || r == queryTag || r == queryHidden || r == queryBegin || r == syncReply
}

// forClient reports whether the client gets the answer to a message of its pipeline.
func (r reply) forClient() bool {
	switch r {
	case parseReply, bindReply, describeReply, executeReply, closeReply, localParse, localBind, localClose, localNoData:
		return true
	}
	return false
}

// errorMax bounds the size of errors, notices and tags, which are decoded.
const errorMax = 1 << 20

// lane is a backend that a session holds, with the list of answers that it still owes.
type lane struct {
	shard          topology.ShardID
	conn           *backend.Conn
	node           *backend.Node // the replica that the backend is connected to; nil: the primary
	known          *time.Time    // cluster.InForce.Changed when the replica was chosen, or last checked
	begun          bool          // the backend is in a transaction block, opened by the proxy or the client
	worked         bool          // the backend has done more for the client than describe statements
	claimed        bool          // a statement of the client has led here, not only entries or numbers
	wrote          bool          // may have written in this transaction: set for all that is not certain to be read-only
	locking        bool          // may have taken locks since the last beginStatement
	current        bool          // the replica has all that was committed before the current statement arrived: see catchUp
	shown          bool          // the client may have seen rows of this backend: see seen
	onlyEntries    bool          // has written nothing but entries of global indexes in this transaction
	locks          bool          // at the last look, the transaction held table locks as a write does: see backends.locks
	synced         bool          // no message was sent since the last Sync or simple Query
	pushed         bool          // no message was sent since the last Flush
	failed         bool          // after an error: the server ignores all messages up to Sync
	pinned         bool          // the session keeps the backend after the transaction
	keeps          keptState     // why, unless all sessions do: state of the backend that no other could get
	temporary      bool          // the backend has the session's temporary objects, or had them in the open transaction
	ranCode        bool          // code may have left state on the backend: see residue
	unread         bool          // and the backend was not asked for that state since
	unreset        bool          // the backend may have settings that Conn.Settings lacks: the next session must reset all
	tables         int           // how many statements have stored collected rows on the backend: see statement.AllowTables
	listen         bool          // the client LISTENs on this backend
	reports        bool          // the backend keeps what the current statement changes in global indexes: see listenFor
	reportedRole   string        // the role of the next deferred statement that the backend reports: see router.DeferredRole
	gateKey        int           // the key of the commit gate that the backend holds closed, 0 for none: see cut
	endedCrossings int64         // of a replica: its primary's count of crossings while none was committing, from catchUp; else 0
	savepoints     int           // how many savepoints of attempt.savepoints the backend has set
	late           []string      // tables of entries that the transaction has written here, of DEFERRABLE constraints: see checkEntries
	share          share

	stats *cluster.ShardStats
	visit int // in conversation.visits, unless that has been emptied since

	keys router.Keys // shard keys of the rows that this transaction has written here

	taken, usedIn, joinedIn uint64 // numbers of the rounds in which the session got the backend, used it last, and began the transaction on it

	answers uint32       // how many answers have ended: see firing.Log.CountNotice
	notices bool         // the client gets the notices of the proxy's own statements
	silent  bool         // the client gets no ParameterStatus of this backend
	copied  *copyNotices // takes the notices at the end of COPY FROM over several shards

	branch
	time laneTime

	stamped  topology.Epoch    // epoch by which the backend's transaction writes; 0: not known
	joined   *backend.Settings // settings of the backend when the transaction began on it
	role     string            // the role that the transaction has taken for a deferred statement: see backends.assumeRole
	joinedAt int               // transaction.Block.Sequence when the transaction began on the backend
	expect   []reply           // the answers that are owed, oldest first, from next on
	next     int
	drawn    []drawnAnswer        // those of expect whose statements have another text than the client's
	parsing  []*backend.Statement // statements whose ParseComplete is owed, oldest first
	asked    []question           // descriptions of statements that are owed, oldest first
	latest   *backend.Statement   // the statement that was used last
	void     bool                 // answers up to the next ReadyForQuery are ignored: see takeDescription
	closing  []string             // names of statements whose CloseComplete is owed, oldest first
	undrain  int                  // bytes sent since the answers were last read
	tag      string               // the last command tag that the client was not sent
	report   []string             // the answer to askReport
	rows     [][]string           // rows of the proxy's own statements; the caller empties it
	keepTag  bool                 // queryReply: the tag goes to lane.tag, not to the client
	restore  func(*wire.Error)    // see execute.Fragment.Restore

	buffers           []*rowbuf.Buffer // take the rows of executeCollect, oldest first; rows without one are dropped
	front             *front           // takes the rows of executeMerged
	params, described []byte           // the answer to describeKept: types of the parameters, and RowDescription
	head              []byte           // RowDescription that the client gets instead of the backend's, which knows less of the columns; or nil
}

// keptState says which state keeps a session on its backend.
type keptState uint8

const (
	keepsState   keptState = 1 << iota // advisory locks, LISTEN and the like: up to DISCARD ALL
	keepsCursors                       // cursors WITH HOLD
	keepsObjects                       // temporary objects
)

func (k keptState) String() string {
	var list []string
	for i, name := range []string{"locks or LISTEN", "cursors", "temporary tables"} {
		if k&(1<<i) != 0 {
			list = append(list, name)
		}
	}
	return strings.Join(list, ", ")
}

// keep pins the backend: the session keeps it after the transaction.
func (l *lane) keep(why keptState) { l.pinned, l.keeps = true, l.keeps|why }

func (l *lane) unkeep(why keptState, pooling cluster.PoolMode) {
	if l.keeps&why != 0 {
		l.keeps &^= why
		l.pinned = l.keeps != 0 || pooling == cluster.SessionPooling
	}
}

// discarded notes that the backend has run DISCARD ALL.
func (l *lane) discarded() {
	l.conn.ForgetAll()
	l.conn.Settings, l.conn.Epoch = backend.NoSettings, 0
	l.keeps, l.listen, l.ranCode, l.unread, l.unreset = 0, false, false, false, false
}

// pending reports whether the backend owes an answer.
func (l *lane) pending() bool { return l.next < len(l.expect) }

// await notes that the backend owes a further answer.
func (l *lane) await(r reply) {
	l.expect = append(l.expect, r)
	l.probed = l.probed && (r == syncReply || r == closePortal)
}

func (l *lane) pop() {
	l.next++
	l.answers++
	if l.next == len(l.expect) {
		l.expect, l.next, l.drawn, l.buffers = l.expect[:0], 0, l.drawn[:0], nil
	}
}

// drawnAnswer is an answer to a statement whose text the proxy has changed: see prepared.filled.
type drawnAnswer struct {
	at   int // in lane.expect
	text *filledText
}

// awaitOf is await for an answer to p.
func (l *lane) awaitOf(p *prepared, r reply) {
	if len(p.filled.inserted) > 0 {
		l.drawn = append(l.drawn, drawnAnswer{len(l.expect), &p.filled})
	}
	l.await(r)
}

// filled gives the text of the statement that the next answer is for, empty if it is the client's.
func (l *lane) filled() *filledText {
	for _, d := range l.drawn {
		if d.at == l.next {
			return d.text
		}
	}
	return &filledText{}
}

// send appends the messages that build makes to the backend's output.
func (l *lane) send(build func(dst []byte) []byte) {
	l.closeStray()
	n := l.conn.Unsent()
	l.conn.SetAppended(build(l.conn.Append()))
	l.undrain += l.conn.Unsent() - n
	l.synced, l.pushed = false, false
}

// closeStray closes the unnamed portal if the client has replaced it on another shard.
func (l *lane) closeStray() {
	if l.strayPortal {
		l.strayPortal = false
		l.closeOwn(l.portalName(""))
	}
}

// query appends a simple Query to the backend's output: answers.receive sends it. Outside of a transaction block it sends Sync first, if messages of the
// extended protocol came before: since PostgreSQL 17 the Query itself no longer ends their transaction.
func (l *lane) query(sql string, r reply) {
	if l.beforeQuery(); !l.begun {
		l.sync()
	}
	sql, _ = l.withTime(sql)
	l.conn.SetAppended(wire.AppendQuery(l.conn.Append(), sql))
	l.await(r)
	l.conn.Unnamed = 0
	l.synced, l.strayPortal = true, false
}

// start sends a simple Query of the proxy's own at once, so that several shards work at the same time. answers.receive reports a failure.
func (l *lane) start(sql string) {
	l.query(sql, queryHidden)
	_ = l.conn.Flush()
}

// sync sends Sync, unless nothing was sent since the last one.
func (l *lane) sync() {
	if !l.synced {
		l.send(func(dst []byte) []byte { return wire.AppendEmpty(dst, 'S') })
		l.await(syncReply)
		l.synced, l.failed = true, false
	}
}

// writes notes that the lane writes rows of these shard keys.
func (l *lane) writes(keys router.Keys) {
	l.wrote, l.locking, l.onlyEntries = true, true, false
	l.keys.Add(keys)
}

// writesEntries is writes for entries of global indexes.
func (l *lane) writesEntries(keys router.Keys) {
	onlyEntries := l.onlyEntries || !l.wrote
	l.writes(keys)
	l.onlyEntries, l.changed = onlyEntries, true
}

// parse sends Parse. Before that it closes the statement that Hold names: the one used least recently where the backend has too many, or an outdated one of
// the same name.
func (l *lane) parse(st *backend.Statement, types []byte, r reply) {
	if st.Name != "" {
		if out := l.conn.Hold(st); out != "" {
			l.send(func(dst []byte) []byte { return wire.AppendClose(dst, 'S', out) })
			l.await(closeHidden)
			l.closing = append(l.closing, out)
		}
	}
	l.closeStray()
	sql, timed := l.withTime(st.SQL)
	if timed { // the text holds for this execution only
		l.conn.Spoil(st)
	}
	l.send(func(dst []byte) []byte { return wire.AppendParse(dst, st.Name, sql, types) })
	l.await(r)
	l.parsing = append(l.parsing, st)
}

// dropToSync removes from expect the answers that will not come, as the server ignores all messages up to the next Sync.
func (l *lane) dropToSync() {
	l.failed = true
	l.conn.Unnamed = 0
	for l.pending() {
		if l.expect[l.next].endsReady() {
			break
		}
		if l.expect[l.next] == executeMerged {
			l.front.done = true
		}
		l.pop()
	}
	l.forgetParsing()
}

func (l *lane) forgetParsing() {
	for _, st := range l.parsing {
		l.conn.Forget(st)
	}
	l.asked = l.asked[:0]
	for _, name := range l.closing { // its Close was ignored: the backend still has the statement
		l.conn.Restore(name)
		l.conn.Spoil(&backend.Statement{Name: name}) // it may have been spoiled before
	}
	l.closing = l.closing[:0]
	l.parsing = slices.Delete(l.parsing, 0, len(l.parsing))
}

// runOwn runs a prepared statement in the proxy's own portal. bind is the body of Bind after the names; r says what its rows are for.
func (l *lane) runOwn(statement string, bind []byte, r reply) { l.runHeaded(statement, bind, r, false) }

// runHeaded is runOwn. headed says that the client gets the RowDescription, too.
func (l *lane) runHeaded(statement string, bind []byte, r reply, headed bool) {
	l.send(func(dst []byte) []byte { return wire.AppendBind(dst, ownPortal, statement, bind) })
	l.await(bindHidden)
	l.executeOwn(ownPortal, r, headed)
}

// copyIn runs a prepared COPY … FROM STDIN with all its data. A server that refuses the statement ignores the data.
func (l *lane) copyIn(statement string, data []byte) {
	l.send(func(dst []byte) []byte {
		return wire.AppendHead(wire.AppendExecute(wire.AppendBind(dst, ownPortal, statement, bindNothing), ownPortal, 0), 'd', len(data))
	})
	l.conn.Write(data)
	l.send(func(dst []byte) []byte { return wire.AppendEmpty(dst, 'c') })
	l.await(bindHidden)
	l.await(executeHidden)
	l.closeOwn(ownPortal)
}

// executeOwn runs a portal of the proxy's own to its end, and closes it.
func (l *lane) executeOwn(portal string, r reply, headed bool) {
	if headed {
		l.send(func(dst []byte) []byte { return wire.AppendDescribe(dst, 'P', portal) })
		l.await(describeRows)
	}
	l.send(func(dst []byte) []byte { return wire.AppendExecute(dst, portal, 0) })
	l.await(r)
	l.closeOwn(portal)
}

func (l *lane) closeOwn(portal string) {
	l.send(func(dst []byte) []byte { return wire.AppendClose(dst, 'P', portal) })
	l.await(closePortal)
}

// lastRow takes the row of the proxy's last question, nil if none has come. It drops those of earlier ones.
func (l *lane) lastRow() []string {
	if len(l.rows) == 0 {
		return nil
	}
	row := l.rows[len(l.rows)-1]
	l.rows = nil
	return row
}

// execute sends a statement of the proxy's own within a pipeline of the client, without a Sync.
func (l *lane) execute(sql string) {
	l.parse(&backend.Statement{SQL: sql}, nil, parseHidden)
	l.runOwn("", bindNothing, executeHidden)
	l.conn.Unnamed = 0
}

// ownPortal is the portal of the proxy's own statements. They must not use the unnamed portal, which may be the client's.
const ownPortal = backend.StatementPrefix + "portal"

// bindNothing is the body of a Bind after the names: no parameters, and a result in text.
var bindNothing = []byte{0, 0, 0, 0, 0, 0}

// bindTexts returns the body of a Bind after the names, with parameters and result in text.
func bindTexts(params ...string) []byte {
	bind := binary.BigEndian.AppendUint16([]byte{0, 0}, uint16(len(params)))
	for _, p := range params {
		bind = append(binary.BigEndian.AppendUint32(bind, uint32(len(p))), p...)
	}
	return append(bind, 0, 0)
}
