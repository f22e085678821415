package session

import (
	"slices"
	"strings"
	"time"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/cluster"
	"shardproxy/proxy/rowbuf"
	"shardproxy/proxy/transaction"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// Reply is an answer that a lane still owes for a message that was sent to it.
type Reply byte

const (
	parseReply       Reply = 'P' // ParseComplete
	ParseHidden      Reply = 'p'
	ParseProbe       Reply = 'o' // ParseComplete; an error is returned to the proxy, not sent to the client
	BindReply        Reply = 'B' // BindComplete
	BindHidden       Reply = 'b'
	DescribeReply    Reply = 'D' // [ParameterDescription] RowDescription or NoData
	ExecuteReply     Reply = 'E' // rows, then CommandComplete, EmptyQueryResponse or PortalSuspended
	ExecuteTag       Reply = 'e' // rows for the client, but its tag in Lane.Tag: one of several shards
	ExecuteHidden    Reply = 'x'
	executeIdentity  Reply = 'i' // its row becomes Lane.identity
	ExecuteCollect   Reply = 'u' // rows for the first of Lane.Buffers
	ExecuteMerged    Reply = 'm' // rows for Lane.Front
	describeCompared Reply = 'h' // like DescribeReply, for the proxy: see compare
	describeRows     Reply = 'R' // RowDescription for the client, as in the simple protocol; NoData is for the proxy
	describeKept     Reply = 'd' // [ParameterDescription] RowDescription or NoData, for Lane.Params and Lane.Described
	CloseReply       Reply = 'C' // CloseComplete
	closeHidden      Reply = 'c' // CloseComplete of a statement that the proxy closes
	ClosePortal      Reply = 'k' // CloseComplete of the proxy's own portal
	QueryReply       Reply = 'Q' // a simple Query for the client, up to ReadyForQuery
	QueryRows        Reply = 'r' // like QueryReply, but only the rows: not the first of several shards
	QueryTag         Reply = 't' // like QueryReply, but only the tag: the rows of the first shard stand for all
	QueryHidden      Reply = 'q' // a simple Query of the proxy's own: rows go to Lane.Rows
	syncReply        Reply = 'S' // ReadyForQuery

	// Messages without a body that the proxy sends after the lane's answers. The value is the message's type.
	LocalParse  Reply = '1'
	LocalBind   Reply = '2'
	LocalClose  Reply = '3'
	LocalNoData Reply = 'n'
)

// endsReady reports whether ReadyForQuery ends the answer, also after an error.
func (r Reply) endsReady() bool {
	return r == QueryReply || r == QueryRows || r == QueryTag || r == QueryHidden || r == syncReply
}

// ErrorMax bounds the size of errors, notices and tags, which are decoded.
const ErrorMax = 1 << 20

// Lane is a backend that a session holds, with the list of answers that it still owes.
type Lane struct {
	Shard        topology.ShardID
	Conn         *backend.Conn
	Node         *backend.Node // the replica that the backend is connected to; nil: the primary
	known        *time.Time    // when the map in force came, at the time that the replica was chosen
	Begun        bool          // the backend is in a transaction block, opened by the proxy or the client
	worked       bool          // the backend has done more for the client than describe statements
	Wrote        bool          // may have written in this transaction: set for all that is not certain to be read-only
	locking      bool          // may have taken locks since the last BeginStatement
	current      bool          // the replica has all that was committed before the current statement arrived: see CatchUp
	shown        bool          // the client may have seen rows of this backend: see seen
	aside        bool          // has written nothing but entries of global indexes in this transaction
	locks        bool          // at the last look, the transaction held table locks as a write does: see Backends.locks
	Synced       bool          // no message was sent since the last Sync or simple Query
	pushed       bool          // no message was sent since the last Flush
	failed       bool          // after an error: the server ignores all messages up to Sync
	Pinned       bool          // the session keeps the backend after the transaction
	Keeps        Kept          // why, unless all sessions do: state of the backend that no other could get
	temporary    bool          // the backend has the session's temporary objects, or had them in the open transaction
	ranCode      bool          // code may have left state on the backend: see Residue
	unread       bool          // and the backend was not asked for that state since
	unreset      bool          // the backend may have settings that Conn.Settings lacks: the next session must reset all
	Listen       bool          // the client LISTENs on this backend
	Headed       bool          // COPY: the backend has been sent the header of the data
	Reports      bool          // the backend keeps what the current statement changes in global indexes: see ListenFor
	ReportedRole string        // the role of the next deferred statement that the backend reports: see router.DeferredRole
	Marked       int           // how many savepoints of Statement.Marks the backend has set
	Late         []string      // tables of entries that the transaction has written here, of DEFERRABLE constraints: see checkEntries
	share        share

	stats *cluster.ShardStats
	visit int // in Conversation.visits, unless that has been emptied since

	keys router.Keys // shard keys of the rows that this transaction has written here

	taken, UsedIn, JoinedIn uint64 // numbers of the rounds in which the session got the backend, used it last, and began the transaction on it

	answers uint32       // how many answers have ended: see Firings
	Notices bool         // the client gets the notices of the proxy's own statements
	Silent  bool         // the client gets no ParameterStatus of this backend
	Copied  *CopyNotices // takes the notices at the end of COPY FROM over several shards

	identity transaction.Identity // of the transaction, if the backend was asked for it
	Stamped  topology.Epoch       // epoch by which the backend's transaction writes; 0: not known
	joined   *backend.Settings    // settings of the backend when the transaction began on it
	role     string               // the role that the transaction has taken for a deferred statement: see Backends.AssumeRole
	joinedAt int                  // Transaction.Sequence at that time
	Expect   []Reply              // the answers that are owed, oldest first, from next on
	Next     int
	drawn    []drawnAnswer        // those of expect whose statements have another text than the client's
	Parsing  []*backend.Statement // statements whose ParseComplete is owed, oldest first
	Asked    []Question           // descriptions of statements that are owed, oldest first
	Latest   *backend.Statement   // the statement that was used last
	void     bool                 // answers up to the next ReadyForQuery are ignored: see takeDescription
	closing  []string             // names of statements whose CloseComplete is owed, oldest first
	Undrain  int                  // bytes sent since the answers were last read
	Tag      string               // the last command tag that the client was not sent
	Rows     [][]string           // rows of the proxy's own statements; the caller empties it
	KeepTag  bool                 // QueryReply: the tag goes to Lane.Tag, not to the client
	Restore  func(*wire.Error)    // see execute.Fragment.Restore

	Buffers           []*rowbuf.Buffer // take the rows of ExecuteCollect, oldest first; rows without one are dropped
	Front             *Front           // takes the rows of ExecuteMerged
	Params, Described []byte           // the answer to describeKept: types of the parameters, and RowDescription
	Head              []byte           // RowDescription that the client gets instead of the backend's, which knows less of the columns; or nil
}

// Kept says which state keeps a session on its backend.
type Kept uint8

const (
	KeepsState   Kept = 1 << iota // advisory locks, LISTEN and the like: up to DISCARD ALL
	KeepsCursors                  // cursors WITH HOLD
	keepsObjects                  // temporary objects
)

func (k Kept) String() string {
	var list []string
	for i, name := range []string{"locks or LISTEN", "cursors", "temporary tables"} {
		if k&(1<<i) != 0 {
			list = append(list, name)
		}
	}
	return strings.Join(list, ", ")
}

// Keep pins the backend: the session keeps it after the transaction.
func (l *Lane) Keep(why Kept) { l.Pinned, l.Keeps = true, l.Keeps|why }

func (l *Lane) unkeep(why Kept, pooling cluster.PoolMode) {
	if l.Keeps&why != 0 {
		l.Keeps &^= why
		l.Pinned = l.Keeps != 0 || pooling == cluster.SessionPooling
	}
}

// Discarded notes that the backend has run DISCARD ALL.
func (l *Lane) Discarded() {
	l.Conn.ForgetAll()
	l.Conn.Settings, l.Conn.Epoch = backend.NoSettings, 0
	l.Keeps, l.Listen, l.ranCode, l.unread, l.unreset = 0, false, false, false, false
}

// Pending reports whether the backend owes an answer.
func (l *Lane) Pending() bool { return l.Next < len(l.Expect) }

// Await notes that the backend owes a further answer.
func (l *Lane) Await(r Reply) { l.Expect = append(l.Expect, r) }

func (l *Lane) pop() {
	l.Next++
	l.answers++
	if l.Next == len(l.Expect) {
		l.Expect, l.Next, l.drawn, l.Buffers = l.Expect[:0], 0, l.drawn[:0], nil
	}
}

// drawnAnswer is an answer to a statement whose text the proxy has changed: see Prepared.Filled.
type drawnAnswer struct {
	at   int // in Lane.Expect
	text *FilledText
}

// AwaitOf is await for an answer to p.
func (l *Lane) AwaitOf(p *Prepared, r Reply) {
	if len(p.Filled.Inserted) > 0 {
		l.drawn = append(l.drawn, drawnAnswer{len(l.Expect), &p.Filled})
	}
	l.Await(r)
}

// filled gives the text of the statement that the next answer is for, empty if it is the client's.
func (l *Lane) filled() *FilledText {
	for _, d := range l.drawn {
		if d.at == l.Next {
			return d.text
		}
	}
	return &FilledText{}
}

// Send appends the messages that build makes to the backend's output.
func (l *Lane) Send(build func(dst []byte) []byte) {
	n := l.Conn.Unsent()
	l.Conn.SetAppended(build(l.Conn.Append()))
	l.Undrain += l.Conn.Unsent() - n
	l.Synced, l.pushed = false, false
}

// Query appends a simple Query to the backend's output: Answers.Receive sends it. Outside of a transaction block it sends Sync first, if messages of the extended protocol came before: since PostgreSQL 17
// the Query itself no longer ends their transaction.
func (l *Lane) Query(sql string, r Reply) {
	if !l.Begun {
		l.Sync()
	}
	l.Conn.SetAppended(wire.AppendQuery(l.Conn.Append(), sql))
	l.Await(r)
	l.Conn.Unnamed = 0
	l.Synced = true
}

// Sync sends Sync, unless nothing was sent since the last one.
func (l *Lane) Sync() {
	if !l.Synced {
		l.Send(func(dst []byte) []byte { return wire.AppendEmpty(dst, 'S') })
		l.Await(syncReply)
		l.Synced, l.failed = true, false
	}
}

// Writes marks the lane as one that writes rows of these shard keys.
func (l *Lane) Writes(keys router.Keys) {
	l.Wrote, l.locking, l.aside = true, true, false
	l.keys.Add(keys)
}

// WritesEntries is writes for entries of global indexes.
func (l *Lane) WritesEntries(keys router.Keys) {
	aside := l.aside || !l.Wrote
	l.Writes(keys)
	l.aside = aside
}

// parse sends Parse. Before that it closes the statement that Hold names: the one used least recently where the backend has too many, or an outdated one of
// the same name.
func (l *Lane) parse(st *backend.Statement, types []byte, r Reply) {
	if st.Name != "" {
		if out := l.Conn.Hold(st); out != "" {
			l.Send(func(dst []byte) []byte { return wire.AppendClose(dst, 'S', out) })
			l.Await(closeHidden)
			l.closing = append(l.closing, out)
		}
	}
	l.Send(func(dst []byte) []byte { return wire.AppendParse(dst, st.Name, st.SQL, types) })
	l.Await(r)
	l.Parsing = append(l.Parsing, st)
}

// dropToSync removes from expect the answers that will not come, as the server ignores all messages up to the next Sync.
func (l *Lane) dropToSync() {
	l.failed = true
	l.Conn.Unnamed = 0
	for l.Pending() {
		if l.Expect[l.Next].endsReady() {
			break
		}
		if l.Expect[l.Next] == ExecuteMerged {
			l.Front.Done = true
		}
		l.pop()
	}
	l.forgetParsing()
}

func (l *Lane) forgetParsing() {
	for _, st := range l.Parsing {
		l.Conn.Forget(st)
	}
	l.Asked = l.Asked[:0]
	for _, name := range l.closing { // its Close was ignored: the backend still has the statement
		l.Conn.Restore(name)
	}
	for _, st := range l.Parsing {
		if slices.Contains(l.closing, st.Name) { // a statement that was to replace itself
			l.Conn.Spoil(st)
		}
	}
	l.closing = l.closing[:0]
	l.Parsing = slices.Delete(l.Parsing, 0, len(l.Parsing))
}

// RunOwn runs a prepared statement in the proxy's own portal. bind is the body of Bind after the names; r says what its rows are for.
func (l *Lane) RunOwn(statement string, bind []byte, r Reply) { l.RunHeaded(statement, bind, r, false) }

// RunHeaded is RunOwn. headed says that the client gets the RowDescription, too.
func (l *Lane) RunHeaded(statement string, bind []byte, r Reply, headed bool) {
	l.Send(func(dst []byte) []byte {
		dst = wire.AppendBind(dst, OwnPortal, statement, bind)
		if headed {
			dst = wire.AppendDescribe(dst, 'P', OwnPortal)
		}
		dst = wire.AppendExecute(dst, OwnPortal, 0)
		return wire.AppendClose(dst, 'P', OwnPortal)
	})
	l.Await(BindHidden)
	if headed {
		l.Await(describeRows)
	}
	l.Await(r)
	l.Await(ClosePortal)
}

// Execute sends a statement of the proxy's own within a pipeline of the client, without a Sync.
func (l *Lane) Execute(sql string) {
	l.parse(&backend.Statement{SQL: sql}, nil, ParseHidden)
	l.RunOwn("", BindNothing, ExecuteHidden)
	l.Conn.Unnamed = 0
}

// OwnPortal is the portal of the proxy's own statements. They must not use the unnamed portal, which may be the client's.
const OwnPortal = backend.StatementPrefix + "portal"

// BindNothing is the body of a Bind after the names: no parameters, and a result in text.
var BindNothing = []byte{0, 0, 0, 0, 0, 0}
