package proxy

import "testing"

// TestTriggersOfCopies: what a trigger makes of a row of a reference table is the same on all shards, and the shards'
// own triggers fire again for what comes later.
func TestTriggersOfCopies(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	c.want("CREATE TABLE copies (id serial PRIMARY KEY, v text, at timestamptz, r float8)", "N:00000 C:CREATE TABLE Z:I")
	c.want("CREATE FUNCTION touch() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.at := clock_timestamp(); NEW.r := random(); RETURN NEW; END'",
		"C:CREATE FUNCTION Z:I")
	c.want("CREATE TRIGGER touch BEFORE INSERT OR UPDATE ON copies FOR EACH ROW EXECUTE FUNCTION touch()", "C:CREATE TRIGGER Z:I")
	c.want("INSERT INTO copies (v) VALUES ('a'), ('b'), ('c')", "C:INSERT 0 3 Z:I")
	c.want("BEGIN", "C:BEGIN Z:T")
	c.want("INSERT INTO copies (v) SELECT 'd'", "C:INSERT 0 1 Z:T")
	c.want("UPDATE copies SET v = 'x' WHERE id < 3", "C:UPDATE 2 Z:T")
	c.want("DELETE FROM copies WHERE id = 3", "C:DELETE 1 Z:T")
	c.want("COMMIT", "C:COMMIT Z:I")
	want := k.ask(0, "SELECT string_agg(c::text, ' ' ORDER BY id) FROM copies c WHERE at IS NOT NULL AND r IS NOT NULL")
	for shard := 1; shard < kitShards; shard++ {
		if got := k.ask(shard, "SELECT string_agg(c::text, ' ' ORDER BY id) FROM copies c"); got[0] != want[0] {
			t.Errorf("shard %d has %v, want %v", shard, got, want)
		}
	}
	k.atRest()
}
