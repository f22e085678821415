package branch

import (
	"maps"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/cluster"
	"shardproxy/proxy/transaction"
	"shardproxy/topology"
	"shardproxy/topology/inspect"
)

// Transaction is the transaction block of a session, with all that the session knows of it.
type Transaction struct {
	*parts
	*transaction.Block

	Cursors    map[string]Cursor // the open ones
	Isolation  string            // isolation level as PostgreSQL calls it; "" until a shard is asked
	Everywhere bool              // it has run a statement on all shards, or tried to
	Planned    bool              // but that statement has not been sent to any shard yet
	KeysOnly   bool              // and only to change tables of keys

	Defers     bool  // SET CONSTRAINTS … DEFERRED has run
	Unreported error // an error between two statements that failed the transaction: the next statement reports it

	gid, decider string // the name of its commit in two phases, and the shard that is expected to decide: see Transaction.gidFor

	Early Early

	defines     bool   // it has run DDL on several shards, if only for objects that plans do not depend on
	definitions string // see Schema.beginSteps

	Snapshots    Snapshots
	PolicyValues *PolicyValues // of the current statement, or nil

	TableHold *cluster.TableHold // other sessions wait for a table whose placement it changes; nil: there is none

	Schema        *topology.Schema   // in force when the first backend joined; nil: none has
	Own           *topology.Snapshot // the map with the schema as this transaction has changed it, or nil
	Changes       *inspect.Changes   // the changes that Own was made with
	SchemaChanged bool               // the schema was changed, by the open transaction or by the statement that has just run
	RolesChanged  bool               // likewise for roles. That takes a new version of the schema, as prepared statements do not check USAGE on schemas again
}

// begin opens the transaction. sql is its BEGIN, as it is sent to the backends that join.
func (tx *Transaction) begin(sql string, settings *backend.Settings) {
	tx.Block.Begin(sql)
	tx.Before, tx.Isolation, tx.Everywhere, tx.Planned, tx.Unreported, tx.Snapshots = settings, "", false, false, nil, Snapshots{}
	if tx.Changes != nil { // those of an earlier transaction of the round are in no schema yet
		tx.Changes = inspect.Everything
	}
}

func (tx *Transaction) end() {
	tx.End()
	tx.defines, tx.Defers, tx.Everywhere, tx.Planned, tx.Unreported = false, false, false, false, nil
	tx.gid, tx.Snapshots, tx.PolicyValues, tx.Schema = "", Snapshots{}, nil, nil
	maps.DeleteFunc(tx.Cursors, func(_ string, c Cursor) bool { return !c.Held })
}

// TakeUnreported returns and clears the error that was not yet reported to the client.
func (tx *Transaction) TakeUnreported() error {
	err := tx.Unreported
	tx.Unreported = nil
	return err
}

// Fail notes that the client has been sent an error: an open transaction has failed.
func (tx *Transaction) Fail() {
	tx.Unreported = nil // the client gets another error now
	if tx.Open {
		tx.Failed = true
	}
}
