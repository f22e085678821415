package branch

import (
	"shardproxy/proxy/backend"
	"shardproxy/proxy/lane"
	"shardproxy/proxy/transaction"
	"shardproxy/router"
	"shardproxy/topology"
)

// Observer tells the parts above what happens to the branches and to the transaction.
type Observer interface {
	// ClientOf returns the handler for the messages of a new branch.
	ClientOf(*Branch) lane.Client
	// Entering comes before a branch is prepared for a statement. Entered follows, if the branch is in a transaction block.
	Entering(*Branch)
	Entered(*Branch)
	// Dropping comes before a backend that has run code goes back to its pool. Releasing comes before all go back at the end of a round.
	Dropping(*Branch)
	Releasing()
	// Preparing comes before a commit in two phases. An error rolls the transaction back.
	Preparing() error
	// RolledBackTo follows a return to the savepoint with this transaction.Block.Sequence.
	RolledBackTo(savepoint int)
	// Ended follows the end of a transaction.
	Ended()
	// Renumbered follows a change to another map.
	Renumbered(old, now *topology.Snapshot)
	// HasPortal reports whether the client has a named portal on a shard; for topology.NoShard, whether it has any portal.
	HasPortal(topology.ShardID) bool
}

// owner implements lane.Owner.
type owner Branch

func (o *owner) Sending()             { o.set.client.NoteSending(&o.Visitor, o.Conn.Pool(), o.Node != nil) }
func (o *owner) Answered()            { o.set.client.NoteAnswered(&o.Visitor) }
func (o *owner) Lose(err error) error { return o.set.lose((*Branch)(o), err) }

func (o *owner) ReadAsPrepared(st *backend.Statement) (before, after string) {
	return o.set.params.ReadAsThen(st)
}

// Fill writes the time of the transaction into a text: see Clock.
func (o *owner) Fill(sql string) (string, []router.Insertion) {
	t := &o.set.Clock.ofStatement
	if t.filler == nil || !o.InUse || o.Begun && o.givesTime && t.value == "" {
		return sql, nil
	}
	return t.filler.Fill(sql)
}

func (o *owner) TakeRow(want lane.Reply, row []string) {
	if want == lane.ExecuteIdentity {
		o.identity = transaction.IdentityOf(row)
	} else {
		o.report = row
	}
}
