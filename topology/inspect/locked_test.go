package inspect

import (
	"testing"

	"shardproxy/internal/sqlstate"
	"shardproxy/topology"
)

// TestReloadBesideLocks reads the whole schema while another transaction locks a table. The read waits only if the table has changed since the last one.
func TestReloadBesideLocks(t *testing.T) {
	c := newChanging(t, 1)
	c.begin()
	c.must(`CREATE SCHEMA shardproxy_index;
		CREATE TABLE busy (id int PRIMARY KEY CHECK (id > 0), n int, twice int GENERATED ALWAYS AS (2 * id) STORED);
		CREATE TABLE free (id int); ALTER TABLE free ENABLE ROW LEVEL SECURITY; CREATE POLICY p ON free USING (id IN (SELECT id FROM busy));
		CREATE VIEW joined AS SELECT id FROM busy JOIN free USING (id);
		CREATE FUNCTION keep() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END';
		CREATE TRIGGER keep BEFORE INSERT ON busy FOR EACH ROW WHEN (NEW.id > 1) EXECUTE FUNCTION keep(); COMMIT`)
	query := Over(c.other.PgConn())
	for _, test := range []struct {
		change string
		waits  bool
	}{
		{"CREATE TABLE apart (id int PRIMARY KEY)", false},
		{"CREATE FUNCTION one() RETURNS int LANGUAGE sql AS 'SELECT 1'", false},
		{"ALTER TABLE busy ADD user_id int", true},
		{"CREATE UNIQUE INDEX ON busy (n)", true},
		{"CREATE OR REPLACE FUNCTION keep() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END'", true},
		{"CREATE OR REPLACE VIEW joined AS SELECT id FROM busy LEFT JOIN free USING (id)", true},
		{"ALTER TABLE free RENAME TO renamed", true},
	} {
		known := c.committed(nil)
		c.must(test.change)
		want := c.committed(nil)
		c.must("BEGIN; ALTER TABLE busy ADD uncommitted int")
		if _, err := query(t.Context(), "BEGIN; SET LOCAL lock_timeout = 20; "+ReadSettings); err != nil {
			t.Fatal(err)
		}
		got, err := UpdateSchema(t.Context(), query, known, topology.DefaultKeyRules(), nil)
		if test.waits != sqlstate.Is(err, "55P03") || !test.waits && (err != nil || !got.Same(want)) {
			t.Errorf("after %s: error %v, want a lock timeout: %t, or else the committed schema", test.change, err, test.waits)
		}
		if _, err := query(t.Context(), "ROLLBACK"); err != nil {
			t.Fatal(err)
		}
		c.must("ROLLBACK")
	}
}
