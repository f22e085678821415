package fence

import (
	_ "embed" // for CrossingsSQL
	"strconv"
)

// CrossingsSQL gives a shard with a fence what cuts need. The texts below call its functions.
//
//go:embed crossings.sql
var CrossingsSQL string

const (
	// PassCommitGate is an expression that waits briefly at the commit gate: an advisory lock by which readers hold back new crossings while they take a cut.
	// crossings.sql calls it the door.
	PassCommitGate = "shardproxy.pass_door()"

	// ReadCrossings asks how many crossings the shard has counted.
	ReadCrossings = "SELECT last_value FROM shardproxy.crossings"
	// ReadCrossingsAndOpen is ReadCrossings, and also opens the commit gate with the key $1.
	ReadCrossingsAndOpen = "SELECT last_value, pg_catalog.pg_advisory_unlock_shared(1936750713, $1::pg_catalog.int4) FROM shardproxy.crossings"
	// AwaitCrossings waits until no crossing is committing. It returns the count of crossings (NULL after a timeout), the key of the closed commit gate, and
	// whether it had to wait. $1: close the gate; $2: the key of the gate that the caller has closed already, or 0.
	AwaitCrossings = "SELECT count, door, waited FROM shardproxy.await_calm($1::pg_catalog.bool, $2::pg_catalog.int4)"
	// ReadEndedCrossings gives the count of crossings, and no row if one of them has not ended.
	ReadEndedCrossings = "SELECT n FROM (SELECT last_value OPERATOR(pg_catalog.+) 0 FROM shardproxy.crossings OFFSET 0) AS read_first(n)" +
		" WHERE CASE WHEN pg_catalog.pg_try_advisory_lock(1936750713, 0) THEN pg_catalog.pg_advisory_unlock(1936750713, 0) END"

	// MissesCrossing asks whether the transaction's snapshot may lack a crossing with a shard of the groups $1.
	MissesCrossing = "SELECT shardproxy.misses_crossing($1::pg_catalog.int4[])"

	// TakeTicket and ReadTicket put a serializable transaction in one order with all others over several shards.
	TakeTicket = "SELECT shardproxy.use_ticket(true)"
	ReadTicket = "SELECT shardproxy.use_ticket(false)"
)

// ManyGroups stands for the other shards of a crossing, if they are of several groups.
const ManyGroups = 32

// CountCrossing returns a condition, which is always true, that counts the transaction as a crossing with the shards of a group.
func CountCrossing(group int) string { return "shardproxy.count_crossing(" + strconv.Itoa(group) + ")" }
