package globalindex

import (
	"fmt"
	"strings"
	"testing"

	"shardproxy/topology"
)

// TestPartitionsReport: a row tells once of its entry, by whatever table a statement writes it.
func TestPartitionsReport(t *testing.T) {
	s := newShard(t, `CREATE TABLE events (user_id int, day int, code text, UNIQUE (day, code)) PARTITION BY RANGE (day);
		CREATE TABLE events_1 PARTITION OF events FOR VALUES FROM (0) TO (10);
		CREATE TABLE events_2 PARTITION OF events FOR VALUES FROM (10) TO (20);
		CREATE UNIQUE INDEX own ON events_2 (code);
		CREATE TABLE people (user_id int, email text UNIQUE);
		CREATE TABLE staff (badge text UNIQUE) INHERITS (people)`)
	for _, c := range []struct{ sql, want string }{
		{"INSERT INTO events VALUES (1, 1, 'a'), (2, 11, 'b')", "+(1,1,a) +(2,11,b) +(2,b)"},
		{"INSERT INTO events_1 VALUES (3, 1, 'c')", "+(3,1,c)"},
		{"UPDATE events SET day = 12 WHERE user_id = 1", "-(1,1,a) +(1,12,a) +(1,a)"},
		{"UPDATE events SET day = day WHERE user_id = 1", ""},
		{"UPDATE events SET code = 'd' WHERE user_id = 3", "-(3,1,c) +(3,1,d)"},
		{"DELETE FROM events WHERE user_id <> 2", "-(3,1,d) -(1,12,a) -(1,a)"},
		{"INSERT INTO people VALUES (1, 'a@x')", "+(1,a@x)"},
		{"INSERT INTO staff VALUES (2, 'a@x', 'A')", "+(2,A)"},
		{"UPDATE people SET email = 'b@x'", "-(1,a@x) +(1,b@x)"},
		{"DELETE FROM people", "-(1,b@x) -(2,A)"},
	} {
		if got := s.told(c.sql); got != c.want {
			t.Errorf("told by %s\n= %s, want %s", c.sql, got, c.want)
		}
	}
}

// TestBuildParts builds the indexes of tables with partitions and child tables that were there before, and mends them.
func TestBuildParts(t *testing.T) {
	c := newCluster(t, `CREATE TABLE events (user_id int, day int, code text, UNIQUE (day, code)) PARTITION BY RANGE (day);
		CREATE TABLE events_1 PARTITION OF events FOR VALUES FROM (0) TO (10);
		CREATE TABLE events_2 PARTITION OF events FOR VALUES FROM (10) TO (20);
		CREATE TABLE people (user_id int, email text UNIQUE);
		CREATE TABLE staff (badge text UNIQUE) INHERITS (people)`)
	snap := c.Map()
	for id := range int64(20) {
		shard := snap.Shards[snap.Owner(topology.HashInt(id))].Name
		c.run(shard, fmt.Sprintf("INSERT INTO events VALUES (%[1]d, %[1]d, 'a'); INSERT INTO people VALUES (%[1]d, 'u%[1]d'); "+
			"INSERT INTO staff VALUES (%[1]d, 'same', 'b%[1]d')", id))
	}
	other := int64(20) // a user on another shard than user 7
	for snap.Owner(topology.HashInt(other)) == snap.Owner(topology.HashInt(7)) {
		other++
	}
	c.run(snap.Shards[snap.Owner(topology.HashInt(other))].Name, fmt.Sprintf("INSERT INTO events VALUES (%d, 7, 'a')", other))

	summary := func(results []Result, err error) string {
		t.Helper()
		if err != nil {
			t.Fatal(err)
		}
		var list []string
		for _, r := range results {
			if r.Err != nil {
				t.Errorf("%s: %v", r.Unique.Name, r.Err)
			}
			list = append(list, fmt.Sprintf("%s: %d rows, %d added, %d removed, %d problems", r.Unique.Name, r.Rows, r.Added, r.Removed, len(r.Problems)))
		}
		return strings.Join(list, "\n")
	}
	const built = `events_1_day_code_key: 11 rows, 10 added, 0 removed, 1 problems
events_2_day_code_key: 10 rows, 10 added, 0 removed, 0 problems
people_email_key: 20 rows, 20 added, 0 removed, 0 problems
staff_badge_key: 20 rows, 20 added, 0 removed, 0 problems`
	if got := summary(c.Build(t.Context(), Every)); got != built {
		t.Errorf("Build =\n%s\nwant\n%s", got, built)
	}
	for _, name := range []string{"s1", "s2"} {
		c.run(name, fmt.Sprintf(`SET session_replication_role = replica; DELETE FROM events WHERE user_id IN (%d, 15); `+
			`DELETE FROM shardproxy_index.events_1_day_code_key WHERE shardproxy_key = %[1]d;
			DELETE FROM shardproxy_index.people_email_key WHERE shardproxy_key = 3`, other))
	}
	if got, want := summary(c.Build(t.Context(), Every)), "events_1_day_code_key: 10 rows, 1 added, 0 removed, 0 problems"; got != want {
		t.Errorf("Build without the duplicate =\n%s\nwant\n%s", got, want)
	}
	const mended = `events_1_day_code_key: 10 rows, 0 added, 0 removed, 0 problems
events_2_day_code_key: 9 rows, 0 added, 1 removed, 0 problems
people_email_key: 20 rows, 1 added, 0 removed, 0 problems
staff_badge_key: 20 rows, 0 added, 0 removed, 0 problems`
	if got := summary(c.Mend(t.Context())); got != mended {
		t.Errorf("Mend =\n%s\nwant\n%s", got, mended)
	}
}

// TestPartsSpan: the partition key aside, a constraint needs an index of its own where that of an ordinary table does.
func TestPartsSpan(t *testing.T) {
	s := newShard(t, `CREATE TABLE rooms (id uuid PRIMARY KEY);
		CREATE TABLE numbered (id bigint GENERATED ALWAYS AS IDENTITY, user_id int, day int, code int, `+
		`PRIMARY KEY (id, day), UNIQUE (day, code)) PARTITION BY RANGE (day);
		CREATE TABLE numbered_1 PARTITION OF numbered FOR VALUES FROM (0) TO (10);
		CREATE TABLE numbered_2 PARTITION OF numbered FOR VALUES FROM (10) TO (20) PARTITION BY RANGE (day);
		CREATE TABLE numbered_2_0 PARTITION OF numbered_2 DEFAULT;
		CREATE TABLE random (id uuid DEFAULT gen_random_uuid(), room uuid, user_id int, day int, `+
		`PRIMARY KEY (id, day), UNIQUE (room, day)) PARTITION BY RANGE (day);
		CREATE TABLE random_1 PARTITION OF random FOR VALUES FROM (0) TO (10);
		CREATE TABLE meetings (room uuid REFERENCES rooms, user_id int, PRIMARY KEY (room)) PARTITION BY HASH (room);
		CREATE TABLE meetings_0 PARTITION OF meetings FOR VALUES WITH (MODULUS 1, REMAINDER 0);
		CREATE TABLE given (id uuid, user_id int, PRIMARY KEY (id)) PARTITION BY HASH (id);
		CREATE TABLE given_0 PARTITION OF given FOR VALUES WITH (MODULUS 1, REMAINDER 0)`)
	names := func() string {
		var list []string
		for _, x := range All(s.schema()) {
			list = append(list, x.Unique.Name)
		}
		return strings.Join(list, " ")
	}
	const want = "given_0_pkey meetings_0_pkey numbered_1_day_code_key numbered_1_pkey numbered_2_0_day_code_key numbered_2_0_pkey " +
		"random_1_pkey random_1_room_day_key"
	if got := names(); got != want {
		t.Errorf("global indexes: %s, want %s", got, want)
	}
	before := s.schema()
	s.run("ALTER TABLE numbered DETACH PARTITION numbered_1")
	if made := New(before, Lacking(s.schema())); len(made) > 0 {
		t.Errorf("a detached partition gets %d new indexes over its rows, want none", len(made))
	}
}

// TestBuildOutdatedParts: an earlier version made triggers for each statement, which do not fire for rows that come through the partitioned table.
func TestBuildOutdatedParts(t *testing.T) {
	c := newCluster(t, `CREATE TABLE events (user_id int, day int, code text, UNIQUE (day, code)) PARTITION BY RANGE (day);
		CREATE TABLE events_1 PARTITION OF events FOR VALUES FROM (0) TO (10)`)
	c.only(c.Build(t.Context(), Every))
	snap := c.Map()
	for _, name := range []string{"s1", "s2"} {
		c.run(name, `DO $$ DECLARE t record; BEGIN
			FOR t IN SELECT tgname FROM pg_trigger WHERE tgrelid = 'events_1'::regclass AND tgname ~ '^shardproxy_.*_(insert|`+
			`delete)$' LOOP EXECUTE 'DROP TRIGGER ' || t.tgname || ' ON events_1'; END LOOP;
		END $$`)
	}
	for id := range int64(4) {
		c.run(snap.Shards[snap.Owner(topology.HashInt(id))].Name, fmt.Sprintf("INSERT INTO events VALUES (%d, 1, 'c%[1]d')", id))
	}
	c.run("s1",
		"SET session_replication_role = replica; INSERT INTO shardproxy_index.events_1_day_code_key VALUES (1, 2, 3, 'no row'); RESET session_replication_role")
	if r := c.only(c.Build(t.Context(), Every)); !r.Built || r.Rows != 4 || r.Added != 4 {
		t.Errorf("Build over triggers of an earlier version = %+v, want 4 rows and as many entries", r)
	}
	if r := c.only(c.Mend(t.Context())); r.Added+r.Removed != 0 {
		t.Errorf("Mend after it = %+v, want nothing to do", r)
	}
	writer := c.shards["s1"] // a transaction that stays open does not keep Build from its work
	if _, err := writer(t.Context(), "BEGIN; LOCK events, events_1 IN ROW EXCLUSIVE MODE"); err != nil {
		t.Fatal(err)
	}
	if results, err := c.Build(t.Context(), Every); err != nil || len(results) > 0 {
		t.Errorf("Build of what is built = %v, %v, want nothing", results, err)
	}
}
