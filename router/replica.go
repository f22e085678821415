package router

import "shardproxy/topology"

// A replica answers a statement just as the primary does if it gives rows of tables, changes nothing, and asks for nothing that is of one
// server: its role, its sessions, its numbers of transactions. That is proven here. How old the rows may be is the session's choice.

// noTable is for SELECT 1 and its like, by which drivers find out whether a server can be used, and so what kind it is.
const noTable = "it reads no table"

// heldCursor is for DECLARE … WITH HOLD, if its query could run on a replica.
const heldCursor = "a cursor WITH HOLD stays open"

// AnyPrimary reports whether the statement only reads tables, and asks for nothing that is of one server.
func (t *Traits) AnyPrimary() bool { return t.Replica || t.Primary == heldCursor }

// ReplicaGoesOn reports whether a transaction that reads from a replica may run the statement there.
func (t *Traits) ReplicaGoesOn() bool { return t.Replica || t.Primary == noTable }

// Blind reports whether the statement is certain to show no rows of tables.
func (t *Template) Blind() bool {
	switch t.Kind {
	case Tx, Set, Show, Prepare, Deallocate, Discard, Listen, Notify:
		return true
	}
	return t.Traits.Primary == noTable
}

// judgeReplica decides whether a replica may answer the statement, and fills Traits.Replica or Traits.Primary.
func (a *findings) judgeReplica() {
	t := a.t
	read := false
	for _, table := range t.Tables {
		read = read || table.Kind.ByKey() || table.Kind.Replicated()
		switch {
		case table.Kind == topology.Other:
			a.primary("relation " + quoteName(table.Name) + " is a sequence or foreign table")
		case table.Unlogged:
			a.primary("table " + quoteName(table.Name) + " is unlogged")
		}
	}
	switch {
	case a.top == nil:
		t.Traits.Primary = "it is no query"
	case t.Traits.Write:
		t.Traits.Primary = "it may write or lock rows"
	case a.primaryOnly != "":
		t.Traits.Primary = a.primaryOnly
	case !read:
		t.Traits.Primary = noTable
	case t.Kind != Any && t.Kind != Keyed && t.Kind != Scatter:
		t.Traits.Primary = "it is not planned as a read"
	default:
		t.Traits.Replica = true
	}
}

// ofServer notes a function that may fail on a replica, or give something else there.
func (a *findings) ofServer(name string, fn topology.Function) {
	same := fn.Builtin && (sameOnReplica[name] || settled[name] && name != "current_setting")
	if fn.Volatility != topology.Immutable && !same && !harmlessExtension[name] {
		a.primary("function " + name + " may tell of the server that it runs on")
	}
}

// sameOnReplica are built-ins that are neither immutable nor settled, and mean the same on each server.
var sameOnReplica = wordSet(`now statement_timestamp transaction_timestamp clock_timestamp timeofday random random_normal gen_random_uuid uuidv4 uuidv7
	pg_sleep pg_sleep_for pg_sleep_until pg_typeof pg_column_size`)
