package proxy

import (
	"strings"
	"testing"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/cluster"
)

// oneBackend gives each shard a single backend, so that all sessions meet on it.
func oneBackend(c *cluster.Config) {
	c.Pools = backend.Limits{Max: 1, Total: 100, Wait: 1e9, CheckAfter: 1e12, Statements: 100}
}

// shows gives an expression's value on each shard, as the client sees it there.
func (k *kit) shows(c *client, expression string) string {
	var list []string
	for i := range kitShards {
		list = append(list, c.value("/* shardproxy: shard=s"+itoa(int64(i+1))+" */ SELECT "+expression))
	}
	return strings.Join(list, " ")
}

const mem = "current_setting('work_mem')"

func (k *kit) wantMem(c *client, want string) {
	k.t.Helper()
	if got := k.shows(c, mem); got != want+" "+want+" "+want {
		k.t.Errorf("work_mem is %s, not %s", got, want)
	}
}

func TestSettingsFollowTheSession(t *testing.T) {
	k := newKit(t, oneBackend)
	a, b := k.connect(), k.connect("options", "-c work_mem=9MB")
	k.wantMem(a, "4MB")
	k.wantMem(b, "9MB")
	a.want("SET work_mem = '5MB'", "C:SET Z:I")
	k.wantMem(a, "5MB")
	k.wantMem(b, "9MB")
	b.want("SET work_mem = '6MB'", "C:SET Z:I")
	k.wantMem(b, "6MB")
	b.want("RESET work_mem", "C:RESET Z:I")
	k.wantMem(b, "9MB")
	b.want("SET work_mem = '6MB'", "C:SET Z:I")
	b.want("DISCARD ALL", "C:DISCARD ALL Z:I")
	k.wantMem(b, "9MB")
	k.wantMem(a, "5MB")
	a.want("SELECT set_config('work_mem', '7MB', false)", "T D:7MB C:SELECT 1 Z:I")
	k.wantMem(a, "7MB")
	k.wantMem(b, "9MB")
	a.want("RESET ALL", "C:RESET Z:I")
	k.wantMem(a, "4MB")
	a.want("SET ROLE lent", "C:SET Z:I")
	if got := k.shows(a, "current_user"); got != "lent lent lent" {
		t.Errorf("current_user %s, want lent lent lent", got)
	}
	if got := k.shows(b, "current_user"); got != k.super+" "+k.super+" "+k.super {
		t.Errorf("current_user %s, want %v", got, k.super+" "+k.super+" "+k.super)
	}
	k.atRest()
}

func TestSettingsInTransactions(t *testing.T) {
	k := newKit(t, oneBackend)
	a, b := k.connect(), k.connect()
	begin := func() { a.want("BEGIN", "C:BEGIN Z:T") }
	begin()
	a.want("SET work_mem = '5MB'", "C:SET Z:T")
	k.wantMem(a, "5MB")
	a.want("ROLLBACK", "C:ROLLBACK Z:I")
	k.wantMem(a, "4MB")
	k.wantMem(b, "4MB")
	begin()
	a.want("SET LOCAL work_mem = '5MB'", "C:SET Z:T")
	k.wantMem(a, "5MB")
	a.want("COMMIT", "C:COMMIT Z:I")
	k.wantMem(a, "4MB")
	begin()
	a.want("SET work_mem = '5MB'", "C:SET Z:T")
	a.want("SAVEPOINT s", "C:SAVEPOINT Z:T")
	a.want("SET work_mem = '6MB'", "C:SET Z:T")
	a.want("ROLLBACK TO s", "C:ROLLBACK Z:T")
	k.wantMem(a, "5MB")
	a.want("COMMIT", "C:COMMIT Z:I")
	k.wantMem(a, "5MB")
	k.wantMem(b, "4MB")
}

// TestLateLaneAndRollbackTo: a backend that has joined behind a savepoint has the right settings after ROLLBACK TO.
func TestLateLaneAndRollbackTo(t *testing.T) {
	k := newKit(t, oneBackend)
	a, b := k.connect(), k.connect()
	a.want("BEGIN", "C:BEGIN Z:T")
	a.want("/* shardproxy: shard=s1 */ SELECT 1", "T D:1 C:SELECT 1 Z:T")
	a.want("SAVEPOINT s", "C:SAVEPOINT Z:T")
	a.want("SET work_mem = '6MB'", "C:SET Z:T")
	a.want("/* shardproxy: shard=s2 */ SELECT 1", "T D:1 C:SELECT 1 Z:T")
	a.want("ROLLBACK TO s", "C:ROLLBACK Z:T")
	k.wantMem(a, "4MB")
	a.want("COMMIT", "C:COMMIT Z:I")
	k.wantMem(b, "4MB")
}

// TestResetBeforeSavepoint: ROLLBACK TO does not undo a RESET that came before the savepoint.
func TestResetBeforeSavepoint(t *testing.T) {
	k := newKit(t, oneBackend)
	a, b := k.connect(), k.connect()
	a.want("SET work_mem = '6MB'", "C:SET Z:I")
	a.want("BEGIN", "C:BEGIN Z:T")
	k.wantMem(a, "6MB")
	a.want("RESET ALL", "C:RESET Z:T")
	a.want("SAVEPOINT s", "C:SAVEPOINT Z:T")
	k.wantMem(a, "4MB")
	a.want("ROLLBACK TO s", "C:ROLLBACK Z:T")
	k.wantMem(a, "4MB")
	a.want("COMMIT", "C:COMMIT Z:I")
	k.wantMem(a, "4MB")
	k.wantMem(b, "4MB")
}

// TestSetConfigReachesAllShardsOfTransaction: set_config holds on every shard of the transaction, not only where it has run.
func TestSetConfigReachesAllShardsOfTransaction(t *testing.T) {
	for _, local := range []string{"false", "true"} {
		k := newKit(t, oneBackend)
		a, b := k.connect(), k.connect()
		a.want("BEGIN", "C:BEGIN Z:T")
		k.wantMem(a, "4MB")
		a.want("SELECT set_config('work_mem', '7MB', "+local+")", "T D:7MB C:SELECT 1 Z:T")
		k.wantMem(a, "7MB")
		a.want("COMMIT", "C:COMMIT Z:I")
		k.wantMem(b, "4MB")
		if local == "false" {
			k.wantMem(a, "7MB")
		}
		k.stop()
	}
}

// TestLocalSearchPath: the router resolves names by SET LOCAL search_path.
func TestLocalSearchPath(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	c.want("CREATE SCHEMA other", "C:CREATE SCHEMA Z:I")
	if got := c.query("CREATE TABLE other.r (user_id bigint PRIMARY KEY, v text)"); got != "C:CREATE TABLE Z:I" {
		t.Fatalf(`query("CREATE TABLE other.r (user_id bigint PRIMARY KEY, v text)") = %s, want C:CREATE TABLE Z:I`, got)
	}
	for i := range 3 {
		c.want("INSERT INTO other.r VALUES ("+itoa(k.keyOn(i, 0))+", 'x')", "C:INSERT 0 1 Z:I")
	}
	for _, set := range []string{"SET LOCAL search_path = other", "SELECT set_config('search_path', 'other', true)", "SET search_path = other"} {
		c.want("BEGIN", "C:BEGIN Z:T")
		c.query(set)
		got := c.query("SELECT v FROM r") // all rows, or a refusal
		if got != "T D:x D:x D:x C:SELECT 3 Z:T" && !strings.HasPrefix(got, "E:0A000") {
			t.Errorf("%s: the read gave %s, want x three times or E:0A000", set, got)
		}
		c.want("ROLLBACK", "C:ROLLBACK Z:I")
	}
}

// TestSettingsThatAShardRefuses: a setting that cannot be given to another backend, such as seed, does not break later statements.
func TestSettingsThatAShardRefuses(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	c.want("SET seed = 0.5", "C:SET Z:I") // reads back as "unavailable", which no shard takes
	for i := range 3 {
		c.want("INSERT INTO t VALUES ("+itoa(k.keyOn(i, 0))+", 'x')", "C:INSERT 0 1 Z:I")
	}
	if got := k.rowsOf("true"); got != [3]int{1, 1, 1} {
		t.Errorf(`rowsOf("true") = %v, want %v`, got, [3]int{1, 1, 1})
	}
}

// TestStatementNeedsItsRole: a statement does not run if its backend has refused the session's settings or BEGIN.
func TestStatementNeedsItsRole(t *testing.T) {
	k := newKit(t)
	k.pg.Exec(t, "postgres", "CREATE ROLE brief")
	gone := false
	drop := func() {
		if !gone {
			gone = true
			k.pg.Exec(t, "postgres", "DROP ROLE brief")
		}
	}
	t.Cleanup(drop)
	c := k.connect()
	c.want("SET ROLE brief", "C:SET Z:I")
	drop() // stands for a role that a shard does not have
	for i := range 3 {
		got := c.query("INSERT INTO t VALUES (" + itoa(k.keyOn(i, 0)) + ", 'as superuser')")
		t.Logf("shard %d: %s", i, got)
	}
	got := k.rowsOf("true")
	got[c.home()] = 0 // here the role was set before it was dropped
	if got != [3]int{} {
		t.Errorf("statements ran without the session's role: rows %v", got)
	}
}

// TestSetSessionAuthorizationResetsRole: SET SESSION AUTHORIZATION sets the role back to none on all shards.
func TestSetSessionAuthorizationResetsRole(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	c.want("SET ROLE lent", "C:SET Z:I")
	c.want("SET SESSION AUTHORIZATION plain", "C:SET Z:I")
	if got := k.shows(c, "current_user"); got != "plain plain plain" {
		t.Errorf("current_user is %s, want plain plain plain", got)
	}
}

// TestPreparedTextDependsOnSettings: clients with the same text each get its literals read by their own DateStyle, TimeZone and standard_conforming_strings.
func TestPreparedTextDependsOnSettings(t *testing.T) {
	k := newKit(t, oneBackend)
	utc, tokyo := k.connect("timezone", "UTC"), k.connect("timezone", "Asia/Tokyo")
	us, eu := k.connect("datestyle", "ISO, MDY"), k.connect("datestyle", "ISO, DMY")
	for _, c := range []struct {
		c         *client
		sql, want string
	}{
		{utc, "/* shardproxy: shard=s1 */ SELECT extract(epoch FROM '1970-01-01 09:00'::timestamptz)::int", "D:32400"},
		{tokyo, "/* shardproxy: shard=s1 */ SELECT extract(epoch FROM '1970-01-01 09:00'::timestamptz)::int", "D:0"},
		{us, "/* shardproxy: shard=s1 */ SELECT '02/01/2000'::date", "D:2000-02-01"},
		{eu, "/* shardproxy: shard=s1 */ SELECT '02/01/2000'::date", "D:2000-01-02"},
	} {
		c.c.wantPipe("1 2 "+c.want+" C:SELECT 1 Z:I", parse("p", c.sql), bind("", "p"), executeM("", 0), syncM)
	}
}

// TestFollowInPipelineDoesNotCommit: reading a setting back in the middle of a pipeline does not commit what came before.
func TestFollowInPipelineDoesNotCommit(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	a := k.keyOn(0, 0)
	c.wantPipe("1 2 C:INSERT 0 1 1 2 D:7MB C:SELECT 1 1 2 E:23505 Z:I", join(run("/* shardproxy: shard=s1 */ INSERT INTO t VALUES ("+itoa(a)+", 'x')"),
		run("SELECT set_config('work_mem', '7MB', false)"), run(insertT, a, "y"))...)
	if got := k.rowsOf("true"); got != [3]int{} {
		t.Errorf("rows %v of a pipeline that failed, want none", got)
	}
	k.wantMem(c, "4MB")
}

// TestSetInPipelineIsUndone: a SET that begins a pipeline is rolled back with the pipeline.
func TestSetInPipelineIsUndone(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	c.wantPipe("1 2 C:SET 1 E:22012 Z:I", join(run("SET work_mem = '7MB'"), run("SELECT 1/0"))...)
	k.wantMem(c, "4MB")
}

// TestSessionModeKeepsSettingsOnEveryShard: set_config outside of a transaction reaches all pinned backends.
func TestSessionModeKeepsSettingsOnEveryShard(t *testing.T) {
	k := newKit(t)
	c := k.connectAs("pooled")
	k.wantMem(c, "4MB")
	c.want("SET work_mem = '5MB'", "C:SET Z:I")
	k.wantMem(c, "5MB")
	c.want("SELECT set_config('work_mem', '7MB', false)", "T D:7MB C:SELECT 1 Z:I")
	k.wantMem(c, "7MB")
	c.want("/* shardproxy: shard=s2 */ SELECT pg_advisory_lock(1)", c.query("/* shardproxy: shard=s2 */ SELECT pg_advisory_lock(1)"))
	c.bye()
	k.atRest()
	k.wantMem(k.connect(), "4MB")
	if n := k.count(0, "SELECT 1 FROM pg_locks WHERE locktype = 'advisory'"); n != 0 {
		t.Errorf("%d advisory locks stay", n)
	}
}

// TestRefusedLoginsLeaveNothing: a login in session mode whose setting is refused gives its backend back.
func TestRefusedLoginsLeaveNothing(t *testing.T) {
	k := newKit(t)
	for _, user := range []string{"app", "pooled"} {
		for range 3 {
			if _, got := k.dial(user, "work_mem", "a lot"); got != "R E:22023 EOF" {
				t.Errorf("login of %s with work_mem = a lot gave %s, want R E:22023 EOF", user, got)
			}
			if _, got := k.dial(user, "no_such_thing", "1"); got != "R E:42704 EOF" {
				t.Errorf("login of %s with no_such_thing = 1 gave %s, want R E:42704 EOF", user, got)
			}
		}
		k.atRest()
	}
}

func TestSetOwnInTransactionReadsTheRightLane(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	c.want("LISTEN news", "C:LISTEN Z:I")
	c.want("SET shardproxy.shard = 's2'", "C:SET Z:I")
	c.want("BEGIN", "C:BEGIN Z:T")
	c.want("SET work_mem = '9MB'", "C:SET Z:T")
	if got := c.value("SHOW work_mem"); got != "9MB" {
		t.Errorf("work_mem %s, want 9MB", got)
	}
	c.want("COMMIT", "C:COMMIT Z:I")
	if got := c.value("SHOW work_mem"); got != "9MB" {
		t.Errorf("work_mem %s, want 9MB", got)
	}
}

// home is the shard that a session asks by default.
func (c *client) home() int { return int(c.pid) % kitShards }

// TestExecuteLeavesNothing: what EXECUTE of a prepared statement does to a session is that session's alone.
func TestExecuteLeavesNothing(t *testing.T) {
	k := newKit(t, oneBackend)
	c, other := k.connect(), k.connect()
	before := k.shows(other, "current_setting('work_mem')")
	c.want("PREPARE a AS SELECT set_config('work_mem', '123kB', false)", "C:PREPARE Z:I")
	c.want("EXECUTE a", "T D:123kB C:SELECT 1 Z:I")
	if got := k.shows(other, "current_setting('work_mem')"); got != before {
		t.Errorf("another session: %s, want %s", got, before)
	}
	c.want("SHOW work_mem", "T D:123kB C:SHOW Z:I")
	c.want("PREPARE b AS SELECT pg_advisory_lock(7)", "C:PREPARE Z:I")
	c.want("EXECUTE b", "T D: C:SELECT 1 Z:I")
	c.bye()
	waitFor(t, "the lock goes with its session", func() bool { return k.count(0, "SELECT 'x' FROM pg_locks WHERE locktype = 'advisory'") == 0 })
	k.atRest()
}

// TestLocksOfBoundSessions: an advisory lock that a session takes on the shard it is bound to is no other session's, also one for each row.
func TestLocksOfBoundSessions(t *testing.T) {
	k := newKit(t)
	key := itoa(k.keyOn(1, 0))
	k.connect().want("INSERT INTO t VALUES ("+key+", 'x')", "C:INSERT 0 1 Z:I")
	for _, lock := range []string{
		"SELECT pg_advisory_lock(5)", "SELECT pg_advisory_lock(user_id - user_id + 5), pg_try_advisory_xact_lock(6) FROM t WHERE user_id = " + key,
	} {
		c, other := k.connect(), k.connect()
		c.want("SET shardproxy.shard = 's2'", "C:SET Z:I")
		if got := c.query(lock); !strings.HasSuffix(got, "C:SELECT 1 Z:I") {
			t.Fatalf("%s: %s", lock, got)
		}
		if got := other.value("/* shardproxy: shard=s2 */ SELECT pg_try_advisory_lock(5)"); got != "f" {
			t.Errorf("another session gets the lock of %q: %s", lock, got)
		}
		c.bye()
		other.bye()
		waitFor(t, "the lock goes with its session", func() bool { return k.count(1, "SELECT 'x' FROM pg_locks WHERE locktype = 'advisory'") == 0 })
	}
	k.atRest()
}

// TestSetTakesNoSnapshot: what is asked behind a SET is no query in the sense of SET TRANSACTION.
func TestSetTakesNoSnapshot(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	c.want("BEGIN", "C:BEGIN Z:T")
	c.want("SET LOCAL search_path = public", "C:SET Z:T")
	c.want("SET work_mem = '123kB'", "C:SET Z:T")
	c.want("SET kit.name = 'x'", "C:SET Z:T")
	c.want("SET TRANSACTION ISOLATION LEVEL SERIALIZABLE", "C:SET Z:T")
	c.want("SHOW transaction_isolation", "T D:serializable C:SHOW Z:T")
	c.want("COMMIT", "C:COMMIT Z:I")
}

// TestNoticesAreFiltered holds the proxy's own notices to client_min_messages.
func TestNoticesAreFiltered(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	c.want("ROLLBACK", "N:25P01 C:ROLLBACK Z:I")
	c.want("CREATE TABLE heard (n int)", "N:00000 C:CREATE TABLE Z:I")
	c.want("SET client_min_messages = WARNING", "C:SET Z:I")
	c.want("CREATE TABLE unheard (n int)", "C:CREATE TABLE Z:I")
	c.want("ROLLBACK", "N:25P01 C:ROLLBACK Z:I")
	c.want("SET client_min_messages TO 'error'", "C:SET Z:I")
	c.want("ROLLBACK", "C:ROLLBACK Z:I")
	c.want("RESET client_min_messages", "C:RESET Z:I")
	c.want("BEGIN; SET LOCAL client_min_messages = error; CREATE TABLE silent (n int); COMMIT; DROP TABLE silent; CREATE TABLE silent (n int)",
		"C:BEGIN C:SET C:CREATE TABLE C:COMMIT C:DROP TABLE N:00000 C:CREATE TABLE Z:I")
}
