package proxy

import (
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"
)

// TestBehindReadOnly: what a READ ONLY transaction has read on a replica leaves nothing for what comes behind it.
func TestBehindReadOnly(t *testing.T) {
	r := newReplicated(t, 0)
	key, other := itoa(r.keyOn(0, 0)), itoa(r.keyOn(1, 0))
	one := "SELECT v FROM t WHERE user_id = " + key
	c := r.connect()
	c.want("INSERT INTO t VALUES ("+key+", 'a'), ("+other+", 'b')", "C:INSERT 0 2 Z:I")
	r.settled(c, one)
	extended := func(sql ...string) (list []pgproto3.FrontendMessage) {
		for _, one := range sql {
			list = append(list, &pgproto3.Parse{Query: one}, &pgproto3.Bind{}, &pgproto3.Execute{})
		}
		return append(list, &pgproto3.Sync{})
	}
	update := "UPDATE t SET v = v WHERE user_id = " + key
	for range 2 {
		c.query("BEGIN READ ONLY")
		c.query(one)
		c.query("COMMIT")
		if got := c.roundTrip(extended(one, update)...); !strings.Contains(got, "D:a C:SELECT 1") || !strings.HasSuffix(got, "C:UPDATE 1 Z:I") {
			t.Errorf("a read and a write in one pipeline: %s, want an answer that contains D:a C:SELECT 1 and ends in C:UPDATE 1 Z:I", got)
		}
		r.settled(c, one)
		if got := c.roundTrip(extended("BEGIN READ ONLY", one, "COMMIT", "BEGIN", update, "COMMIT")...); !strings.Contains(got, "D:a C:SELECT 1") ||
			strings.Contains(got, "E:") || !strings.Contains(got, "C:UPDATE 1") {
			t.Errorf("two transactions in one pipeline: %s, want an answer that contains D:a C:SELECT 1 and has no error and contains C:UPDATE 1", got)
		}
		r.settled(c, one)
	}
	r.atRest()
}

// TestReplicaErrorKeepsLocks: an error of a replica does not cost the session what it keeps on a primary.
func TestReplicaErrorKeepsLocks(t *testing.T) {
	r := newReplicated(t, 0)
	c := r.connect()
	home := c.home()
	key := itoa(r.keyOn(1-home%2, 0))
	c.want("INSERT INTO t VALUES ("+key+", 'a')", "C:INSERT 0 1 Z:I")
	r.settled(c, "SELECT v FROM t WHERE user_id = "+key)
	c.query("SELECT pg_advisory_lock(7)")
	c.query("BEGIN READ ONLY")
	if got := c.query("SELECT 1 / (user_id - " + key + ") FROM t WHERE user_id = " + key); !strings.Contains(got, "E:22012") {
		t.Errorf("the client's own fault: %s, want an answer that contains E:22012", got)
	}
	c.query("ROLLBACK")
	if got := c.value("SELECT pg_advisory_unlock(7)"); got != "t" {
		t.Errorf("the lock has gone: %s, want t", got)
	}
	c.bye()
	r.atRest()
}

// TestAnswersOfEarlierRounds: who has sent two rounds at once gets the answer of the first while the second waits.
func TestAnswersOfEarlierRounds(t *testing.T) {
	k := newKit(t)
	key := itoa(k.keyOn(0, 0))
	holder, c := k.connect(), k.connect()
	holder.want("INSERT INTO t VALUES ("+key+", 'a')", "C:INSERT 0 1 Z:I")
	holder.query("BEGIN")
	holder.query("UPDATE t SET v = 'b' WHERE user_id = " + key)
	c.send(&pgproto3.Query{String: "SELECT v FROM t WHERE user_id = " + key}, &pgproto3.Query{String: "UPDATE t SET v = 'c' WHERE user_id = " + key})
	if got := c.answer("Z:I"); !strings.Contains(got, "D:a") {
		t.Errorf("the first round: %s, want an answer that contains D:a", got)
	}
	holder.query("COMMIT")
	if got := c.answer("Z:I"); got != "C:UPDATE 1 Z:I" {
		t.Errorf("the second round: %s, want C:UPDATE 1 Z:I", got)
	}
}
