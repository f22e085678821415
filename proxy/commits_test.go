package proxy

import (
	"fmt"
	"testing"
)

// TestCommittedPartNeverRunsAgain: a routine commits, and then fails in a way after which other statements run again. The plan does not foresee that.
func TestCommittedPartNeverRunsAgain(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	c.does("CREATE TABLE fees (user_id bigint PRIMARY KEY, charged int, code int UNIQUE); INSERT INTO fees VALUES (1, 0, 0)")
	const charge, recode = "UPDATE fees SET charged = charged + 1 WHERE user_id = 1", "UPDATE fees SET code = code + 1 WHERE user_id = 1"
	const hinted = "/* shardproxy: key=1 */ DO $$ BEGIN " + charge + "; COMMIT; %s; END $$"

	c.want(fmt.Sprintf(hinted, recode), "E:0A000 Z:I")
	c.want("SELECT charged FROM fees", "T D:0 C:SELECT 1 Z:I")

	built := fmt.Sprintf(hinted, "EXECUTE '' || '"+recode+"'")
	c.want(built, "E:55000 Z:I")
	c.wantPipe("1 2 E:55000 Z:I", join(run(built))...)
	c.want("SELECT charged, code FROM fees", "T D:2,0 C:SELECT 1 Z:I")

	c.does("SET shardproxy.key = 1")
	c.want("DO $$ BEGIN "+charge+"; COMMIT; "+recode+"; END $$", "C:DO Z:I")
	c.does("RESET shardproxy.key")
	c.want("SELECT charged FROM fees WHERE code = 1", "T D:3 C:SELECT 1 Z:I")
}

// TestCommitOfRoutineInPipeline: the COMMIT also covers what the pipeline has done on another shard.
func TestCommitOfRoutineInPipeline(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	block := fmt.Sprintf("DO $$ BEGIN INSERT INTO t VALUES (%d, 'x'); COMMIT; RAISE 'stop'; END $$", k.keyOn(1, 0))
	c.wantPipe("1 2 C:INSERT 0 1 1 2 E:P0001 Z:I", join(run(insertT, k.keyOn(0, 0), "x"), run(block))...)
	c.want("SELECT count(*) FROM t", "T D:2 C:SELECT 1 Z:I")
}

// TestRoutineIgnoresOrderOfCopies: a loop numbers the rows of a reference table, which one shard stores in another order.
func TestRoutineIgnoresOrderOfCopies(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	c.does("INSERT INTO r VALUES (1), (2)")
	k.ask(1, "SET session_replication_role = replica; UPDATE r SET v = v WHERE id = 1; SELECT 1")
	c.does("DO $$ DECLARE i int; n int := 0; BEGIN FOR i IN SELECT id FROM r LOOP n := n + 1; UPDATE r SET v = n WHERE id = i; END LOOP; END $$")
	const numbers = "SELECT string_agg(v, ',' ORDER BY id) FROM r"
	if got, want := k.ask(1, numbers)[0], k.ask(0, numbers)[0]; got != want {
		t.Errorf("the second shard has the numbers %s, want %s as the first", got, want)
	}
}

// TestRepeatedReadKeepsEarlierWrite: a commit over several shards spoils the next cut, so the read of the pipeline runs again.
func TestRepeatedReadKeepsEarlierWrite(t *testing.T) {
	c := newKit(t).connect()
	c.does("INSERT INTO t SELECT generate_series(1, 8)")
	read := run("SELECT user_id FROM t ORDER BY user_id LIMIT 1")
	for range 10 { // the proxy comes to trust the counts of crossings
		c.wantPipe("1 2 D:1 C:SELECT 1 Z:I", join(read)...)
	}
	c.does("UPDATE t SET v = 'old'")
	c.wantPipe("1 2 C:UPDATE 1 1 2 D:1 C:SELECT 1 Z:I", join(run("UPDATE t SET v = 'new' WHERE user_id = 2"), read)...)
	c.want("SELECT v FROM t WHERE user_id = 2", "T D:new C:SELECT 1 Z:I")
}

// TestLostReaderRepeatsNoWrite: Sync commits the write of a pipeline on one shard, while a shard is lost that has only read.
func TestLostReaderRepeatsNoWrite(t *testing.T) {
	k := newKit(t)
	c, key := k.connect(), k.keyOn(0, 0)
	c.does(fmt.Sprintf("INSERT INTO t VALUES (%d, ''); SET shardproxy.snapshot = shard", key))
	lost := k.mid[1].on("S\x00\x00\x00\x04", cutBefore)
	c.roundTrip(join(run("UPDATE t SET v = v || 'x' WHERE user_id = $1", key), run("SELECT v FROM t"))...)
	if !k.mid[1].disarm(lost) {
		t.Error("the second shard got no Sync, want one")
	}
	c.want("SELECT v FROM t", "T D:x C:SELECT 1 Z:I")
}
