package proxy

import (
	"strings"
	"testing"
	"time"

	"shardproxy/proxy/cluster"
)

// TestLostCommitIsLookedUp breaks the connection before a COMMIT has reached the shard, and behind it, of transactions of all forms.
// The client is told what happened.
func TestLostCommitIsLookedUp(t *testing.T) {
	k := newKit(t)
	k.connect().want("SELECT v FROM t WHERE user_id = "+itoa(k.keyOn(1, 0)), "T C:SELECT 0 Z:I")
	waitFor(t, "the first look at the shard, which has a COMMIT of its own", func() bool { return !k.srv.Nodes()[1].Asked.IsZero() })
	n := 0
	for _, form := range []string{"simple", "extended", "prepared", "read first", "savepoint", "statements", "chain"} {
		for _, act := range []harm{cutBefore, cutAfter} {
			c := k.connect()
			key := k.keyOn(1, n)
			n++
			insert := "INSERT INTO t VALUES (" + itoa(key) + ", 'w')"
			r := k.mid[1].on("COMMIT", act)
			var got string
			switch form {
			case "statements": // its shards differ: one transaction of the proxy's own
				got = c.query(insert + "; SELECT v FROM t WHERE user_id = " + itoa(k.keyOn(2, n)))
			case "extended":
				c.query("BEGIN")
				c.wantPipe("1 2 C:INSERT 0 1 Z:T", join(run(insertT, key, "w"))...)
				got = c.query("COMMIT")
			case "prepared":
				c.query("PREPARE p AS INSERT INTO t VALUES ($1, 'w')")
				c.query("BEGIN")
				c.want("EXECUTE p ("+itoa(key)+")", "C:INSERT 0 1 Z:T")
				got = c.query("COMMIT")
			case "read first":
				c.query("BEGIN")
				c.want("SELECT v FROM t WHERE user_id = "+itoa(key), "T C:SELECT 0 Z:T")
				c.want(insert, "C:INSERT 0 1 Z:T")
				got = c.query("COMMIT")
			case "savepoint":
				c.query("BEGIN")
				c.query("SAVEPOINT a")
				c.want(insert, "C:INSERT 0 1 Z:T")
				c.query("ROLLBACK TO a")
				c.want(insert, "C:INSERT 0 1 Z:T")
				got = c.query("COMMIT")
			case "chain":
				c.query("BEGIN")
				c.want("INSERT INTO t VALUES ("+itoa(k.keyOn(1, n+100))+", 'chained')", "C:INSERT 0 1 Z:T")
				c.want("UPDATE t SET v = 'c' WHERE user_id = "+itoa(k.keyOn(1, n+100)), "C:UPDATE 1 Z:T")
				c.want("SAVEPOINT a", "C:SAVEPOINT Z:T")
				c.want(insert, "C:INSERT 0 1 Z:T")
				got = strings.Replace(c.query("COMMIT AND CHAIN"), "Z:T", "Z:I", 1)
			default:
				c.query("BEGIN")
				c.want(insert, "C:INSERT 0 1 Z:T")
				got = c.query("COMMIT")
			}
			<-r.done
			want, rows := "E:40001 Z:I", 0
			if act == cutAfter {
				want, rows = "C:COMMIT Z:I", 1
			}
			if form == "statements" { // which the proxy itself has made a transaction, and runs again
				want, rows = "C:INSERT 0 1 T C:SELECT 0 Z:I", 1
			}
			if !strings.HasSuffix(got, want) {
				t.Errorf("%s %v: %s, want %s", form, act, got, want)
			}
			if there := k.count(1, "SELECT v FROM t WHERE user_id = "+itoa(key)); there != rows {
				t.Errorf("%s %v: %d rows after %s, want %d", form, act, there, got, rows)
			}
			if form == "chain" {
				c.query("ROLLBACK")
			}
			c.want("SELECT 1", "T D:1 C:SELECT 1 Z:I")
			c.bye()
			k.atRest()
		}
	}
}

// TestLostCommitOfSeveral is the same for the decision of a commit in two phases.
func TestLostCommitOfSeveral(t *testing.T) {
	k := newKit(t)
	k.connect().want("INSERT INTO t VALUES ("+itoa(k.keyOn(0, 9))+", 'z'), ("+itoa(k.keyOn(1, 9))+", 'z')", "C:INSERT 0 2 Z:I") // makes the table of decisions
	for n, act := range []harm{cutBefore, cutAfter} {
		c := k.connect()
		r := k.mid[0].on("COMMIT", act)
		keys := itoa(k.keyOn(0, n)) + ", 'w'), (" + itoa(k.keyOn(1, n))
		c.want("INSERT INTO t VALUES ("+keys+", 'w')", "C:INSERT 0 2 Z:I") // that which was rolled back has run again
		<-r.done
		if rows := k.rowsOf("v = 'w'"); rows != [3]int{n + 1, n + 1, 0} {
			t.Errorf(`rowsOf("v = 'w'") = %v, want %v`, rows, [3]int{n + 1, n + 1, 0})
		}
		if n := k.prepared(); n != 0 {
			t.Errorf("%d stay prepared", n)
		}
	}
}

// TestLostCommitIsNotGuessed: a shard that cannot be asked leaves the outcome unknown.
func TestLostCommitIsNotGuessed(t *testing.T) {
	k := newKit(t, func(c *cluster.Config) { c.Pools.Wait, c.Pools.Failover = time.Second, time.Second })
	c := k.connect()
	c.query("BEGIN")
	c.want("INSERT INTO t VALUES ("+itoa(k.keyOn(1, 0))+", 'w')", "C:INSERT 0 1 Z:T")
	k.mid[1].refuseAll(true)
	k.mid[1].on("COMMIT", cutAfter)
	c.want("COMMIT", "E:08007 Z:I")
	k.mid[1].refuseAll(false)
	k.atRest()
}

// TestLockTakesNoSnapshot: what a REPEATABLE READ transaction locks first, it sees as it is then.
func TestLockTakesNoSnapshot(t *testing.T) {
	k := newKit(t)
	key := itoa(k.keyOn(0, 0))
	c, d := k.connect(), k.connect()
	c.want("BEGIN ISOLATION LEVEL REPEATABLE READ", "C:BEGIN Z:T")
	c.want(on1+"LOCK TABLE r IN SHARE MODE", "C:LOCK TABLE Z:T")
	d.want("INSERT INTO t VALUES ("+key+", 'w')", "C:INSERT 0 1 Z:I")
	c.want("SELECT v FROM t WHERE user_id = "+key, "T D:w C:SELECT 1 Z:T")
	c.query("ROLLBACK")
}
