package join

import (
	"errors"
	"strings"
	"testing"

	"shardproxy/internal/pgtest"
	"shardproxy/topology"
)

// TestRowsAreCompared copies changes of a table with a column t, because our statements also call the table t.
func TestRowsAreCompared(t *testing.T) {
	server := pgtest.Start(t)
	server.Exec(t, "postgres", "CREATE DATABASE new")
	j := &Joiner{DSN: func(n topology.Node) string { return server.DSN(n.Database) }}
	a := &addition{Joiner: j}
	for db, s := range map[string]**session{"postgres": &a.old, "new": &a.new} {
		server.Exec(t, db, "CREATE TABLE r (t text, v text)")
		var err error
		if *s, err = j.open(t.Context(), db, topology.Node{Database: db}); err != nil {
			t.Fatal(err)
		}
		defer (*s).close()
	}
	schema := &topology.Schema{Tables: map[topology.TableName]*topology.Table{}}
	name := topology.TableName{Schema: "public", Name: "r"}
	schema.Tables[name] = &topology.Table{TableName: name, Kind: topology.Reference, Columns: []topology.Column{{Name: "t"}, {Name: "v"}}}
	tables := tablesOf(schema, topology.OnEvery)
	for _, sql := range []string{
		"INSERT INTO r SELECT 't' || n, 'v' FROM generate_series(1, 10) n", "UPDATE r SET v = 'w' WHERE t = 't3'",
		"INSERT INTO r VALUES (NULL, NULL), (NULL, 'null')", "UPDATE r SET v = 'x' WHERE t IS NULL", "DELETE FROM r WHERE t = 't4'", "TRUNCATE r",
	} {
		server.Exec(t, "postgres", sql)
		changed, err := a.syncRows(t.Context(), tables)
		if err != nil || len(changed) != 1 {
			t.Errorf("%s: %d tables changed, %v", sql, len(changed), err)
		}
		const all = "SELECT coalesce(string_agg(ROW(r.*)::text, ' ' ORDER BY ROW(r.*)::text), '') FROM r"
		there, err := a.old.column(t.Context(), all)
		if err != nil {
			t.Fatal(err)
		}
		here, err := a.new.column(t.Context(), all)
		if err != nil {
			t.Fatal(err)
		}
		if here[0] != there[0] {
			t.Errorf("%s: %s, want %s", sql, here[0], there[0])
		}
	}
}

// TestRowsPastTriggers copies with a role that may not set session_replication_role, as on some managed services. It
// may only copy tables without triggers and foreign keys.
func TestRowsPastTriggers(t *testing.T) {
	server := pgtest.Start(t)
	server.Exec(t, "postgres", `CREATE ROLE service LOGIN; CREATE TABLE r (t text PRIMARY KEY); CREATE TABLE other (t text REFERENCES r);
		CREATE FUNCTION f() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NULL; END'`)
	schema := &topology.Schema{Tables: map[topology.TableName]*topology.Table{}}
	for _, name := range []topology.TableName{{Schema: "public", Name: "r"}, {Schema: "public", Name: "other"}} {
		schema.Tables[name] = &topology.Table{TableName: name, Kind: topology.Reference, Columns: []topology.Column{{Name: "t"}}}
	}
	for _, c := range []struct{ user, sql, refused string }{
		{"postgres", "", ""},
		{"service", "", "other, r"},
		{"service", "DROP TABLE other; CREATE TABLE other (t text)", ""},
		{"service", "CREATE TRIGGER shardproxy_epoch BEFORE INSERT ON r EXECUTE FUNCTION f()", ""},
		{"service", "CREATE TRIGGER mine BEFORE INSERT ON r EXECUTE FUNCTION f()", "r"},
		{"service", "ALTER TABLE r DISABLE TRIGGER mine", ""},
	} {
		server.Exec(t, "postgres", c.sql)
		j := &Joiner{DSN: func(topology.Node) string { return server.DSNAs(c.user, "", "postgres") }}
		a := &addition{Joiner: j, schema: schema}
		for _, s := range []**session{&a.old, &a.new} {
			var err error
			if *s, err = j.open(t.Context(), "s", topology.Node{}); err != nil {
				t.Fatal(err)
			}
			defer (*s).close()
		}
		err := a.pastTriggers(t.Context(), tablesOf(a.schema, topology.OnEvery))
		refusal, _ := errors.AsType[*Refusal](err)
		switch {
		case (err != nil) != (c.refused != "") ||
			c.refused != "" && (refusal == nil || refusal.Code != noPrivilege || !strings.Contains(refusal.Message, ": "+c.refused+" (")):
			t.Errorf("%s, as %s: %v, want %q refused", c.sql, c.user, err, c.refused)
		case (a.asReplica != "") != (c.user == "postgres"):
			t.Errorf("%s, as %s: asReplica is %q", c.sql, c.user, a.asReplica)
		}
	}
}
