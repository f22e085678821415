package proxy

import "testing"

// TestDatabaseName shows the name by which the client has connected, though the databases of the shards have others.
func TestDatabaseName(t *testing.T) {
	c := newKit(t).connect()
	for _, sql := range []string{
		"SELECT current_database()",
		"SELECT current_catalog",
		"SELECT datname FROM pg_database WHERE datname = 'app' AND has_database_privilege(datname, 'CONNECT') AND pg_database_size(datname) > 0",
		"SELECT datname FROM pg_stat_activity WHERE pid = pg_backend_pid()",
		"SELECT table_catalog FROM information_schema.tables WHERE table_name = 't' AND table_catalog = current_database()",
		"SELECT DISTINCT constraint_catalog FROM information_schema.table_constraints",
	} {
		if got := c.value(sql); got != "app" {
			t.Errorf("%s gave %q, want app", sql, got)
		}
	}
}
