package proxy

import (
	"fmt"
	"testing"
)

// TestOnlyGivenIDsAskOtherShards: without entries, a drawn id leaves the other shards alone, also if the proxy writes the number into the statement.
func TestOnlyGivenIDsAskOtherShards(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	c.does("CREATE TABLE drawn (user_id bigint, id serial PRIMARY KEY, token uuid UNIQUE DEFAULT gen_random_uuid())")
	c.does("ALTER TABLE drawn SET (shardproxy.id_entries = off)")
	readers := func() int {
		return k.count(2,
			"SELECT 1 FROM pg_locks WHERE relation = 'drawn'::regclass AND database = (SELECT oid FROM pg_database WHERE datname = current_database())")
	}
	user := k.keyOn(1, 0)
	c.does("BEGIN")
	c.does(fmt.Sprintf("INSERT INTO drawn (user_id) VALUES (%d)", user))
	c.does(fmt.Sprintf("INSERT INTO drawn VALUES (%d, DEFAULT, DEFAULT), (%[1]d, DEFAULT, DEFAULT)", user))
	c.wantPipe("1 2 C:INSERT 0 1 Z:T", join(run(fmt.Sprintf("INSERT INTO drawn (user_id) VALUES (%d)", user)))...)
	if n := readers(); n != 0 {
		t.Errorf("after ids from defaults another shard has %d locks on the table, want 0", n)
	}
	c.does(fmt.Sprintf("INSERT INTO drawn VALUES (%d, 100)", user))
	if readers() == 0 {
		t.Error("another shard was not asked for a given id")
	}
	c.does("COMMIT")
	c.fails(fmt.Sprintf("INSERT INTO drawn VALUES (%d, 1)", k.keyOn(2, 0)), "23505")
}
