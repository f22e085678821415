package branch

import (
	"slices"
	"time"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/clients"
	"shardproxy/proxy/cluster"
	"shardproxy/proxy/lane"
	"shardproxy/proxy/quota"
	"shardproxy/proxy/transaction"
	"shardproxy/router"
	"shardproxy/topology"
)

// Branch is the part of a session on one shard: a backend, and what the transaction has done there. Outside of a block, that is the transaction of one
// statement or pipeline.
type Branch struct {
	lane.Lane
	tenure
	set     *Set
	Shard   topology.ShardID
	Visitor clients.Visitor
}

// tenure is the state of a branch that ends when the session gives the backend back.
type tenure struct {
	InUse bool // the session still has the backend
	share quota.Share

	taken, usedIn, joinedIn uint64 // numbers of the rounds in which the session got the backend, used it last, and began the transaction on it

	Node           *backend.Node // the replica that the backend is connected to; nil: the primary
	known          *time.Time    // cluster.InForce.Changed when the replica was chosen, or last checked
	current        bool          // the replica has all that was committed before the current statement arrived: see catchUp
	endedCrossings int64         // the primary's count of crossings while none was committing, from catchUp; else 0
	cutAt          int64         // see Cuts.CountAfterRead
	gateKey        int           // the key of the commit gate that the backend holds closed, 0 for none: see cut

	worked      bool        // the backend has done more for the client than describe statements
	claimed     bool        // a statement of the client has led here, not only entries or numbers
	shown       bool        // the client may have seen rows of this backend
	locking     bool        // it may have taken locks since the last BeginStatement
	locks       bool        // at the last look, the transaction held table locks as a write does: see Map.locks
	onlyEntries bool        // it has written nothing but entries of global indexes in this transaction
	keys        router.Keys // shard keys of the rows that this transaction has written here

	Pinned    bool         // the session keeps the backend after the transaction
	Keeps     clients.Kept // why, unless all sessions do: state of the backend that no other could get
	Temporary bool         // the backend has the session's temporary objects, or had them in the open transaction
	Listen    bool         // the client LISTENs on this backend
	Tables    int          // how many statements have stored collected rows on the backend

	// Package settings sets these three.
	RanCode bool // code may have left state on the backend
	Unread  bool // and the backend was not asked for that state since
	Unreset bool // the backend may have settings that Conn.Settings lacks: the next session must reset all

	Reports bool     // the backend keeps what the current statement changes in global indexes. Package constraints sets it
	Hints   bool     // and the next part of that report has no seals: see globalindex.HintsSQL
	report  []string // see TakeReport
	late    []string // tables of entries that the transaction has written here, of DEFERRABLE constraints: see checkEntries

	stamped    topology.Epoch    // epoch by which the backend's transaction writes; 0: not known
	joined     *backend.Settings // settings of the backend when the transaction began on it
	joinedAt   int               // transaction.Block.Sequence at that time
	Role       string            // the role that the transaction has taken for a deferred statement: see AssumeRole
	savepoints int               // how many savepoints of attempt.Attempt.Savepoints the backend has set
	inBlock
}

// inBlock is what the proxy knows of a transaction on one shard. A shard that was sent a write may have found nothing to change. It then has no transaction
// id, and takes no part in two phases.
type inBlock struct {
	identity      transaction.Identity // if the shard was asked for it
	wantsIdentity bool                 // a commit in one phase needs it: see WantIdentity
	identifies    *router.Odds         // of the first write, until noteIdentity

	policyValues *PolicyValues // those that the shard has
	givesTime    bool          // its own time is that of the whole transaction: see Clock

	agrees  bool // its snapshot agrees with those of the other such branches: see Cuts.Agree
	anchors bool // among the branches that agree, this one runs the statements that any shard can answer
	decides bool // PostgreSQL cannot prepare it, as it has declared a cursor WITH HOLD, or has a table of collected rows
	read    bool // it has read rows or entries

	parents parentLocks

	hasEntries bool // it has changed entries of global indexes, which other connections do not see

	heldFor string             // the commit for which the shard holds the locks of transaction.HoldPartCondition: see Transaction.holdAhead
	held    transaction.Groups // for these groups
}

// clear resets a branch, and keeps its buffers for reuse.
func (b *Branch) clear(be *backend.Conn) {
	b.Reset(be)
	b.tenure = tenure{keys: b.keys}
}

// leave notes that the transaction has ended on the branch.
func (b *Branch) leave() {
	b.SetBlock(false)
	b.Reports, b.late, b.joined, b.inBlock = false, nil, nil, inBlock{}
}

// Keep pins the backend: the session keeps it after the transaction.
func (b *Branch) Keep(why clients.Kept) { b.Pinned, b.Keeps = true, b.Keeps|why }

func (b *Branch) unkeep(why clients.Kept, pooling cluster.PoolMode) {
	if b.Keeps&why != 0 {
		b.Keeps &^= why
		b.Pinned = b.Keeps != 0 || pooling == cluster.SessionPooling
	}
}

// discarded notes that the backend has run DISCARD ALL.
func (b *Branch) discarded() {
	b.Conn.ForgetAll()
	b.Conn.Settings, b.Conn.Epoch = backend.NoSettings, 0
	b.Keeps, b.Listen, b.RanCode, b.Unread, b.Unreset = 0, false, false, false, false
}

// Writes notes that the branch writes rows of these shard keys.
func (b *Branch) Writes(keys router.Keys) {
	b.Wrote, b.locking, b.onlyEntries, b.parents.only = true, true, false, false
	b.keys.Add(keys)
}

// WritesEntries is Writes for entries of global indexes. locks says that an entry may protect something, which that of a new id does not.
func (b *Branch) WritesEntries(keys router.Keys, locks bool) {
	b.Wrote, b.Changed, b.onlyEntries, b.locking = true, true, b.onlyEntries || !b.Wrote, b.locking || locks
	b.hasEntries = true
	b.keys.Add(keys)
}

// NoteWaiting notes that the branch waits for the writer of a unique value. Later statements must see all parts of that writer: see heldLocks.
func (b *Branch) NoteWaiting() {
	b.Wrote, b.onlyEntries, b.locking = true, b.onlyEntries || !b.Wrote, true
}

// NoteUse notes that the current round uses the branch.
func (b *Branch) NoteUse() { b.usedIn = b.set.client.Round() }

// NoteListening pins a backend on which the client LISTENs.
func (b *Branch) NoteListening() {
	b.Keep(clients.KeepsState)
	b.Listen = true
}

// NoteTables notes that a statement stores collected rows in temporary tables. With mayWrite, the shard has to decide the commit.
func (b *Branch) NoteTables(mayWrite bool) { b.Tables, b.decides = b.Tables+1, b.decides || mayWrite }

// ForgetEpoch is for a return to a savepoint, which may undo SET LOCAL shardproxy.epoch.
func (b *Branch) ForgetEpoch() { b.stamped = 0 }

// CheckAtCommit notes tables of entries whose constraints are DEFERRABLE.
func (b *Branch) CheckAtCommit(entries ...string) { b.late = WithNames(b.late, entries...) }

// WithNames appends the names that are neither empty nor in the list already.
func WithNames(list []string, names ...string) []string {
	for _, name := range names {
		if name != "" && !slices.Contains(list, name) {
			list = append(list, name)
		}
	}
	return list
}
