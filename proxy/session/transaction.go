package session

import (
	"shardproxy/proxy/backend"
	"shardproxy/proxy/cluster"
	"shardproxy/proxy/transaction"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/topology/inspect"
)

// transactionState is the transaction block of a session, with all that the session knows of it.
type transactionState struct {
	transaction.Block

	before     *backend.Settings           // the session's settings when the transaction began: a rollback restores them
	cursors    map[string]topology.ShardID // the shard of each open cursor
	held       map[string]bool             // the cursors that outlive the transaction: WITH HOLD
	heads      map[string][]byte           // the RowDescription for the client of some cursors: see declare
	declared   map[string]int              // sequence when each cursor was made; -1 once its transaction is over
	isolation  string                      // isolation level as PostgreSQL calls it; "" until a shard is asked
	everywhere bool                        // it has run a statement on all shards, or tried to
	planned    bool                        // but that statement has not been sent to any shard yet
	keysOnly   bool                        // and only to change tables of keys
	read       topology.ReadMode           // mode of SET LOCAL shardproxy.read
	onlyReads  bool                        // it is READ ONLY, and its isolation level is one that replicas have
	reported   bool                        // a statement has reported what it has changed: so may the triggers that it has deferred
	wanted     []wantedKey                 // keys to which rows refer, and that no row had yet: see bringLate
	hiddenKeys []string                    // tables of entries that it has written, and whose values its errors must not show
	trusted    int                         // how many statements have run with attempt.trusts; trustedMax: no further one may
	locked     lockedRow                   // the row that it has just written by a unique value: only INSERTs have followed
	defers     bool                        // SET CONSTRAINTS … DEFERRED has run
	unreported error                       // an error between two statements that failed the transaction: the next statement reports it

	gid, decider string         // the name of its commit in two phases, and the shard that is expected to decide: see conversation.gidFor
	recordedBy   topology.Epoch // the map by which a shard has recorded the decision ahead

	defines     bool   // it has run DDL on several shards, if only for objects that plans do not depend on
	definitions string // see backends.beginSteps

	snapshots    snapshots
	policyValues *policyValues              // of the current statement, or nil
	cursorWrites map[string]*router.Effects // of the cursors whose functions may have something to report
	cursorValues map[string]*policyValues   // those of the DECLARE of each cursor

	tableHold *cluster.TableHold // other sessions wait for a table whose placement it changes; nil: there is none

	schema        *topology.Schema   // in force when the first backend joined; nil: none has
	own           *topology.Snapshot // the map with the schema as this transaction has changed it, or nil
	changes       *inspect.Changes   // the changes that own was made with
	schemaChanged bool               // the schema was changed, by the open transaction or by the statement that has just run
}

// begin opens the transaction. sql is its BEGIN, as it is sent to the backends that join.
func (t *transactionState) begin(sql string, settings *backend.Settings) {
	t.Block.Begin(sql)
	t.locked, t.snapshots = lockedRow{}, snapshots{}
	t.before, t.isolation, t.everywhere, t.planned, t.unreported, t.read, t.onlyReads = settings, "", false, false, nil, topology.ReadMode{}, false
	if t.changes != nil { // those of an earlier transaction of the round are in no schema yet
		t.changes = inspect.Everything
	}
}

func (t *transactionState) end() {
	t.End()
	t.defines = false
	t.before, t.everywhere, t.planned, t.unreported, t.read = nil, false, false, nil, topology.ReadMode{}
	t.hiddenKeys, t.gid, t.snapshots, t.policyValues = nil, "", snapshots{}, nil
	t.onlyReads, t.wanted, t.defers, t.reported, t.trusted, t.schema = false, nil, false, false, 0, nil
	for name := range t.cursors {
		if !t.held[name] {
			t.forget(name)
		}
	}
}

// declare notes the shard of a new cursor, unless the cursor is known. head is the RowDescription of its query for the
// client. It is nil if the shard's own is right; a cursor over collected rows does not know from which tables its
// columns are.
func (t *transactionState) declare(name string, shard topology.ShardID, head []byte) {
	if t.cursors == nil {
		t.cursors, t.heads, t.declared = make(map[string]topology.ShardID), make(map[string][]byte), make(map[string]int)
		t.cursorValues, t.cursorWrites = make(map[string]*policyValues), make(map[string]*router.Effects)
	}
	if _, known := t.cursors[name]; !known {
		t.cursors[name], t.heads[name], t.declared[name], t.cursorValues[name] = shard, head, t.Sequence, t.policyValues
	}
}

// forget forgets a cursor.
func (t *transactionState) forget(cursor string) {
	delete(t.cursors, cursor)
	delete(t.held, cursor)
	delete(t.heads, cursor)
	delete(t.cursorValues, cursor)
	delete(t.cursorWrites, cursor)
	delete(t.declared, cursor)
}

// headOf gives the RowDescription that declare was given for the cursor of a FETCH, nil if there is none.
func (t *transactionState) headOf(fetch *router.Template) []byte {
	if _, open := t.cursors[fetch.Utility.Name]; !open || fetch.Kind != router.Cursor || fetch.Traits.Write {
		return nil
	}
	return t.heads[fetch.Utility.Name]
}

// takeUnreported returns and clears the error that was not yet reported to the client.
func (t *transactionState) takeUnreported() error {
	err := t.unreported
	t.unreported = nil
	return err
}

// fail notes that the client has been sent an error: an open transaction has failed.
func (t *transactionState) fail() {
	t.unreported = nil // the client gets another error now
	if t.Open {
		t.Failed = true
	}
}

// trustedMax bounds the subtransactions that attempt.trusts makes in a transaction. With more than 64, the snapshots of all sessions of a server get slow.
const trustedMax = 32
