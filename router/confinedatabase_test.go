package router

import "testing"

func TestNameDatabase(t *testing.T) {
	for sql, want := range map[string]string{
		"select current_catalog": `SELECT 'app@s1'::pg_catalog.name AS "current_catalog"`,
		"SELECT pg_catalog.current_database(), current_database() AS c": "SELECT 'app@s1'::pg_catalog.name AS current_database, " +
			"'app@s1'::pg_catalog.name AS c",
		"SELECT 1 WHERE current_database() = $1 OR 'x' = current_database()": "SELECT 1 WHERE 'app@s1'::pg_catalog.name = $1 OR 'x' = " +
			"'app@s1'::pg_catalog.name",

		"SELECT oid FROM pg_database WHERE datname IN (current_database(), (SELECT current_catalog))": "",
		"SELECT pg_database_size(current_database()), mine.current_database()":                        "",
	} {
		if want == "" {
			want = sql
		}
		got := Confined{SQL: sql}
		if err := got.NameDatabase("app@s1"); err != nil || got.SQL != want {
			t.Errorf("NameDatabase(%q) = %q, %v, want %q", sql, got.SQL, err, want)
		}
	}
}
