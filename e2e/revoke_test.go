package e2e

import (
	"strings"
	"testing"
)

// chosenTables has two tables that the proxy shards by owner_id and page_id, and a child table.
var chosenTables = []string{
	"CREATE TABLE users (id int PRIMARY KEY)",
	"CREATE TABLE rights (id int PRIMARY KEY, code text)",
	"CREATE TABLE pages (id int PRIMARY KEY, owner_id int REFERENCES users, title text)",
	"CREATE TABLE grants (id serial PRIMARY KEY, page_id int NOT NULL REFERENCES pages DEFERRABLE INITIALLY DEFERRED, " +
		"code text, right_id int, edits int DEFAULT 0)",
	"CREATE TABLE remarks (id int PRIMARY KEY, grant_id int NOT NULL REFERENCES grants ON DELETE CASCADE, right_id int)",
	"CREATE FUNCTION edited() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.edits := OLD.edits + 1; RETURN NEW; END'",
	"CREATE TRIGGER edited BEFORE UPDATE ON grants FOR EACH ROW EXECUTE FUNCTION edited()",
	"INSERT INTO users SELECT generate_series(1, 8)",
	"INSERT INTO rights VALUES (1, 'c0'), (2, 'c1')",
	"INSERT INTO pages SELECT g, g FROM generate_series(1, 8) g",
	"INSERT INTO grants (page_id, code) SELECT g, 'c' || g % 2 FROM generate_series(1, 8) g",
	"INSERT INTO remarks SELECT g, g FROM generate_series(1, 8) g",
}

const backfill = "UPDATE grants SET right_id = (SELECT id FROM rights r WHERE r.code = grants.code ORDER BY r.code LIMIT 1)"

// TestChoiceIsTakenBack runs statements that the placements of chosenTables would refuse. A rollback brings these placements back.
func TestChoiceIsTakenBack(t *testing.T) {
	needCluster(t)
	d := inSchema(t, "revoked")
	d.compareEach(chosenTables...)
	after := []string{"SELECT * FROM grants", "SELECT * FROM remarks", "SHOW lock_timeout", "SHOW row_security"}
	for i, statements := range [][]string{
		{backfill},
		{"INSERT INTO grants (page_id) VALUES (3)", backfill, "INSERT INTO grants (page_id) VALUES (9)", "INSERT INTO pages VALUES (9, 1)"},
		{"ALTER TABLE grants ADD n int", "UPDATE grants SET page_id = (SELECT max(id) FROM pages WHERE owner_id <> grants.id)"},
		{"UPDATE remarks SET right_id = (SELECT id FROM rights WHERE id = grant_id ORDER BY code LIMIT 1)"},
		{"DO 'BEGIN " + backfill + "; END'"},
		{"SELECT id FROM grants WHERE page_id IN (1, 2, 3, 4, 5) ORDER BY id OFFSET 1 FOR UPDATE"},
		{"SELECT id FROM grants WHERE page_id IN (1, 2, 3, 4, 5) ORDER BY id OFFSET 2 FOR UPDATE"},
		{"ALTER TABLE remarks ADD n bigint DEFAULT nextval('grants_id_seq')", "ALTER TABLE remarks DROP n"},
		{"PREPARE fill AS " + backfill, "EXECUTE fill"},
	} {
		d.run = variants[i%2].run
		d.compareEach("BEGIN")
		d.compareEach(append(statements, after...)...)
		d.compareEach("ROLLBACK")
		wantTable(t, d.proxy, "grants", "sharded revoked.grants by page_id")
	}
	d.compareEach(backfill + " WHERE 1 / (id - id) = 1")
	wantTable(t, d.proxy, "grants", "sharded revoked.grants by page_id")
	d.run = variants[1].run
	d.compareEach(backfill, "DELETE FROM grants WHERE id = 2", "BEGIN", "SET CONSTRAINTS ALL IMMEDIATE", "DELETE FROM pages WHERE id = 1", "ROLLBACK")
	d.compareEach(after...)
	wantTable(t, d.proxy, "grants", "reference revoked.grants")
	wantTable(t, d.proxy, "pages", "sharded revoked.pages by owner_id")
}

// TestChoiceStays checks the cases in which a refusal stands.
func TestChoiceStays(t *testing.T) {
	needCluster(t)
	d := inSchema(t, "stays")
	d.compareEach(chosenTables...)
	for _, before := range []string{
		"SET TRANSACTION ISOLATION LEVEL REPEATABLE READ",
		"ALTER TABLE grants SET (shardproxy.key = page_id)",
		"ALTER TABLE remarks SET (shardproxy.parent = grant_id)",
		"ALTER TABLE grants ALTER code SET STORAGE EXTERNAL; UPDATE grants SET code = repeat('x', 4200000)",
	} {
		d.proxy.must(t, "BEGIN; "+before)
		got := d.proxy.simple(&entry{sql: backfill})
		if line, refused := got.refusal(); !refused || !strings.Contains(line, "LIMIT") {
			t.Errorf("after %s: %v, want the refusal of LIMIT", before, got.lines)
		}
		d.proxy.must(t, "ROLLBACK")
	}
}

// TestDropOfChosenKey drops the column by which a table is a child, while other tables refer to it.
func TestDropOfChosenKey(t *testing.T) {
	needCluster(t)
	d := inSchema(t, "dropped")
	d.compareEach(
		"CREATE TABLE users (id int PRIMARY KEY)",
		"CREATE TABLE clubs (id int PRIMARY KEY, creator_id int NOT NULL REFERENCES users ON DELETE CASCADE, name text UNIQUE)",
		"CREATE TABLE follows (user_id int NOT NULL, club_id int NOT NULL REFERENCES clubs ON DELETE CASCADE)",
		"CREATE TABLE badges (id int PRIMARY KEY, club_id int NOT NULL REFERENCES clubs ON DELETE CASCADE)",
		"INSERT INTO users SELECT generate_series(1, 8)",
		"INSERT INTO clubs SELECT g, 9 - g, g FROM generate_series(1, 8) g",
		"INSERT INTO follows SELECT g, g FROM generate_series(1, 8) g",
		"INSERT INTO badges SELECT g, g FROM generate_series(1, 8) g",
		"ALTER TABLE clubs DROP creator_id",
		"INSERT INTO follows VALUES (1, 9)", "INSERT INTO clubs VALUES (9, '3')", "DELETE FROM clubs WHERE id < 4",
		"SELECT * FROM follows", "SELECT * FROM badges b JOIN clubs c ON c.id = b.club_id",
	)
	wantTable(t, d.proxy, "clubs", "sharded dropped.clubs by id")
}

// TestTriggerFollowsPlacement makes single tables of the tables of a trigger, which can then catch the error of its own statement.
func TestTriggerFollowsPlacement(t *testing.T) {
	needCluster(t)
	d := inSchema(t, "refitted")
	d.compareEach(
		"CREATE TABLE crates (name text PRIMARY KEY)",
		"CREATE TABLE jars (label text PRIMARY KEY, crate text REFERENCES crates)",
		`CREATE FUNCTION pack() RETURNS trigger LANGUAGE plpgsql AS
			'BEGIN INSERT INTO crates VALUES (NEW.crate); RETURN NEW; EXCEPTION WHEN unique_violation THEN RETURN NEW; END'`,
		"CREATE TRIGGER pack BEFORE INSERT ON jars FOR EACH ROW EXECUTE FUNCTION pack()",
	)
	d.proxy.must(t, "ALTER TABLE jars SET (shardproxy.single); ALTER TABLE crates SET (shardproxy.single)")
	d.compareEach("INSERT INTO jars VALUES ('a', 'one'), ('b', 'one')")
	d.proxy.must(t, "ALTER TABLE crates SET (shardproxy.key = name)")
	d.compareEach("INSERT INTO jars VALUES ('c', 'two'), ('d', 'three')", "SELECT * FROM crates")
}

// TestMigrationBesideOpenMigration changes the schema while another transaction has locked unrelated tables.
func TestMigrationBesideOpenMigration(t *testing.T) {
	needCluster(t)
	s, other := inSchema(t, "beside").proxy, connect(t, proxyDSN)
	s.must(t, "CREATE TABLE held (id int PRIMARY KEY, user_id int, code text UNIQUE); CREATE VIEW shown AS SELECT id FROM held")
	s.must(t, "CREATE TABLE pinned (user_id int, held_id int REFERENCES held); CREATE TABLE moved (id int PRIMARY KEY, k int NOT NULL)")
	other.must(t, "BEGIN; ALTER TABLE beside.held ADD n int; DROP TABLE beside.pinned")
	defer other.must(t, "ROLLBACK")
	for _, sql := range []string{
		"SET lock_timeout = '20s'",
		"CREATE FUNCTION one() RETURNS int LANGUAGE sql AS 'SELECT 1'",
		"ALTER TABLE moved SET (shardproxy.key = k)",
		"INSERT INTO moved VALUES (one(), 2)",
	} {
		s.must(t, sql)
	}
	wantTable(t, other, "beside.held", "sharded beside.held by user_id")
	wantTable(t, s, "moved", "sharded beside.moved by k")
}
