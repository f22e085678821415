package proxy

import (
	"strings"
	"testing"
)

// wantDetail runs a query that fails, and compares the last line of the error's detail.
func (c *client) wantDetail(sql, code, want string) {
	c.t.Helper()
	c.detail = ""
	got := c.query(sql)
	if lines := strings.Split(c.detail, "\n"); got != "E:"+code+" Z:I" || lines[len(lines)-1] != want {
		c.t.Errorf("%s\n got: %s %q\nwant: %s %q", sql, got, c.detail, code, want)
	}
}

// indexes gives the indexes of t beside its primary key, shard by shard, with their validity.
func (k *kit) indexes() string {
	var all []string
	for i := range kitShards {
		list := k.ask(i, "SELECT c.relname || CASE WHEN indisvalid THEN '' ELSE '!' END FROM pg_index JOIN pg_class c ON c.oid = indexrelid"+
			" WHERE indrelid = 't'::regclass AND NOT indisprimary ORDER BY 1")
		all = append(all, strings.Join(list, ","))
	}
	return strings.Join(all, " ")
}

// TestIndexConcurrently lets CREATE INDEX CONCURRENTLY fail on one shard. The index is then invalid on all. Sent again, it keeps the indexes that are valid.
func TestIndexConcurrently(t *testing.T) {
	k := filled(t, 3)
	c := k.connect()
	indexes := func(want string) {
		t.Helper()
		if got := k.indexes(); got != want {
			t.Errorf("indexes: %q, want %q", got, want)
		}
	}
	empty := itoa(k.keyOn(1, 0))
	c.want("UPDATE t SET v = '' WHERE user_id = "+empty, "C:UPDATE 1 Z:I")
	const create = `CREATE INDEX CONCURRENTLY "Part" ON t ((1 / length(v))) WHERE v <> 'none'`
	c.wantDetail(create, "22012", "Failed on: s2. Done on: s1, s3.")
	indexes("Part! Part! Part!")
	c.wantDetail(create, "22012", "Failed on: s2. Done on: s1, s3.") // there is no second one, such as "Part1"
	c.want(`CREATE INDEX CONCURRENTLY "Part" ON t ((1 / length(v)))`, "E:42P07 Z:I")
	c.want(`CREATE UNIQUE INDEX CONCURRENTLY IF NOT EXISTS "Part" ON public.t (user_id, v)`, "E:42P07 Z:I")
	indexes("Part! Part! Part!")

	c.want("UPDATE t SET v = 'x' WHERE user_id = "+empty, "C:UPDATE 1 Z:I")
	c.want(create, "C:CREATE INDEX Z:I")
	indexes("Part Part Part")
	before := k.ask(0, `SELECT '"Part"'::regclass::oid`)[0]
	c.want(create, "E:42P07 Z:I") // as PostgreSQL
	c.want(strings.Replace(create, "CONCURRENTLY", "CONCURRENTLY IF NOT EXISTS", 1), "N:42P07 C:CREATE INDEX Z:I")

	k.ask(1, `DROP INDEX "Part"; SELECT 1`)
	c.want(strings.Replace(create, " ON t ", " ON public.t ", 1), "C:CREATE INDEX Z:I")
	if after := k.ask(0, `SELECT '"Part"'::regclass::oid`)[0]; after != before {
		t.Error("an index that was valid has been built again")
	}
	k.ask(0, `DROP INDEX "Part"; SELECT 1`)
	c.want(`DROP INDEX CONCURRENTLY public."Part"`, "C:DROP INDEX Z:I")
	indexes("  ")
	c.want(`DROP INDEX CONCURRENTLY "Part"`, "E:42704 Z:I")
	c.want(`DROP INDEX CONCURRENTLY IF EXISTS "Part"`, "N:00000 C:DROP INDEX Z:I")
	k.atRest()
}

// TestBareCanceled: a shard that waits does not hold up the others of its wave. REINDEX clears away what a cancel has left there.
func TestBareCanceled(t *testing.T) {
	k := filled(t, 3)
	blocker, c := k.connect(), k.connect()
	blocker.want("BEGIN", "C:BEGIN Z:T")
	blocker.want("UPDATE t SET v = v WHERE user_id = "+itoa(k.keyOn(1, 0)), "C:UPDATE 1 Z:T")
	canceled := func(sql, want string) {
		t.Helper()
		done := make(chan struct{})
		go func() {
			defer close(done)
			c.wantDetail(sql, "57014", want)
		}()
		waitFor(t, "it waits for a lock", func() bool {
			return k.count(1, "SELECT pid FROM pg_stat_activity WHERE wait_event_type = 'Lock' AND datname = current_database()") > 0
		})
		waitFor(t, "the other shards are done", func() bool {
			done := "SELECT pid FROM pg_stat_activity WHERE state = 'idle' AND datname = current_database() AND query = '" + sql + "'"
			return k.count(0, done) > 0 && k.count(2, done) > 0
		})
		k.cancel(c)
		<-done
	}
	canceled("CREATE INDEX CONCURRENTLY tv ON t (v)", "Failed on: s2. Done on: s1, s3.")
	blocker.want("ROLLBACK", "C:ROLLBACK Z:I")
	c.want("CREATE INDEX CONCURRENTLY tv ON t (v)", "C:CREATE INDEX Z:I")
	blocker.want("BEGIN", "C:BEGIN Z:T")
	blocker.want("UPDATE t SET v = v WHERE user_id = "+itoa(k.keyOn(1, 0)), "C:UPDATE 1 Z:T")
	canceled("REINDEX INDEX CONCURRENTLY tv", "Failed on: s2. Done on: s1, s3.")
	blocker.want("ROLLBACK", "C:ROLLBACK Z:I")
	if got := k.indexes(); got != "tv tv,tv_ccnew! tv" {
		t.Errorf("behind a REINDEX that was canceled: %s, want tv tv,tv_ccnew! tv", got)
	}
	c.want("REINDEX INDEX CONCURRENTLY tv", "C:REINDEX Z:I")
	if got := k.indexes(); got != "tv tv tv" {
		t.Errorf("behind the next: %s, want tv tv tv", got)
	}
	c.want("VACUUM t", "C:VACUUM Z:I")
	k.atRest()
}
