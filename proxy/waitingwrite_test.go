package proxy

import "testing"

// TestWaitingWriteKeepsPlacement has an INSERT wait on one shard for a migration, which then tries to make a reference table of the INSERT's table.
func TestWaitingWriteKeepsPlacement(t *testing.T) {
	k := placing(t)
	migration, writer := k.connect(), k.connect()
	migration.does("CREATE TABLE albums (user_id int PRIMARY KEY)")
	migration.does("CREATE TABLE songs (album_id int NOT NULL REFERENCES albums ON DELETE CASCADE)")
	migration.does("INSERT INTO albums VALUES (1)")
	for _, sql := range []string{
		"DROP TABLE albums CASCADE", "ALTER TABLE songs DROP CONSTRAINT songs_album_id_fkey", "ALTER TABLE songs SET (shardproxy.reference)",
	} {
		migration.does("BEGIN; ALTER TABLE songs ADD n int")
		answer := make(chan string, 1)
		go func() { answer <- writer.query("INSERT INTO songs VALUES (1)") }()
		waitFor(t, "the INSERT to wait", func() bool {
			return k.count(0, "SELECT pid FROM pg_stat_activity WHERE wait_event = 'relation' AND query LIKE 'INSERT INTO songs%'") > 0
		})
		migration.fails(sql, "40001")
		migration.does("ROLLBACK")
		if got := <-answer; got != "C:INSERT 0 1 Z:I" {
			t.Fatalf("the INSERT beside %s: %s, want one row", sql, got)
		}
	}
	if got := writer.value("SELECT count(*) FROM songs"); got != "3" {
		t.Errorf("songs has %s rows, want 3", got)
	}
}
