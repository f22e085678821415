package e2e

import (
	"context"
	"encoding/json"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"shardproxy/changes/slots"
	"shardproxy/e2e/harness"
	"shardproxy/topology/inspect"
)

// TestSlotsFollowShards adds and removes a shard while there are consumers of changes. SQL stands for the consumers.
func TestSlotsFollowShards(t *testing.T) {
	needCluster(t)
	ctx, cancel := context.WithTimeout(t.Context(), 5*time.Minute)
	defer cancel()
	c := clusterFor(t, harness.Options{Binary: proxyBin, Shards: 2, Args: []string{"--servers", "1", "--replicas", "0", "--spare", "1"}})
	through, spare := connect(t, c.Proxies[0].DSN), harness.Shard{Name: "s3", Nodes: c.Spares}
	ctl := &controller{t, buildShardctl(t).path, c.Proxies[0].Admin}
	through.must(t, "CREATE TABLE users (id bigint PRIMARY KEY); CREATE TABLE loose (a int); INSERT INTO loose VALUES (1)")
	const everything = "CREATE PUBLICATION everything FOR ALL TABLES"
	for _, shard := range c.Shards {
		onShard(t, shard, "CREATE PUBLICATION people FOR TABLE users")
		onShardAsSuper(t, shard, everything)
	}
	add := []string{"shard", "add", "s3", "--dsn", spare.Primary().DSN}
	says := func(status int, want string, args ...string) {
		t.Helper()
		for {
			_, errOut, got := ctl.run(args...)
			if strings.Contains(errOut, "took longer than") && ctx.Err() == nil { // a busy machine
				continue
			}
			if got != status || !strings.Contains(errOut, want) {
				t.Fatalf("shardctl %v: status %d, %s; want %d with %q", args, got, errOut, status, want)
			}
			return
		}
	}
	wantSlots := func(want string) {
		t.Helper()
		if got := fmt.Sprint(onShard(t, spare, "SELECT slot_name FROM pg_replication_slots ORDER BY 1")); got != want {
			t.Fatalf("the new shard has the replication slots %s, want %s", got, want)
		}
	}
	says(0, "publication everything is not as on shard s1", add...)
	ctl.ok("shard", "remove", "s3")

	first := queryAt(t, c.Shards[0].Primary().DSN)
	for i, shard := range c.Shards {
		if err := slots.Install(ctx, queryAt(t, shard.Primary().DSN)); err != nil {
			t.Fatal(err)
		}
		for _, name := range []string{(&slots.Stream{Name: "one"}).Slot(shard.Name, i == 0), slots.Name("each", shard.Name)} {
			onShard(t, shard, "SELECT pg_create_logical_replication_slot('"+name+"', 'pgoutput')")
		}
	}
	if err := slots.Create(ctx, first, &slots.Stream{Name: "one", Starts: map[string]slots.Start{}}); err != nil {
		t.Fatal(err)
	}
	through.must(t, "COMMENT ON TABLE users IS 'the proxy reads the schema again'")
	says(1, "cannot get publication everything, which consumer each may need", add...)
	onShardAsSuper(t, spare, everything)
	through.must(t, "INSERT INTO loose VALUES (2)") // the new shard has the other row, and may not delete it

	onShard(t, spare, "SELECT pg_create_physical_replication_slot('full_' || g) FROM generate_series(2, current_setting('max_replication_slots')::int) g")
	says(1, "has 1 free replication slots, and consumers need 2", add...)
	onShard(t, spare, "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots")
	onShard(t, spare, "SELECT pg_create_physical_replication_slot('one_s3')")
	says(1, "SQLSTATE 42710", add...)
	wantSlots("[[one_s3]]")
	onShard(t, spare, "SELECT pg_drop_replication_slot('one_s3')")
	onShard(t, spare, "SELECT pg_create_logical_replication_slot(s, 'pgoutput') FROM unnest('{one_s3,gone_s3}'::name[]) s") // as a killed proxy leaves them

	changeWhileSlotsWait(ctx, t, c, spare, func() { says(0, "it has replication slot late_s3", add...) })
	wantSlots("[[each_s3] [late_s3] [one_s3]]")
	stream, err := slots.Load(ctx, first, "one")
	if at := onShard(t, spare, "SELECT confirmed_flush_lsn FROM pg_replication_slots WHERE slot_name = 'one_s3'")[0][0]; err != nil ||
		stream.Starts["s3"].LSN.String() != at {
		t.Errorf("the stream starts at %v, %v, want %s on s3", stream.Starts, err, at)
	}
	through.must(t, "INSERT INTO loose VALUES (4)")
	const inserts = "SELECT count(*) FROM pg_logical_slot_peek_binary_changes('each_s3', NULL, NULL, " +
		"'proto_version', '1', 'publication_names', 'late,people') WHERE get_byte(data, 0) = ascii('I')"
	if got := onShard(t, spare, inserts)[0][0]; got != "1" {
		t.Errorf("the new shard streams %s rows, want only that from after its addition", got)
	}
	ctl.ok("streams", "drop", "late")
	says(1, "SQLSTATE 42704", "streams", "drop", "late")
	var rows []map[string]any
	if err := json.Unmarshal([]byte(ctl.ok("streams", "--json")), &rows); err != nil || len(rows) != 6 {
		t.Fatalf("shardctl streams = %v, %v, want 6 rows", rows, err)
	}
	if r := rows[5]; fmt.Sprint(r["consumer"], "/", r["kind"], "/", r["slot"], "/", r["state"]) != "one/one stream/one_s3/idle" || r["behind_bytes"] == nil {
		t.Errorf("the last row of shardctl streams is %v", r)
	}
	// Our own tables are published too, and a table that goes is recorded for the streams.
	through.must(t, "CREATE MATERIALIZED VIEW counted AS SELECT count(*) FROM users")
	through.must(t, "REFRESH MATERIALIZED VIEW counted")
	through.must(t, "DROP TABLE loose")
	ctl.ok("doctor", "--deep")

	onShard(t, spare, "SELECT pg_drop_replication_slot('one_s3')")
	says(1, "each (idle), one (missing) (SQLSTATE 55006)", "shard", "remove", "s3")
	ctl.ok("streams", "drop", "one")
	removed := make(chan error, 1)
	console, consumer := queryAt(t, c.Proxies[0].Admin), queryAt(t, spare.Primary().DSN)
	go func() {
		_, err := console(ctx, "REMOVE SHARD s3")
		removed <- err
	}()
	waitFor(t, "the shard is removed", func() bool {
		_, _ = consumer(ctx, "SELECT pg_replication_slot_advance('each_s3', pg_current_wal_lsn())") // until the slot goes
		return len(removed) > 0
	})
	if err := <-removed; err != nil {
		t.Fatal(err)
	}
	wantSlots("[]")
}

// queryAt connects until the test ends. Any goroutine may use the result.
func queryAt(t *testing.T, dsn string) inspect.Query {
	t.Helper()
	conn, err := pgconn.Connect(t.Context(), dsn)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = conn.Close(context.Background()) })
	return inspect.Over(conn)
}

// changeWhileSlotsWait runs add. While add waits for its first replication slot, a row, a publication and a consumer come.
func changeWhileSlotsWait(ctx context.Context, t *testing.T, c *harness.Cluster, spare harness.Shard, add func()) {
	t.Helper()
	blocker, watcher := queryAt(t, spare.Primary().DSN), queryAt(t, spare.Primary().DSN)
	through, s1, s2 := queryAt(t, c.Proxies[0].DSN), queryAt(t, c.Shards[0].Primary().DSN), queryAt(t, c.Shards[1].Primary().DSN)
	if _, err := blocker(ctx, "BEGIN; SELECT pg_current_xact_id()"); err != nil {
		t.Fatal(err)
	}
	done := make(chan struct{})
	go func() {
		defer close(done)
		const publish = "CREATE PUBLICATION late FOR TABLE loose"
		for _, step := range []struct {
			on  inspect.Query
			sql string
		}{
			{watcher, "DO $$BEGIN WHILE NOT EXISTS (SELECT FROM pg_locks WHERE NOT granted) LOOP PERFORM pg_sleep(0.01); END LOOP; END$$"},
			{through, "INSERT INTO loose VALUES (3)"},
			{s1, publish},
			{s2, publish},
			{s1, "SELECT pg_create_logical_replication_slot('late_s1', 'pgoutput')"},
			{blocker, "ROLLBACK"},
		} {
			if _, err := step.on(ctx, step.sql); err != nil {
				t.Errorf("%s: %v", step.sql, err)
			}
		}
	}()
	add()
	<-done
}
