package session

import (
	"shardproxy/proxy/backend"
	"shardproxy/proxy/cluster"
	"shardproxy/proxy/transaction"
	"shardproxy/router"
	"shardproxy/shard/globalindex"
	"shardproxy/topology"
	"shardproxy/topology/inspect"
)

// Transaction is the transaction block of a session, with all that the session knows of it.
type Transaction struct {
	transaction.Block

	before     *backend.Settings           // the session's settings when the transaction began: a rollback restores them
	Cursors    map[string]topology.ShardID // the shard of each open cursor
	held       map[string]bool             // the cursors that outlive the transaction: WITH HOLD
	heads      map[string][]byte           // the RowDescription for the client of some cursors: see declare
	declared   map[string]int              // sequence when each cursor was made; -1 once its transaction is over
	Isolation  string                      // isolation level as PostgreSQL calls it; "" until a shard is asked
	Everywhere bool                        // it has run a statement on all shards, or tried to
	Planned    bool                        // but that statement has not been sent to any shard yet
	KeysOnly   bool                        // and only to change tables of keys
	Read       topology.ReadMode           // mode of SET LOCAL shardproxy.read
	OnlyReads  bool                        // it is READ ONLY, and its isolation level is one that replicas have
	Reported   bool                        // a statement has reported what it has changed: so may the triggers that it has deferred
	Wanted     []globalindex.EntryChange   // keys to which rows refer, and that no row had yet: see BringLate
	HiddenKeys []string                    // tables of entries that it has written, and whose values its errors must not show
	Trusted    int                         // how many statements have run with Statement.Trusts; TrustedMax: no further one may
	Defers     bool                        // SET CONSTRAINTS … DEFERRED has run
	untold     error                       // an error between two statements that failed the transaction: the next statement reports it

	TableHold *cluster.TableHold // others wait for a table to which it gives another place; nil: there is none

	schema        *topology.Schema   // in force when the first backend joined; nil: none has
	Own           *topology.Snapshot // the map with the schema as this transaction has changed it, or nil
	Changes       *inspect.Changes   // the changes that own was made with
	SchemaChanged bool               // the schema was changed, by the open transaction or by the statement that has just run
}

// Begin opens the transaction. sql is its BEGIN, as it is sent to the backends that join.
func (t *Transaction) Begin(sql string, settings *backend.Settings) {
	t.Block.Begin(sql)
	t.before, t.Isolation, t.Everywhere, t.Planned, t.untold, t.Read, t.OnlyReads = settings, "", false, false, nil, topology.ReadMode{}, false
	if t.Changes != nil { // those of an earlier transaction of the round are in no schema yet
		t.Changes = inspect.Everything
	}
}

func (t *Transaction) end() {
	t.End()
	t.before, t.Everywhere, t.Planned, t.untold, t.Read = nil, false, false, nil, topology.ReadMode{}
	t.HiddenKeys = nil
	t.OnlyReads, t.Wanted, t.Defers, t.Reported, t.Trusted, t.schema = false, nil, false, false, 0, nil
	for name := range t.Cursors {
		if !t.held[name] {
			t.Forget(name)
		}
	}
}

// declare notes the shard of a new cursor, unless the cursor is known. head is the RowDescription of its query for the
// client. It is nil if the shard's own is right; a cursor over collected rows does not know from which tables its
// columns are.
func (t *Transaction) declare(name string, shard topology.ShardID, head []byte) {
	if t.Cursors == nil {
		t.Cursors, t.heads, t.declared = make(map[string]topology.ShardID), make(map[string][]byte), make(map[string]int)
	}
	if _, known := t.Cursors[name]; !known {
		t.Cursors[name], t.heads[name], t.declared[name] = shard, head, t.Sequence
	}
}

// Forget forgets a cursor.
func (t *Transaction) Forget(cursor string) {
	delete(t.Cursors, cursor)
	delete(t.held, cursor)
	delete(t.heads, cursor)
	delete(t.declared, cursor)
}

// HeadOf gives the RowDescription that declare was given for the cursor of a FETCH, nil if there is none.
func (t *Transaction) HeadOf(fetch *router.Template) []byte {
	if _, open := t.Cursors[fetch.Utility.Name]; !open || fetch.Kind != router.Cursor || fetch.Traits.Write {
		return nil
	}
	return t.heads[fetch.Utility.Name]
}

// takeUntold gives the error that the client has not been told yet, once.
func (t *Transaction) takeUntold() error {
	err := t.untold
	t.untold = nil
	return err
}

// Fail notes that the client has been sent an error: an open transaction has failed.
func (t *Transaction) Fail() {
	t.untold = nil // the client gets another error now
	if t.Open {
		t.Failed = true
	}
}

// TrustedMax bounds the subtransactions that Statement.Trusts makes in a transaction. With more than 64, the snapshots of all sessions of a server get slow.
const TrustedMax = 32
