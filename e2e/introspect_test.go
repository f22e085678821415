package e2e

import (
	"net/url"
	"os/exec"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"shardproxy/internal/postgres"
)

// lookedAt is a schema with foreign keys between sharded tables, to a reference table, and to the table itself. Of some, the rows that are referred to
// may be on other shards.
var lookedAt = []string{
	"CREATE TABLE look_kinds (id int PRIMARY KEY, label text NOT NULL)",
	"CREATE TABLE look_projects (id uuid PRIMARY KEY, user_id bigint NOT NULL, kind int REFERENCES look_kinds, " +
		"parent uuid, code text, region int, UNIQUE (region, code), UNIQUE (user_id, id))",
	"CREATE TABLE look_tracks (user_id bigint NOT NULL, id int, project_id uuid NOT NULL, own_id uuid, " +
		"late_id uuid, region int, code text, PRIMARY KEY (user_id, id), FOREIGN KEY (user_id, own_id) REFERENCES look_projects (user_id, id))",
	"CREATE VIEW look_view AS SELECT user_id, code FROM look_tracks",
}

// strayKeys are the foreign keys to rows of other shards: table and name, columns, the columns of look_projects, and what follows.
var strayKeys = [][4]string{
	{"look_projects ADD CONSTRAINT look_parent", "parent", "id", "ON DELETE SET NULL"},
	{"look_tracks ADD CONSTRAINT look_project", "project_id", "id", "ON DELETE CASCADE"},
	{"look_tracks ADD CONSTRAINT look_late", "late_id", "id", "DEFERRABLE INITIALLY DEFERRED"},
	{"look_tracks ADD CONSTRAINT look_code", "code, region", "code, region", "ON UPDATE CASCADE"},
}

// introspecting are questions of psql, ORMs and other tools about it.
var introspecting = []string{
	"SELECT relname, relkind, nspname FROM pg_class JOIN pg_namespace n ON n.oid = relnamespace WHERE relname LIKE 'look%' ORDER BY 1",
	"SELECT nspname FROM pg_namespace WHERE nspname !~ '^pg_' ORDER BY 1",
	"SELECT schema_name FROM information_schema.schemata WHERE schema_name !~ '^pg_(toast_)?temp' ORDER BY 1",
	"SELECT table_schema, table_name, table_type FROM information_schema.tables " +
		"WHERE table_schema NOT IN ('public', 'information_schema', 'pg_catalog') OR table_name LIKE 'look%' ORDER BY 1, 2",
	"SELECT t.typname FROM pg_type t JOIN pg_class c ON c.oid = t.typrelid WHERE c.relname ~ '^look' ORDER BY 1",
	"SELECT * FROM information_schema.table_constraints WHERE table_name LIKE 'look%' AND constraint_type <> 'CHECK' ORDER BY table_name, constraint_name",
	"SELECT * FROM information_schema.referential_constraints WHERE constraint_name LIKE 'look%' ORDER BY constraint_name",
	"SELECT * FROM information_schema.key_column_usage WHERE table_name LIKE 'look%' ORDER BY constraint_name, ordinal_position",
	"SELECT * FROM information_schema.constraint_column_usage WHERE constraint_name LIKE 'look%' " +
		"AND constraint_name NOT LIKE '%_not_null' ORDER BY table_name, constraint_name, column_name",
	"SELECT * FROM information_schema.constraint_table_usage WHERE constraint_name LIKE 'look%' ORDER BY table_name, constraint_name",
	"SELECT trigger_name, event_object_table FROM information_schema.triggers ORDER BY 1, 2",
	"SELECT information_schema.table_constraints.constraint_name FROM information_schema.table_constraints " +
		"WHERE information_schema.table_constraints.table_name = 'look_projects' AND constraint_type = 'FOREIGN KEY' ORDER BY 1",

	// Django: all constraints of a table
	`SELECT c.conname, array(SELECT a.attname FROM unnest(c.conkey) WITH ORDINALITY k(num, at) JOIN pg_attribute a ` +
		`ON a.attnum = k.num WHERE a.attrelid = c.conrelid ORDER BY k.at),
		c.contype, (SELECT to_table.relname || '.' || to_column.attname FROM pg_attribute to_column JOIN pg_class to_table ON to_table.oid = to_column.attrelid
			WHERE to_column.attrelid = c.confrelid AND to_column.attnum = c.confkey[1]), cl.reloptions
		FROM pg_constraint c JOIN pg_class cl ON cl.oid = c.conrelid WHERE cl.relname = 'look_tracks' ` +
		`AND pg_catalog.pg_table_is_visible(cl.oid) AND c.contype <> 'n' ORDER BY 1`,
	`SELECT a1.attname, c2.relname, a2.attname, con.condeferrable, con.condeferred FROM pg_constraint con ` +
		`LEFT JOIN pg_class c1 ON con.conrelid = c1.oid LEFT JOIN pg_class c2 ON con.confrelid = c2.oid
		LEFT JOIN pg_attribute a1 ON c1.oid = a1.attrelid AND a1.attnum = con.conkey[1] LEFT JOIN pg_attribute a2 ` +
		`ON c2.oid = a2.attrelid AND a2.attnum = con.confkey[1]
		WHERE c1.relname = 'look_tracks' AND con.contype = 'f' AND pg_catalog.pg_table_is_visible(c1.oid) ORDER BY 1, 2, 3`,

	// Rails: foreign keys with their actions
	`SELECT t2.oid::regclass::text AS to_table, c.conname AS name, c.confupdtype AS on_update, ` +
		`c.confdeltype AS on_delete, c.convalidated AS valid, c.condeferrable AS deferrable, c.condeferred AS deferred, c.conkey, c.confkey
		FROM pg_constraint c JOIN pg_class t1 ON c.conrelid = t1.oid JOIN pg_class t2 ON c.confrelid = t2.oid JOIN pg_namespace n ON c.connamespace = n.oid
		WHERE c.contype = 'f' AND t1.relname = 'look_tracks' AND n.nspname = ANY (current_schemas(false)) ORDER BY c.conname`,

	// SQLAlchemy: definitions of foreign keys, to be taken apart
	`SELECT k.relname, r.conname, r.condef, r.conkey FROM pg_catalog.pg_class k LEFT OUTER JOIN (
		SELECT c.conrelid, c.conname, pg_catalog.pg_get_constraintdef(c.oid, true) AS condef, n.nspname, c.conkey
		FROM pg_catalog.pg_constraint c JOIN pg_catalog.pg_class p ON p.oid = c.confrelid JOIN pg_catalog.pg_namespace n ` +
		`ON n.oid = p.relnamespace WHERE c.contype = 'f') r ON r.conrelid = k.oid
		WHERE k.relkind IN ('r', 'p', 'f') AND pg_catalog.pg_table_is_visible(k.oid) ` +
		`AND k.relname IN ('look_projects', 'look_tracks', 'look_kinds') ORDER BY 1, 2`,

	// Prisma and Drizzle: pairs of columns
	`SELECT con.conname, att2.attname AS child, cl.relname AS parent, att.attname AS referred, con.confdeltype, ` +
		`con.confupdtype, row_number() OVER (PARTITION BY con.oid ORDER BY con.at) AS at
		FROM (SELECT unnest(c.conkey) AS parent, unnest(c.confkey) AS child, generate_subscripts(c.conkey, 1) AS at, ` +
		`c.oid, c.confrelid, c.conrelid, c.conname, c.confdeltype, c.confupdtype
			FROM pg_class cl JOIN pg_namespace ns ON cl.relnamespace = ns.oid JOIN pg_constraint c ` +
		`ON c.conrelid = cl.oid WHERE ns.nspname = ANY ('{public}') AND c.contype = 'f') con
		JOIN pg_attribute att ON att.attrelid = con.confrelid AND att.attnum = con.child JOIN pg_class cl ` +
		`ON cl.oid = con.confrelid JOIN pg_attribute att2 ON att2.attrelid = con.conrelid AND att2.attnum = con.parent
		WHERE con.conname LIKE 'look%' ORDER BY con.conname, at`,

	// Hibernate, by the JDBC driver: keys with the index to which they lead
	`SELECT pkc.relname, pka.attname, fkc.relname, fka.attname, pos.n, con.conname, pkic.relname ` +
		`FROM pg_catalog.pg_class pkc, pg_catalog.pg_attribute pka, pg_catalog.pg_class fkc, pg_catalog.pg_attribute fka,
		pg_catalog.pg_constraint con, pg_catalog.generate_series(1, 32) pos(n), pg_catalog.pg_class pkic
		WHERE pkc.oid = pka.attrelid AND pka.attnum = con.confkey[pos.n] AND con.confrelid = pkc.oid ` +
		`AND fkc.oid = fka.attrelid AND fka.attnum = con.conkey[pos.n] AND con.conrelid = fkc.oid
		AND con.contype = 'f' AND pkic.relkind = 'i' AND pkic.oid = con.conindid AND pkc.relname = 'look_projects' ORDER BY con.conname, pos.n`,

	// others
	"SELECT d.deptype, d.refobjid::regclass::text, d.refobjsubid FROM pg_depend d JOIN pg_constraint c " +
		"ON c.oid = d.objid WHERE d.classid = 'pg_constraint'::regclass AND c.conname = 'look_project' ORDER BY 1, 2, 3",
	"SELECT c.conname, c.confdeltype, count(*) FROM pg_constraint c WHERE c.conname LIKE 'look%' AND contype <> 'n' GROUP BY c.oid ORDER BY 1",
	"SELECT c.tableoid::regclass, c.relname FROM pg_class c WHERE c.relname = 'look_tracks'",
	"SELECT proname FROM pg_proc WHERE proname LIKE 'shardproxy%'",
	"SELECT count(*) FROM look_kinds, pg_constraint WHERE conname = 'look_code'",
	"SELECT tgname FROM pg_trigger WHERE NOT tgisinternal AND tgrelid = 'look_projects'::regclass",

	// errors
	"SELECT 1 FROM pg_constraint AS c, pg_catalog.pg_class WHERE nosuch",
	"SELECT 'ä', pg_catalog.pg_get_constraintdef('a', 'b', 'c') FROM pg_class",
	"SELECT pg_get_constraintdef(oid, 1) FROM pg_class",
	"SELECT pg_class.nosuch FROM pg_class",
}

// TestIntrospection compares what psql, pg_dump and ORMs find out about a schema.
func TestIntrospection(t *testing.T) {
	needCluster(t)
	plain, proxied := connect(t, plainDSN), connect(t, proxyDSN)
	for _, sql := range lookedAt {
		plain.must(t, sql)
		proxied.must(t, sql)
	}
	const drop = "DROP TABLE look_kinds, look_projects, look_tracks CASCADE"
	defer plain.must(t, drop)
	defer proxied.must(t, drop)
	for _, side := range []*session{plain, proxied} {
		for _, k := range strayKeys {
			side.mustf(t, "ALTER TABLE %s FOREIGN KEY (%s) REFERENCES look_projects (%s) %s", k[0], k[1], k[2], k[3])
		}
	}

	for _, v := range variants {
		t.Run(v.name, func(t *testing.T) {
			d := &differ{t: t, plain: plain, proxy: proxied, run: v.run}
			for _, sql := range introspecting {
				d.compare(&entry{sql: sql, expect: "equal"})
			}
		})
	}
	t.Run("programs", compareLooks)
}

// compareLooks compares what psql and pg_dump print, and restores the dump.
func compareLooks(t *testing.T) {
	for _, program := range []string{"psql", "pg_dump"} {
		if _, err := exec.LookPath(program); err != nil {
			t.Skipf("%s is not installed", program)
		}
	}
	for _, args := range [][]string{
		{"psql", "-c", `\d look*`},
		{"psql", "-c", `\d+ look_projects`},
		{"psql", "-c", `\dn`},
		{"psql", "-c", `\dt *.look*`},
		{"pg_dump", "--schema-only", "-t", "look*"},
		{"pg_dump", "-t", "look*"},
	} {
		plain, proxied := output(t, plainDSN, args), output(t, proxyDSN, args)
		if diff := cmp.Diff(plain, proxied); diff != "" {
			t.Errorf("%v (-plain +proxy)\n%s", args, diff)
		}
	}
	whole := strings.Join(output(t, proxyDSN, []string{"pg_dump", "--schema-only"}), "\n")
	if !strings.Contains(whole, "CREATE TABLE public.look_projects") || strings.Contains(whole, "shardproxy_") {
		t.Errorf("pg_dump of all schemas has what is ours, or lacks what is not:\n%s", whole)
	}

	empty, err := url.Parse(plainDSN)
	if err != nil {
		t.Fatal(err)
	}
	empty.User = url.User(postgres.Superuser)
	super := connect(t, empty.String())
	super.must(t, "CREATE DATABASE look_restored")
	defer super.must(t, "DROP DATABASE look_restored")
	empty.Path = "/look_restored"
	restore := exec.CommandContext(t.Context(), "psql", "-X", "-q", "-v", "ON_ERROR_STOP=1", "-d", empty.String())
	restore.Stdin = strings.NewReader(strings.Join(output(t, proxyDSN, []string{"pg_dump", "-t", "look*"}), "\n"))
	if out, err := restore.CombinedOutput(); err != nil {
		t.Errorf("restore the dump: %v\n%s", err, out)
	}
}
