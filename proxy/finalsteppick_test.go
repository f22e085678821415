package proxy

import (
	"fmt"
	"testing"
)

// TestRowLocksOfTheResult takes jobs in the order of v, several workers at a time: who has locked a row has locked no other.
func TestRowLocksOfTheResult(t *testing.T) {
	k := newKit(t)
	for n := range 9 { // v is 1 … 9, on one shard after the other
		k.ask(n%kitShards, fmt.Sprintf("INSERT INTO t VALUES (%d, '%d'); SELECT 1", k.keyOn(n%kitShards, n/kitShards), n+1))
	}
	const take = "SELECT v FROM t ORDER BY v LIMIT %d FOR UPDATE SKIP LOCKED"
	a, b, c, d := k.connect(), k.connect(), k.connect(), k.connect()
	for _, worker := range []*client{a, b, c, d} {
		worker.want("BEGIN", "C:BEGIN Z:T")
	}
	a.want(fmt.Sprintf(take, 1), "T D:1 C:SELECT 1 Z:T")
	b.want(fmt.Sprintf(take, 1), "T D:2 C:SELECT 1 Z:T")
	c.want(fmt.Sprintf(take, 4), "T D:3 D:4 D:5 D:6 C:SELECT 4 Z:T")
	d.wantPipe("1 2 D:7 D:8 C:SELECT 2 Z:T", join(run("SELECT v FROM t ORDER BY v LIMIT $1 FOR UPDATE SKIP LOCKED", "2"))...)
	a.want(fmt.Sprintf(take, 9), "T D:1 D:9 C:SELECT 2 Z:T")
	c.want("ROLLBACK", "C:ROLLBACK Z:I")
	b.want(fmt.Sprintf(take, 2), "T D:2 D:3 C:SELECT 2 Z:T")
	b.want("UPDATE t SET v = 'done' WHERE v = '3'", "C:UPDATE 1 Z:T")
	b.want("SELECT nothing FROM t ORDER BY v LIMIT 1 FOR UPDATE SKIP LOCKED", "E:42703 Z:E")
	for _, worker := range []*client{a, b, d} {
		worker.want("ROLLBACK", "C:ROLLBACK Z:I")
	}
	k.atRest()
}
