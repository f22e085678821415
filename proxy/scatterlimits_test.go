package proxy

import (
	"maps"
	"strings"
	"testing"
	"time"

	"shardproxy/proxy/cluster"
	"shardproxy/topology"
)

// TestMaxShards refuses what goes to more shards than the user's statements may, and nothing else.
func TestMaxShards(t *testing.T) {
	k := filled(t, 5, func(c *cluster.Config) {
		c.Scatters.Shards = 2
		c.Users["narrow"] = &cluster.User{Name: "narrow", ServerUser: c.Users["app"].ServerUser, MaxShards: 1}
		c.Users["wide"] = &cluster.User{Name: "wide", ServerUser: c.Users["app"].ServerUser, MaxShards: 3, FinishRows: 10}
	})
	a, b := itoa(k.keyOn(0, 0)), itoa(k.keyOn(1, 0))
	const two = "SELECT count(*) FROM t WHERE user_id IN ($1, $2)"
	for _, test := range []struct{ user, all, some string }{
		{"narrow", "E:42501 Z:I", "E:42501 Z:I"},
		{"app", "E:42501 Z:I", "T D:2 C:SELECT 1 Z:I"},
		{"wide", "T D:15 C:SELECT 1 Z:I", "T D:2 C:SELECT 1 Z:I"},
	} {
		c := k.connectAs(test.user)
		c.want("SELECT count(*) FROM t", test.all)
		c.want(strings.NewReplacer("$1", a, "$2", b).Replace(two), test.some)
		c.wantPipe(strings.Replace("1 2 "+test.some, "T ", "", 1), join(run(two, a, b))...)
		c.wantPipe("1 2 D:1 C:SELECT 1 Z:I", join(run(two, a, a))...)
		c.want("UPDATE r SET v = 'x'", "C:UPDATE 0 Z:I")
		c.want("CREATE TABLE made (user_id int PRIMARY KEY); DROP TABLE made", "C:CREATE TABLE C:DROP TABLE Z:I")
	}
	c := k.connectAs("narrow")
	for _, sql := range []string{
		"SELECT * FROM t", "DELETE FROM t", "COPY t TO STDOUT", "UPDATE t SET user_id = user_id + 100",
		"INSERT INTO t SELECT user_id + 100, v FROM t", "SELECT a.v FROM t a JOIN t b ON a.v = b.v", "EXECUTE p",
		"INSERT INTO t VALUES (" + itoa(k.keyOn(0, 7)) + ", 'x'), (" + itoa(k.keyOn(1, 7)) + ", 'x')",
	} {
		if sql == "EXECUTE p" {
			c.want("PREPARE p AS SELECT * FROM t", "C:PREPARE Z:I")
		}
		c.want(sql, "E:42501 Z:I")
	}
	c.want("SELECT a.v FROM t a JOIN t b ON a.v = b.v AND a.user_id = "+a+" AND b.user_id = "+itoa(k.keyOn(0, 1)), "T C:SELECT 0 Z:I") // two keys of one shard
	wide := k.connectAs("wide")
	wide.want("SELECT string_agg(v, '') FROM t", "T E:53200 Z:I")
	wide.want("SELECT v FROM t ORDER BY v LIMIT 1", "T D:a C:SELECT 1 Z:I")
	if lines, err := k.srv.Explain("SELECT * FROM t"); err != nil ||
		!strings.Contains(strings.Join(lines, "|"), "|Refused: this statement goes to 3 shards, and may go to 2|") {
		t.Errorf("Explain() = %q, %v, want a refusal: 3 shards, and may go to 2", lines, err)
	}
	k.atRest()
}

// TestKeyedTables refuses what needs the rows of all shards of a table that has to be asked by its key.
func TestKeyedTables(t *testing.T) {
	k := filled(t, 5, func(c *cluster.Config) {
		c.Scatters.Keyed = map[topology.TableName]bool{{Schema: "public", Name: "t"}: true}
	})
	c := k.connect()
	c.want("CREATE TABLE free (user_id int PRIMARY KEY, v text); CREATE VIEW seen AS SELECT * FROM t", "C:CREATE TABLE C:CREATE VIEW Z:I")
	a, b := itoa(k.keyOn(0, 0)), itoa(k.keyOn(1, 0))
	c.want("SELECT count(*) FROM t WHERE user_id IN ("+a+", "+b+")", "T D:2 C:SELECT 1 Z:I")
	c.want("SELECT count(*) FROM free, t WHERE t.user_id = "+a, "T D:0 C:SELECT 1 Z:I")
	c.want("SELECT count(*) FROM free", "T D:0 C:SELECT 1 Z:I")
	c.want("INSERT INTO free VALUES (1), (2), (3), (4), (5)", "C:INSERT 0 5 Z:I")
	for _, sql := range []string{
		"SELECT * FROM t", "SELECT * FROM seen", "SELECT count(*) FROM t", "UPDATE t SET v = ''", "COPY t TO STDOUT",
		"SELECT * FROM free WHERE v IN (SELECT v FROM t)", "SELECT v FROM free UNION SELECT v FROM t",
	} {
		c.want(sql, "E:42501 Z:I")
	}
	k.atRest()
}

// TestMaxScatters lets statements wait for their turn: until one ends, or the limit is raised, or the client has enough of it, or
// their time is over.
func TestMaxScatters(t *testing.T) {
	k := filled(t, 5, func(c *cluster.Config) {
		c.Scatters = cluster.ScatterLimits{Running: 1, Waiting: 1, Wait: time.Minute}
	})
	limit := func(l cluster.ScatterLimits, users map[string]*cluster.User) {
		live := *k.srv.Live()
		live.Scatters = l
		if users != nil {
			live.Users = users
		}
		k.srv.Reload(&live)
	}
	waits := func(running, waiting int) {
		t.Helper()
		waitFor(t, "statements wait for their turn", func() bool {
			now := k.srv.Scatters()
			return now.Running == running && now.Waiting == waiting
		})
	}
	blocker, first, second, third := k.connect(), k.connect(), k.connect(), k.connect()
	blocker.want("BEGIN", "C:BEGIN Z:T")
	blocker.want("UPDATE t SET v = v WHERE user_id = "+itoa(k.keyOn(1, 0)), "C:UPDATE 1 Z:T")
	ask := func(c *client, sql string) chan string {
		answer := make(chan string, 1)
		go func() { answer <- c.query(sql) }()
		return answer
	}
	const count, update = "SELECT count(*) FROM t", "UPDATE t SET v = 'x'"
	updated := ask(first, update)
	waits(1, 0)
	counted := ask(second, count)
	waits(1, 1)
	third.want(count, "E:53300 Z:I") // no room to wait
	third.want("SELECT count(*) FROM t WHERE user_id = "+itoa(k.keyOn(0, 0)), "T D:1 C:SELECT 1 Z:I")
	third.want("INSERT INTO t VALUES ("+itoa(k.keyOn(0, 7))+", 'x'), ("+itoa(k.keyOn(1, 7))+", 'x')", "C:INSERT 0 2 Z:I")
	k.cancel(second)
	if got := <-counted; got != "E:57014 Z:I" {
		t.Errorf("a canceled wait: %s, want E:57014 Z:I", got)
	}
	waits(1, 0)
	counted = ask(second, count)
	waits(1, 1)
	limit(cluster.ScatterLimits{Running: 2, Waiting: 1, Wait: time.Minute}, nil)
	if got := <-counted; got != "T D:17 C:SELECT 1 Z:I" {
		t.Errorf("behind a higher limit: %s, want T D:17 C:SELECT 1 Z:I", got)
	}
	users := maps.Clone(k.cfg.Users)
	users["app"] = &cluster.User{Name: "app", ServerUser: k.super, MaxScatters: 1}
	limit(cluster.ScatterLimits{Waiting: 1, Wait: time.Millisecond}, users)
	second.want(count, "E:53300 Z:I") // one of this user runs
	k.connectAs("two").want(count, "T D:17 C:SELECT 1 Z:I")
	blocker.want("ROLLBACK", "C:ROLLBACK Z:I")
	if got := <-updated; !strings.HasPrefix(got, "C:UPDATE 1") { // with the new rows, or without
		t.Errorf("the first: %s, want an answer that begins with C:UPDATE 1", got)
	}
	waits(0, 0)
	second.want(count, "T D:17 C:SELECT 1 Z:I")
	second.want("UPDATE t SET v = (SELECT max(v) FROM t)", "C:UPDATE 17 Z:I") // its parts do not wait for itself
	second.want("INSERT INTO t SELECT user_id + 1000000, v FROM t", "C:INSERT 0 17 Z:I")
	waits(0, 0)
	k.atRest()
}

// TestScatterWithinATransaction goes on when who has the turn waits for what the transaction has.
func TestScatterWithinATransaction(t *testing.T) {
	k := filled(t, 5, func(c *cluster.Config) {
		c.Scatters = cluster.ScatterLimits{Running: 1, Waiting: 9, Wait: time.Minute}
		c.UserTransactions = 1
	})
	a, b := k.connect(), k.connect()
	a.want("BEGIN", "C:BEGIN Z:T")
	a.want("UPDATE t SET v = v WHERE user_id = "+itoa(k.keyOn(0, 0)), "C:UPDATE 1 Z:T")
	counted := b.ask("SELECT count(*) FROM t")
	k.waitsBy(cluster.LimitUser, 1)
	a.want("SELECT count(*) FROM t", "T D:15 C:SELECT 1 Z:T")
	a.want("COMMIT", "C:COMMIT Z:I")
	if got := <-counted; got != "T D:15 C:SELECT 1 Z:I" {
		t.Errorf("counted = %s, want T D:15 C:SELECT 1 Z:I", got)
	}
	k.atRest()
}
