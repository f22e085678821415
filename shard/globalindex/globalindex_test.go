package globalindex

import (
	"context"
	"strconv"
	"strings"
	"testing"

	"shardproxy/internal/pgtest"
	"shardproxy/shard/fence"
	"shardproxy/topology"
	"shardproxy/topology/inspect"
)

// shard is a database that owns all keys, with the entries of all its indexes.
type shard struct {
	*testing.T
	query inspect.Query
}

// newShard creates a database with tables, and makes the entries of their indexes.
func newShard(t *testing.T, tables string) *shard {
	t.Helper()
	pg := pgtest.Shared(t)
	s := &shard{t, inspect.Over(pg.Connect(t, pg.CreateDatabase(t)).PgConn())}
	owns := fence.State{Shard: "s1", Epoch: 1, Owned: []topology.KeyRange{{}}}
	if err := fence.Install(t.Context(), s.query, owns, nil); err != nil {
		t.Fatalf("fence.Install = %v, want no error", err)
	}
	for range 2 {
		if err := Install(t.Context(), s.query); err != nil {
			t.Fatalf("Install = %v, want no error", err)
		}
	}
	s.run(tables)
	for _, x := range Lacking(s.schema()) {
		s.run(x.Make(false))
		s.run(x.Arm())
	}
	return s
}

func (s *shard) schema() *topology.Schema {
	s.Helper()
	var schema *topology.Schema
	_, err := s.query(s.Context(), "BEGIN; "+inspect.ReadSettings)
	if err == nil {
		schema, err = inspect.LoadSchema(s.Context(), s.query, topology.DefaultKeyRules())
	}
	if err != nil {
		s.Fatalf("LoadSchema = %v, want no error", err)
	}
	s.run("COMMIT")
	return schema
}

func (s *shard) run(sql string) [][]string {
	s.Helper()
	rows, err := s.query(context.Background(), sql)
	if err != nil {
		s.Fatalf("%s\n= %v, want no error", sql, err)
	}
	return rows
}

// told runs statements in a transaction, and gives what they tell of entries: + or -, and the entry without its place.
func (s *shard) told(sql string) string {
	s.Helper()
	s.run("BEGIN; SET LOCAL shardproxy.epoch = 1; SET LOCAL shardproxy.telling = '1'")
	s.run(sql)
	var list []string
	for _, c := range s.changes() {
		sign := "+"
		if c.Gone {
			sign = "-"
		}
		list = append(list, sign+strings.Replace(string(c.Entry), strconv.FormatInt(c.Place, 10)+",", "", 1))
	}
	s.run("COMMIT")
	return strings.Join(list, " ")
}

// changes gives what was told.
func (s *shard) changes() (list []EntryChange) {
	s.Helper()
	for more := true; more; {
		row := s.run(reportedSQL)[0]
		var err error
		if list, err = ReadReport(list, []byte(row[0]), false); err != nil {
			s.Fatalf("ReadTold(%.200q) = %v, want no error", row[0], err)
		}
		more = row[1] == "t"
	}
	return list
}

func TestReports(t *testing.T) {
	s := newShard(t, `CREATE TABLE users (id bigserial PRIMARY KEY, email text UNIQUE, name text, "Found" int, deleted bool DEFAULT false);
		CREATE UNIQUE INDEX by_name ON users (lower(name), "Found") WHERE NOT deleted;
		CREATE TABLE cards (user_id bigint REFERENCES users ON DELETE CASCADE, number numeric UNIQUE, price money UNIQUE)`)
	for _, c := range []struct{ sql, want string }{
		{"INSERT INTO users (email) VALUES ('a@x'), ('b@x'), (NULL)", "+(1,a@x) +(2,b@x)"},
		{"UPDATE users SET name = 'Ann' WHERE id = 1", ""},
		{`UPDATE users SET "Found" = 5 WHERE id = 1`, "+(1,ann,5)"},
		{"UPDATE users SET deleted = true WHERE id = 1", "-(1,ann,5)"},
		{"UPDATE users SET email = 'c@x' WHERE email = 'a@x'", "-(1,a@x) +(1,c@x)"},
		{"UPDATE users SET email = 'c@x' WHERE email = 'c@x'", ""},
		{"INSERT INTO users (id, email) VALUES (9, 'b@x') ON CONFLICT (email) DO UPDATE SET name = 'Bob'", ""},
		{"INSERT INTO cards VALUES (2, 1.50, 3)", "+(2,1.50) +(2,$3.00)"},
		{"DELETE FROM users WHERE id = 2", "-(2,b@x) -(2,1.50) -(2,$3.00)"},
		{"SAVEPOINT s; INSERT INTO users (email) VALUES ('d@x'); ROLLBACK TO s", ""},
		{`DO 'BEGIN INSERT INTO users (email) VALUES (''d@x''); RAISE division_by_zero; EXCEPTION WHEN division_by_zero THEN NULL; END'`, ""},
	} {
		if got := s.told(c.sql); got != c.want {
			t.Errorf("told by %s\n= %s, want %s", c.sql, got, c.want)
		}
	}
	if _, err := s.query(t.Context(), "SET shardproxy.epoch = 1; INSERT INTO users (email) VALUES ('e@x')"); err == nil ||
		!strings.Contains(err.Error(), "55000") {
		t.Errorf("INSERT without anybody to tell = %v, want 55000", err)
	}
	if got := len(strings.Fields(s.told("INSERT INTO users (email) SELECT n || '@y' FROM generate_series(1, 5000) n; " +
		"UPDATE users SET email = email || 'z' WHERE id > 100"))); got < 10000 {
		t.Errorf("5000 new rows and as many changes told %d entries, want all", got)
	}
}

// TestPlaces: equal values have the same place in the entries of all shards, though each server gives enums numbers of its own. What an
// entry says does not depend on the settings of who writes it, nor on the names of columns.
func TestPlaces(t *testing.T) {
	const table = `CREATE TYPE mood AS ENUM ('sad', 'ok'); ` +
		`CREATE TABLE t (user_id int, e mood, gone mood[], came float8, r timestamptz, n name, rt regtype, k int, p money);
		CREATE UNIQUE INDEX t_i ON t (e, gone, came, r, n, rt, k, p)`
	var told []string
	for _, before := range []string{"", "CREATE TYPE a AS ENUM ('x'); SET datestyle = 'SQL, DMY'; SET extra_float_digits = -5; "} {
		s := newShard(t, before+table)
		s.run("BEGIN; SET LOCAL shardproxy.epoch = 1; SET LOCAL shardproxy.telling = '1'; " +
			"INSERT INTO t VALUES (1, 'ok', '{sad,ok}', 0.30000000000000004, '2024-02-01 00:00+00', 'n', 'text', 5, 1)")
		changes := s.changes()
		s.run("COMMIT")
		if len(changes) != 1 {
			t.Fatalf("told %v, want one entry", changes)
		}
		told = append(told, string(changes[0].Entry))
	}
	if told[0] != told[1] {
		t.Errorf("one shard tells\n%s, another one\n%s", told[0], told[1])
	}
}

// TestReshaped: a column of an index can get another type, or be dropped, between Unwatch and Arm.
func TestReshaped(t *testing.T) {
	s := newShard(t, "CREATE TABLE users (id bigserial PRIMARY KEY, email text UNIQUE, n int); CREATE UNIQUE INDEX by_n ON users (n) WHERE n > 0")
	for _, x := range All(s.schema()) {
		s.run(Unwatch(x.Entries()))
	}
	s.run("ALTER TABLE users DROP n, ALTER email TYPE varchar(100)")
	s.run(Remove("by_n"))
	for _, x := range All(s.schema()) {
		s.run(x.Arm())
		s.run(x.Arm())
	}
	if got := s.told("INSERT INTO users (email) VALUES ('a@x'); UPDATE users SET email = 'b@x'"); got != "+(1,a@x) -(1,a@x) +(1,b@x)" {
		t.Errorf("told %s, want the changes of an entry", got)
	}
}

func TestEntries(t *testing.T) {
	s := newShard(t, "CREATE TABLE users (id bigserial PRIMARY KEY, email text UNIQUE)")
	s.run("SET shardproxy.epoch = 1; SET shardproxy.telling = '1'; INSERT INTO users (email) VALUES ('a@x'), ('b@x')")
	{
		s.run("BEGIN; SET LOCAL shardproxy.telling = '1'; " + (&Index{
			Table: s.schema().Tables[topology.TableName{Schema: "public", Name: "users"}], Unique: &topology.Unique{Name: "users_email_key"},
		}).Tell(nil))
		var came []string
		for _, c := range s.changes() {
			came = append(came, string(c.Entry))
		}
		s.run("SELECT shardproxy_index.users_email_key('{}', " + array(came) + ")")
		s.run("COMMIT")
	}
	const list = `SELECT string_agg(concat_ws(' ', shardproxy_key, email), ', ' ORDER BY 1) FROM shardproxy_index."users_email_key"`
	if got := s.run(list)[0][0]; got != "1 a@x, 2 b@x" {
		t.Errorf("entries = %s, want those of both rows", got)
	}
	s.run("ALTER TABLE users RENAME email TO mail")
	left, lacking := Leftover(s.schema()), Lacking(s.schema())
	if len(left) != 1 || len(lacking) != 1 {
		t.Fatalf("after a column has another name, Leftover = %v and Lacking = %v, want one of each", left, lacking)
	}
	s.run(Remove(left[0]))
	s.run(lacking[0].Make(false))
	s.run(lacking[0].Arm())
	if left, lacking = Leftover(s.schema()), Lacking(s.schema()); len(left)+len(lacking) > 0 {
		t.Errorf("after they were made anew, Leftover = %v and Lacking = %v, want none", left, lacking)
	}
}

// TestDeferrable: until a DEFERRABLE constraint is checked, rows may have equal entries. Each is removed with its own row.
func TestDeferrable(t *testing.T) {
	s := newShard(t, "CREATE TABLE items (user_id int, pos int UNIQUE DEFERRABLE INITIALLY DEFERRED)")
	const change = "SELECT shardproxy_index.items_pos_key("
	s.run("SET shardproxy.epoch = 1; BEGIN")
	if rows := s.run(change + "'{}'::text[], '{\"(7,1,5)\",\"(7,1,5)\",\"(7,1,5)\",\"(7,2,5)\"}')"); rows[0][0] != "items_pos_key" {
		t.Errorf("the change of deferred entries gives %q, want the name of their table", rows[0][0])
	}
	s.run(change + "'{\"(7,1,5)\",\"(7,1,5)\"}', '{}'::text[])")
	if got := s.run("SELECT string_agg(shardproxy_key::text, ' ' ORDER BY 1) FROM shardproxy_index.items_pos_key")[0][0]; got != "1 2" {
		t.Errorf("entries of users %s are left, want one of each", got)
	}
	if _, err := s.query(t.Context(), Defer([]string{"gone", "items_pos_key"}, false)); err == nil || !strings.Contains(err.Error(), "23505") {
		t.Errorf("two rows with the same value = %v, want 23505", err)
	}
	s.run("ROLLBACK")
}

// TestNew: an index that had no entries before stays without them when a change of its table makes it anew.
func TestNew(t *testing.T) {
	schema := func(entries bool, index string, oid uint32) *topology.Schema {
		users := &topology.Table{
			TableName: topology.TableName{Schema: "public", Name: "users"}, Kind: topology.Sharded, KeyType: topology.KeyInt,
			Columns: []topology.Column{{Name: "id"}, {Name: "email"}},
			Uniques: []topology.Unique{{Name: index, OID: oid, Columns: []string{"email"}, Definition: "email"}},
		}
		s := &topology.Schema{Mode: topology.ModeGlobalIndexes, Tables: map[topology.TableName]*topology.Table{users.TableName: users}}
		if entries {
			name := topology.EntriesName("public", index)
			s.Tables[name] = &topology.Table{TableName: name, Entries: "email"}
		}
		return s
	}
	for _, c := range []struct {
		name          string
		before, after *topology.Schema
		want          int
	}{
		{"a column got another type", schema(false, "by_email", 5), schema(false, "by_email", 6), 0},
		{"the same with entries", schema(true, "by_email", 5), schema(false, "by_email", 6), 1},
		{"another name", schema(false, "by_email", 5), schema(false, "by_mail", 5), 0},
		{"another index", schema(false, "by_email", 5), schema(false, "by_mail", 6), 1},
	} {
		if got := New(c.before, Lacking(c.after)); len(got) != c.want {
			t.Errorf("%s: New gives %d indexes, want %d", c.name, len(got), c.want)
		}
	}
}

// TestOwner: entries follow a table to a new owner, who must be able to write them.
func TestOwner(t *testing.T) {
	s := newShard(t, "CREATE TABLE users (id bigserial PRIMARY KEY, email text UNIQUE)")
	role := "owner_" + s.run("SELECT current_database()")[0][0]
	s.run("CREATE ROLE " + role + "; ALTER TABLE users OWNER TO " + role)
	for _, x := range All(s.schema()) {
		s.run(x.Rearm())
	}
	rows := s.run("SELECT DISTINCT pg_get_userbyid(proowner) FROM pg_proc WHERE proname = 'users_email_key'")
	if len(rows) != 1 || rows[0][0] != role {
		t.Errorf("the functions belong to %v, want %s alone", rows, role)
	}
	s.run("ALTER TABLE users OWNER TO CURRENT_USER")
	for _, x := range All(s.schema()) {
		s.run(x.Rearm())
	}
	s.run("DROP ROLE " + role)
}

// TestFindUsesTheIndex: entries that were just loaded have no statistics yet.
func TestFindUsesTheIndex(t *testing.T) {
	s := newShard(t, "CREATE TABLE users (id int PRIMARY KEY, email text UNIQUE)")
	s.run("INSERT INTO shardproxy_index.users_email_key SELECT i, i, i FROM generate_series(1, 20000) i")
	s.run("PREPARE find AS " + Caller{}.Find("users_email_key", []byte("{}")).SQL)
	places := make([]string, 500)
	for i := range places {
		places[i] = strconv.Itoa(i)
	}
	for _, line := range s.run("EXPLAIN EXECUTE find('{" + strings.Join(places, ",") + "}')") {
		if strings.Contains(line[0], "Seq Scan") {
			t.Errorf("the plan for 500 places has %s", line[0])
		}
	}
}
