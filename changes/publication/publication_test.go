package publication

import (
	"os"
	"testing"

	"github.com/google/go-cmp/cmp"

	"shardproxy/internal/pgtest"
	"shardproxy/topology/inspect"
)

func TestMain(m *testing.M) { os.Exit(pgtest.Main(m)) }

const tables = `CREATE SCHEMA "Odd one"; CREATE SCHEMA other; CREATE TYPE mood AS ENUM ('sad');
	CREATE TABLE users (id int PRIMARY KEY, "Name" text, at timestamptz, secret text);
	CREATE TABLE "Odd one"."a ""b" (id int); CREATE TABLE child () INHERITS ("Odd one"."a ""b");
	CREATE TABLE log (id int) PARTITION BY RANGE (id); CREATE TABLE log_rest PARTITION OF log DEFAULT;`

// describeSQL is what PostgreSQL itself tells of the publications.
const describeSQL = `SET TimeZone = UTC; SET DateStyle = ISO; RESET search_path;
	SELECT to_jsonb(p) - 'oid' FROM pg_publication p WHERE pubname !~ '^shardproxy_' ORDER BY pubname;
	SELECT t::text FROM pg_publication_tables t WHERE pubname !~ '^shardproxy_' ORDER BY 1`

func TestDifferencesMakeDatabasesAlike(t *testing.T) {
	published := `CREATE PUBLICATION everything FOR ALL TABLES; CREATE PUBLICATION "No one" WITH (publish = '');
		CREATE PUBLICATION alone FOR TABLE ONLY "Odd one"."a ""b", users WITH (publish = 'insert, truncate');
		CREATE PUBLICATION family FOR TABLE "Odd one"."a ""b", log WITH (publish_via_partition_root);
		CREATE PUBLICATION given; CREATE ROLE "Heir"; ALTER PUBLICATION given OWNER TO "Heir"; ALTER PUBLICATION alone OWNER TO "Heir";
		CREATE PUBLICATION shardproxy_move_7 FOR TABLE users;`
	if pgtest.Major(t) >= 15 {
		published += `CREATE PUBLICATION filtered FOR TABLE users (id, "Name") ` +
			`WHERE (at > '2020-03-04 05:06+00' AND "Name" <> 'it''s 5%'), child WHERE (id > 0);
			CREATE PUBLICATION schemas FOR TABLES IN SCHEMA "Odd one", other; CREATE PUBLICATION mixed FOR TABLES IN SCHEMA "Odd one", TABLE users;`
	}
	if pgtest.Major(t) >= 18 {
		published += "CREATE PUBLICATION computed FOR TABLE users WITH (publish_generated_columns = stored);"
	}
	from := inspect.Over(pgtest.Database(t, tables+published).PgConn())
	to := inspect.Over(pgtest.Database(t, tables+"CREATE PUBLICATION given; CREATE PUBLICATION family FOR TABLE users; CREATE PUBLICATION surplus").PgConn())
	run := func(query inspect.Query, sql string) [][]string {
		t.Helper()
		rows, err := query(t.Context(), sql)
		if err != nil {
			t.Fatalf("%s: %v", sql, err)
		}
		return rows
	}
	differences := func() []Difference {
		t.Helper()
		want, err := Read(t.Context(), from)
		if err != nil {
			t.Fatal(err)
		}
		have, err := Read(t.Context(), to)
		if err != nil {
			t.Fatal(err)
		}
		return have.Differences(want)
	}
	run(from, `SET TimeZone = 'Asia/Tokyo'; SET DateStyle = 'SQL, DMY'; SET search_path = "Odd one"`)
	for _, d := range differences() {
		run(to, d.SQL)
	}
	if left := differences(); len(left) > 0 {
		t.Errorf("Differences = %v after all were mended, want none", left)
	}
	if diff := cmp.Diff(run(from, describeSQL), run(to, describeSQL)); diff != "" {
		t.Errorf("the publications (-want +got):\n%s", diff)
	}
	if rows := run(to, "SELECT pubname FROM pg_publication WHERE pubname ~ '^shardproxy_'"); len(rows) > 0 {
		t.Errorf("the publication of a move was copied: %v", rows)
	}
}
