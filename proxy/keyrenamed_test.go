package proxy

import (
	"testing"

	"shardproxy/proxy/cluster"
)

// TestKeyRenamedBeside has another proxy give a shard key another name while key ranges move: the texts of this one still have the old name in the conditions
// that leave out rows of other shards.
func TestKeyRenamedBeside(t *testing.T) {
	k, _, moves := twice(t)
	if err := k.srv.Schema.Reload(t.Context()); err != nil {
		t.Fatal(err)
	}
	other := k.beside(func(*cluster.Config) {})
	moves()
	other.srv.Publish(k.srv.Snapshot())
	c, names := k.connect(), other.connect()
	names.does("ALTER TABLE t RENAME COLUMN user_id TO owner")
	c.want("UPDATE t SET v = 'newer' WHERE owner > 0", "C:UPDATE 3 Z:I")
	names.does("ALTER TABLE t RENAME COLUMN owner TO payer")
	c.want("SELECT v FROM t WHERE payer > 0", "T D:newer D:newer D:newer C:SELECT 3 Z:I")
	names.does("ALTER TABLE t RENAME COLUMN payer TO owner")
	c.want("SELECT 1; SELECT count(*), max(v) FROM t WHERE owner > 0", "T D:1 C:SELECT 1 E:40001 Z:I")
	c.want("SELECT count(*), max(v) FROM t WHERE owner > 0", "T D:3,newer C:SELECT 1 Z:I")
	c.want("SELECT v FROM t WHERE payer > 0", "E:42703 Z:I")
	names.does("ALTER TABLE t RENAME COLUMN owner TO payer")
	c.want("BEGIN", "C:BEGIN Z:T")
	c.want("SELECT v FROM t WHERE payer > 0", "E:40001 Z:E")
	c.want("ROLLBACK", "C:ROLLBACK Z:I")
	c.want("SELECT v FROM t WHERE payer > 0", "T D:newer D:newer D:newer C:SELECT 3 Z:I")
	k.atRest()
}
