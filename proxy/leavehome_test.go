package proxy

import (
	"fmt"
	"testing"
)

// TestWriteWhileHomeIsLeft writes a table while the foreign key is dropped by which its rows live with others: the new
// row is on all shards, as the others are then.
func TestWriteWhileHomeIsLeft(t *testing.T) {
	k := placing(t)
	c, writer, dropper := k.connect(), k.connect(), k.connect()
	c.does("CREATE TABLE projects (id int PRIMARY KEY, user_id int NOT NULL)")
	c.does("CREATE TABLE tracks (id int PRIMARY KEY, project int NOT NULL CONSTRAINT home REFERENCES projects ON DELETE CASCADE)")
	c.does("INSERT INTO projects SELECT i, i FROM generate_series(1, 10) i")
	c.does("INSERT INTO tracks SELECT i, i FROM generate_series(1, 10) i")
	writer.does("BEGIN")
	writer.does("INSERT INTO tracks VALUES (11, 1)")
	dropped := dropper.ask("ALTER TABLE tracks DROP CONSTRAINT home")
	waitFor(t, "the statement waits for the table", func() bool { return k.running("ALTER TABLE tracks") > 0 })
	written := c.ask("INSERT INTO tracks VALUES (12, 2)")
	waitFor(t, "the second row waits", func() bool { return k.running("INSERT INTO tracks") > 0 || k.srv.Stats.Held.Load() > 0 })
	writer.does("COMMIT")
	if got := <-dropped; got != "C:ALTER TABLE Z:I" {
		t.Errorf("the foreign key is dropped: %s", got)
	}
	if got := <-written; got != "C:INSERT 0 1 Z:I" {
		t.Errorf("the second row: %s", got)
	}
	for shard := range kitShards {
		if got := fmt.Sprint(k.ask(shard, "SELECT count(*) FROM tracks")); got != "[12]" {
			t.Errorf("shard %d has %s tracks, want 12", shard+1, got)
		}
	}
	if rules := k.srv.Snapshot().Rules; rules.Holds() {
		t.Errorf("the rules are %v behind the statement", rules.Explicit)
	}
}
