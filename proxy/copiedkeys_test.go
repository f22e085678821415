package proxy

import (
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"

	"shardproxy/topology"
)

// TestForeignKeysWhileRowsMove deletes rows to which others refer, while a shard has copies of these others that may be older than the rows.
func TestForeignKeysWhileRowsMove(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	from, to, far := itoa(k.keyOn(0, 0)), itoa(k.keyOn(1, 0)), itoa(k.keyOn(2, 0))
	for _, sql := range []string{
		"CREATE TABLE albums (user_id bigint, id int PRIMARY KEY)",
		"CREATE TABLE photos (user_id bigint, id int PRIMARY KEY, album_id int NOT NULL REFERENCES albums ON DELETE CASCADE, name text UNIQUE)",
		"CREATE TABLE tags (user_id bigint, photo_id int REFERENCES photos ON DELETE CASCADE)",
		"CREATE TABLE likes (user_id bigint, photo_id int NOT NULL REFERENCES photos ON DELETE CASCADE)",
		"CREATE TABLE notes (user_id bigint, id int PRIMARY KEY, album_id int REFERENCES albums ON DELETE CASCADE, parent_id int REFERENCES notes)",
		"CREATE TABLE lines (id int PRIMARY KEY, note_id int NOT NULL REFERENCES notes " +
			"ON DELETE CASCADE, photo_id int NOT NULL REFERENCES photos ON DELETE CASCADE)",
		"CREATE TABLE counts (user_id bigint PRIMARY KEY, photos int)",
		"CREATE FUNCTION count_photos() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN UPDATE counts " +
			"SET photos = photos - 1 WHERE user_id = " + far + "; RETURN NULL; END'",
		"CREATE TRIGGER count AFTER DELETE ON photos FOR EACH ROW EXECUTE FUNCTION count_photos()",
		"INSERT INTO albums VALUES (" + far + ", 1), (" + far + ", 2)",
		"INSERT INTO counts VALUES (" + far + ", 3)",
		"INSERT INTO photos VALUES (" + from + ", 10, 1, 'a'), (" + from + ", 11, 1, 'b'), (" + to + ", 12, 1, 'c')",
		"INSERT INTO notes VALUES (" + from + ", 1, 1, NULL), (" + from + ", 2, 1, 1), (" + from + ", 3, 2, NULL)",
		"INSERT INTO lines VALUES (1, 3, 11), (2, 3, 10)",
		"INSERT INTO likes VALUES (" + far + ", 10), (" + to + ", 11), (" + from + ", 12)",
	} {
		c.does(sql)
	}
	k.srv.Publish(k.apply(topology.SetMoving{Moving: topology.Moving{ID: 1, Source: "s1", Target: "s2", Ranges: k.srv.Snapshot().Ranges()[0:1]}}))
	k.ask(1, "SET session_replication_role = replica; INSERT INTO photos VALUES ("+from+", 10, 1, 'a'), ("+from+", 11, 1, 'b');"+
		`INSERT INTO shardproxy_index."photos/here" VALUES (10, `+from+"), (11, "+from+");"+
		"INSERT INTO notes VALUES ("+from+", 1, 1, NULL), ("+from+", 2, 1, 1), ("+from+", 3, 2, NULL);"+
		`INSERT INTO shardproxy_index."notes/here" VALUES (1, `+from+"); INSERT INTO lines VALUES (1, 3, 11), (2, 3, 11); SELECT 1")

	c.want("UPDATE photos SET album_id = 2 WHERE id = 10", "C:UPDATE 1 Z:I") // the copy does not know of it yet
	c.want("DELETE FROM albums WHERE id = 1", "C:DELETE 1 Z:I")
	c.want("SELECT id, album_id, name FROM photos", "T D:10,2,a C:SELECT 1 Z:I")
	c.want("SELECT photo_id FROM likes", "T D:10 C:SELECT 1 Z:I")
	c.want("SELECT id FROM notes", "T D:3 C:SELECT 1 Z:I")
	c.want("SELECT id FROM lines", "T D:2 C:SELECT 1 Z:I")
	c.want("SELECT photos FROM counts", "T D:1 C:SELECT 1 Z:I")
	c.want("INSERT INTO photos VALUES ("+far+", 20, 2, 'a')", "E:23505 Z:I")
	if got := k.ask(1, "SELECT id FROM photos UNION ALL SELECT id FROM shardproxy_index.\"photos/here\" "+
		"UNION ALL SELECT id FROM notes UNION ALL SELECT id FROM lines ORDER BY 1"); strings.Join(got, " ") != "1 1 2 2 3 10 10 11 11" {
		t.Errorf("the copies are %v, want all of them, until the mover changes them", got)
	}
	k.atRest()
}

// TestCascadeBehindACutover deletes a parent during a hold. The cascade waits for the cutover, after which the copies are on the old owner.
func TestCascadeBehindACutover(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	from, far := itoa(k.keyOn(0, 0)), itoa(k.keyOn(2, 0))
	photo := "INSERT INTO photos VALUES (" + from + ", 1)"
	for _, sql := range []string{
		"CREATE TABLE albums (user_id bigint, id int PRIMARY KEY)",
		"CREATE TABLE photos (user_id bigint, album_id int REFERENCES albums ON DELETE CASCADE)",
		"CREATE TABLE counts (user_id bigint PRIMARY KEY, photos int)",
		"CREATE FUNCTION count_photos() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN UPDATE counts " +
			"SET photos = photos - 1 WHERE user_id = " + far + "; RETURN NULL; END'",
		"CREATE TRIGGER count AFTER DELETE ON photos FOR EACH ROW EXECUTE FUNCTION count_photos()",
		"INSERT INTO albums VALUES (" + far + ", 1)",
		"INSERT INTO counts VALUES (" + far + ", 1)",
		photo,
	} {
		c.does(sql)
	}
	k.ask(1, "SET session_replication_role = replica; "+photo+"; SELECT 1")
	k.held()
	c.send(&pgproto3.Query{String: "DELETE FROM albums WHERE user_id = " + far})
	waitFor(t, "the cascade waits for the cutover", func() bool { return k.srv.Stats.Held.Load() == 1 })
	k.flip()
	if got := c.answer("Z"); got != "C:DELETE 1 Z:I" {
		t.Errorf("DELETE = %s, want C:DELETE 1 Z:I", got)
	}
	c.want("SELECT photos FROM counts", "T D:0 C:SELECT 1 Z:I")
	if copies, rows := k.count(0, "SELECT 1 FROM photos"), k.count(1, "SELECT 1 FROM photos"); copies != 1 || rows != 0 {
		t.Errorf("the old owner has %d copies and the new owner %d rows, want 1 and 0", copies, rows)
	}
	k.atRest()
}

// TestReferenceRowsWhileRowsMove changes rows of a reference table to which rows refer of which a shard has copies.
func TestReferenceRowsWhileRowsMove(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	from, far := itoa(k.keyOn(0, 0)), itoa(k.keyOn(2, 0))
	rows := "INSERT INTO photos VALUES (" + from + ", 10, 1, NULL), (" + from + ", 11, 2, NULL), (" + from + ", 12, 3, 4)"
	for _, sql := range []string{
		"CREATE TABLE albums (user_id bigint, id int PRIMARY KEY)",
		"CREATE TABLE kinds (id int PRIMARY KEY, album_id int REFERENCES albums ON DELETE CASCADE)",
		"CREATE TABLE photos (user_id bigint, id int, kind int REFERENCES kinds ON DELETE CASCADE " +
			"ON UPDATE CASCADE, other int REFERENCES kinds ON DELETE SET NULL)",
		"INSERT INTO albums VALUES (" + far + ", 1)",
		"INSERT INTO kinds VALUES (1, 1), (2, NULL), (3, NULL), (4, NULL)",
		rows,
	} {
		c.does(sql)
	}
	k.srv.Publish(k.apply(topology.SetMoving{Moving: topology.Moving{ID: 1, Source: "s1", Target: "s2", Ranges: k.srv.Snapshot().Ranges()[0:1]}}))
	k.ask(1, "SET session_replication_role = replica; "+rows+"; SELECT 1")

	c.want("UPDATE photos SET kind = 3 WHERE id = 10", "C:UPDATE 1 Z:I") // the copy does not know of it yet
	c.want("DELETE FROM albums WHERE id = 1", "C:DELETE 1 Z:I")
	c.want("DELETE FROM kinds WHERE id IN (2, 4)", "C:DELETE 2 Z:I")
	c.want("BEGIN; UPDATE kinds SET id = 5 WHERE id = 3", "C:BEGIN C:UPDATE 1 Z:T")
	c.want("SELECT id, kind, other IS NULL FROM photos ORDER BY id", "T D:10,5,t D:12,5,t C:SELECT 2 Z:T")
	c.want("COMMIT", "C:COMMIT Z:I")
	if got := strings.Join(k.ask(1, "SELECT concat(id, ':', kind, ':', other) FROM photos ORDER BY id"), " "); got != "10:1: 11:2: 12:3:4" {
		t.Errorf("the copies are %s, want them as they were, until the mover changes them", got)
	}
	k.atRest()
}

// TestOrphanKeepsItsShard changes the shard key of a row without a parent, which NOT VALID has let stay.
func TestOrphanKeepsItsShard(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	from, to := itoa(k.keyOn(0, 0)), itoa(k.keyOn(1, 0))
	c.does("CREATE TABLE albums (user_id bigint, id int PRIMARY KEY)")
	c.does("CREATE TABLE photos (user_id bigint, album_id int)")
	c.does("INSERT INTO photos VALUES (" + from + ", 1)")
	c.does("ALTER TABLE photos ADD FOREIGN KEY (album_id) REFERENCES albums NOT VALID")
	c.want("UPDATE photos SET user_id = "+to, "E:0A000 Z:I")
	c.want("UPDATE photos SET album_id = NULL, user_id = "+to, "C:UPDATE 1 Z:I")
	k.atRest()
}

// TestConcurrentDetachOfReferencedPartition: the statement is refused before any shard has detached the partition.
func TestConcurrentDetachOfReferencedPartition(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	c.does("CREATE TABLE albums (user_id bigint, id int PRIMARY KEY) PARTITION BY RANGE (id)")
	c.does("CREATE TABLE early PARTITION OF albums FOR VALUES FROM (0) TO (9)")
	c.does("CREATE TABLE photos (user_id bigint, album_id int REFERENCES albums)")
	c.does("INSERT INTO albums VALUES (1, 1); INSERT INTO photos VALUES (2, 1); DELETE FROM photos")
	c.fails("ALTER TABLE albums DETACH PARTITION early CONCURRENTLY", "0A000")
	c.does("ALTER TABLE albums DETACH PARTITION early")
}

// TestKeysThatAreUsedAgain drops the last foreign key to a table while another transaction adds one.
func TestKeysThatAreUsedAgain(t *testing.T) {
	k := newKit(t)
	c, other := k.connect(), k.connect()
	for _, sql := range []string{
		"CREATE TABLE albums (user_id bigint, id int PRIMARY KEY)",
		"CREATE TABLE photos (user_id bigint, album_id int REFERENCES albums)",
		"CREATE TABLE films (user_id bigint, album_id int)",
		"BEGIN",
		"ALTER TABLE films ADD FOREIGN KEY (album_id) REFERENCES albums",
	} {
		c.does(sql)
	}
	other.send(&pgproto3.Query{String: "DROP TABLE photos"})
	waitFor(t, "DROP TABLE waits for the other transaction", func() bool {
		return k.count(0, "SELECT pid FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock'") > 0
	})
	c.want("COMMIT", "C:COMMIT Z:I")
	if got := other.answer("Z"); got != "C:DROP TABLE Z:I" {
		t.Errorf("DROP TABLE: %s", got)
	}
	c.want("INSERT INTO films VALUES (1, 1)", "E:23503 Z:I")
	k.atRest()
}
