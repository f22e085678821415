package transaction

import (
	"hash/fnv"
	"math/bits"
	"strconv"
	"strings"

	"shardproxy/proxy/backend"
)

// On one PostgreSQL a transaction is visible before its locks are free, and before its notifications arrive. The parts of a transaction over several
// shards commit one after the other, and each frees its locks when it commits. Two kinds of advisory locks restore the order:
//
//	a prepared part   holds a lock for each other shard of its transaction   ◄── a client with locks on such a shard waits: AwaitParts
//	the decider       holds a lock until all parts have committed            ◄── a listener waits with the notifications: AwaitSenderSQL
//
// See docs/decisions/0053-a-lock-holder-waits-for-prepared-parts.md.

// Groups is a set of groups of shards. A shard belongs to one of 32 groups, by the hash of its name. So a part holds at most 32 locks, also if its transaction
// wrote on a thousand shards. Two shards in one group cause a needless wait, never a missing one.
type Groups uint32

// GroupOf returns the set with the group of one shard.
func GroupOf(shard string) Groups {
	h := fnv.New32a()
	_, _ = h.Write([]byte(shard)) // never fails
	return 1 << (h.Sum32() % 32)
}

// First returns the number of the first group.
func (g Groups) First() int { return bits.TrailingZeros32(uint32(g)) }

// Array returns the numbers of the groups as the text of a PostgreSQL array.
func (g Groups) Array() string { return "{" + strings.Join(g.numbers(), ",") + "}" }

func (g Groups) numbers() []string {
	numbers := make([]string, 0, bits.OnesCount32(uint32(g)))
	for ; g != 0; g &= g - 1 {
		numbers = append(numbers, strconv.Itoa(g.First()))
	}
	return numbers
}

// Members are the shards on which a transaction may have locks.
type Members struct {
	all, shared Groups // shared: the groups with more than one member
}

// Add adds a shard that is no member yet.
func (m *Members) Add(shard string) {
	g := GroupOf(shard)
	m.all, m.shared = m.all|g, m.shared|m.all&g
}

// Beside returns the groups of all members but one.
func (m *Members) Beside(shard string) Groups { return m.all&^GroupOf(shard) | m.shared }

// AwaitParts waits until the parts have ended that are prepared on the shard now, and whose transaction also wrote on a shard of the groups in $1 (see
// Groups.Array). It returns no row, keeps no lock, and holds up no later part: the key of each lock has the name of one part in it.
// The sub-query hides how long the array is: else PostgreSQL would plan the statement anew each time.
var AwaitParts = &backend.Statement{
	Name: backend.StatementPrefix + "await_parts",
	SQL: "SELECT FROM pg_catalog.pg_prepared_xact() p, pg_catalog.unnest((SELECT $1::pg_catalog.int4[])) g WHERE " +
		passLockSQL("pg_catalog.hashtextextended(p.gid, g)"),
}

// AwaitPartsCondition is AwaitParts as a condition, which is always true.
func AwaitPartsCondition(groups Groups) string {
	return "NOT EXISTS (" + strings.Replace(AwaitParts.SQL, "$1", "'"+groups.Array()+"'", 1) + ")"
}

// HoldPartCondition takes the locks for which AwaitParts waits, for the part of the transaction gid on a shard. It is always true. PREPARE TRANSACTION hands
// the locks to the prepared part.
func HoldPartCondition(gid, shard string, others Groups) string {
	name := backend.Literal(GIDOn(gid, shard))
	var locks []string
	for _, n := range others.numbers() {
		locks = append(locks, "pg_catalog.pg_advisory_xact_lock(pg_catalog.hashtextextended("+name+", "+n+"))")
	}
	return "pg_catalog.concat(" + strings.Join(locks, ", ") + ") IS NOT NULL"
}

// senderKey is the key of the lock of a backend that sends notifications. A notification has the process id of that backend.
func senderKey(pid string) string {
	return "pg_catalog.hashtextextended('shardproxy notify', " + pid + ")"
}

var (
	holdSenderSQL = "SELECT WHERE pg_catalog.pg_advisory_lock(" + senderKey("pg_catalog.pg_backend_pid()") + ") IS NULL; "
	freeSenderSQL = "SELECT WHERE pg_catalog.pg_advisory_unlock(" + senderKey("pg_catalog.pg_backend_pid()") + ") IS NULL"
)

// AwaitSenderSQL is a simple Query for a backend that listens. It waits until the transactions that the backends pids have decided are committed on all
// shards. If a sender's proxy hangs, the query fails after the time after which Recovery takes over.
func AwaitSenderSQL(pids []uint32) string {
	list := make([]string, len(pids))
	for i, pid := range pids {
		list[i] = strconv.FormatUint(uint64(pid), 10)
	}
	return "SET LOCAL lock_timeout = " + strconv.FormatInt(recoverAfter.Milliseconds(), 10) +
		"; SELECT FROM pg_catalog.unnest('{" + strings.Join(list, ",") + "}'::pg_catalog.int8[]) p WHERE " + passLockSQL(senderKey("p"))
}

// passLockSQL is a condition that waits until nobody holds an advisory lock exclusively. It is never true.
func passLockSQL(key string) string {
	return "pg_catalog.concat(pg_catalog.pg_advisory_lock_shared(" + key + "), pg_catalog.pg_advisory_unlock_shared(" + key + ")) IS NULL"
}
