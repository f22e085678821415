package inspect

import (
	"fmt"
	"reflect"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgtype"

	"shardproxy/internal/pgtest"
	"shardproxy/topology"
)

func mustLoad(t testing.TB, conn *pgx.Conn, rules topology.KeyRules) *topology.Schema {
	t.Helper()
	s, err := LoadSchemaAlone(t.Context(), Over(conn.PgConn()), rules)
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func TestLoadTables(t *testing.T) {
	conn := pgtest.Database(t, `
		CREATE TABLE users (id bigint PRIMARY KEY, email text);
		CREATE TABLE projects (id bigserial, gone int, creator_user_id int NOT NULL, name varchar(10) DEFAULT 'x');
		ALTER TABLE projects DROP COLUMN gone;
		CREATE TABLE plans (code text PRIMARY KEY);
		CREATE SCHEMA app;
		CREATE TABLE app."Odd Name" (user_id uuid NOT NULL, sum int GENERATED ALWAYS AS (1 + 1) STORED);
		CREATE VIEW app.mine AS SELECT p.id, lower(u.email) AS email FROM projects p JOIN users u ON u.id = p.creator_user_id;
		CREATE MATERIALIZED VIEW stored AS SELECT count(*) FROM plans;
		CREATE TEMP TABLE passing (user_id int);
		CREATE FUNCTION touched() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END';
		CREATE TRIGGER t BEFORE INSERT ON plans FOR EACH ROW EXECUTE FUNCTION touched();
		CREATE TABLE child (user_id bigint REFERENCES users);
		CREATE TABLE ruled (user_id bigint);
		CREATE RULE r AS ON DELETE TO ruled DO INSTEAD NOTHING;
		CREATE TABLE empty ();
		CREATE DOMAIN short AS varchar(7);
		CREATE DOMAIN shorter AS short;
		CREATE TABLE lengths (a varchar(3), b shorter, c char(4), d varchar, PRIMARY KEY (d, a) INCLUDE (b));
		CREATE TABLE pg_class (user_id bigint);
		CREATE FOREIGN DATA WRAPPER wrapper;
		CREATE SERVER remote FOREIGN DATA WRAPPER wrapper;
		CREATE FOREIGN TABLE away (user_id bigint) SERVER remote;
	`)
	s := mustLoad(t, conn, topology.DefaultKeyRules())
	name := func(schema, table string) topology.TableName { return topology.TableName{Schema: schema, Name: table} }
	want := map[topology.TableName]*topology.Table{}
	for _, table := range []*topology.Table{
		{TableName: name("public", "users"), Kind: topology.Sharded, KeyType: topology.KeyInt, Key: 0, Primary: []string{"id"}, Columns: []topology.Column{
			{Name: "id", Type: pgtype.Int8OID, NotNull: true}, {Name: "email", Type: pgtype.TextOID},
		}},
		{TableName: name("public", "projects"), Kind: topology.Sharded, KeyType: topology.KeyInt, Key: 1, Columns: []topology.Column{
			{Name: "id", Type: pgtype.Int8OID, NotNull: true, Default: topology.Volatile, Sequence: true, Draws: `"public"."projects_id_seq"`},
			{Name: "creator_user_id", Type: pgtype.Int4OID, NotNull: true},
			{Name: "name", Type: pgtype.VarcharOID, Length: 10, Default: topology.Immutable},
		}},
		{
			TableName: name("public", "plans"), Kind: topology.Reference, Key: -1, Triggers: true, Fires: []topology.Trigger{
				{
					Events: topology.OnInsert, Rows: true, Each: true, Before: true, Function: name("public", "touched"),
					Language: "plpgsql", Source: "BEGIN RETURN NEW; END",
				},
			}, Primary: []string{"code"}, Columns: []topology.Column{{Name: "code", Type: pgtype.TextOID, NotNull: true}},
		},
		{TableName: name("app", "Odd Name"), Kind: topology.Sharded, KeyType: topology.KeyUUID, Key: 0, Columns: []topology.Column{
			{Name: "user_id", Type: pgtype.UUIDOID, NotNull: true}, {Name: "sum", Type: pgtype.Int4OID, Generated: true},
		}},
		{
			TableName: name("app", "mine"), Kind: topology.View, Key: -1,
			Columns:    []topology.Column{{Name: "id", Type: pgtype.Int8OID}, {Name: "email", Type: pgtype.TextOID}},
			Definition: " SELECT p.id,\n    lower(u.email) AS email\n   FROM (public.projects p\n     JOIN public.users u ON ((u.id = p.creator_user_id)));",
		},
		{
			TableName: name("public", "stored"), Kind: topology.View, Stored: true, Key: -1, Columns: []topology.Column{{Name: "count", Type: pgtype.Int8OID}},
			Definition: " SELECT count(*) AS count\n   FROM public.plans;",
		},
		{
			TableName: name("public", "child"), Kind: topology.Sharded, KeyType: topology.KeyInt,
			Columns: []topology.Column{{Name: "user_id", Type: pgtype.Int8OID}},
		},
		{
			TableName: name("public", "ruled"), Kind: topology.Sharded, KeyType: topology.KeyInt, Triggers: true, Fires: []topology.Trigger{
				{Events: topology.OnInsert | topology.OnDelete | topology.OnUpdate, Rows: true, Each: true, Before: true},
			}, Columns: []topology.Column{{Name: "user_id", Type: pgtype.Int8OID}},
		},
		{TableName: name("public", "empty"), Kind: topology.Reference, Key: -1},
		{TableName: name("public", "lengths"), Kind: topology.Reference, Key: -1, Primary: []string{"d", "a"}, Columns: []topology.Column{
			{Name: "a", Type: pgtype.VarcharOID, Length: 3, NotNull: true},
			{Name: "b", Type: pgtype.VarcharOID, Length: 7},
			{Name: "c", Type: 1042},
			{Name: "d", Type: pgtype.VarcharOID, NotNull: true},
		}},
		{TableName: name("public", "away"), Kind: topology.Other, Key: -1, Columns: []topology.Column{{Name: "user_id", Type: pgtype.Int8OID}}},
		{TableName: name("public", "projects_id_seq"), Kind: topology.Other, Key: -1, Sequence: true},
	} {
		want[table.TableName] = table
	}
	if diff := cmp.Diff(want, s.Tables); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
	if again := mustLoad(t, conn, topology.DefaultKeyRules()); again.Version == s.Version {
		t.Error("two schemas have one version")
	}
	if diff := cmp.Diff(topology.DefaultKeyRules(), s.Rules); diff != "" {
		t.Errorf("rules were not kept:\n%s", diff)
	}
}

func TestLoadDefaults(t *testing.T) {
	conn := pgtest.Database(t, `
		CREATE SEQUENCE seq;
		CREATE FUNCTION fixed(int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT $1';
		CREATE FUNCTION unsure() RETURNS int LANGUAGE sql AS 'SELECT 1';
		CREATE FUNCTION draw(int, int) RETURNS int VOLATILE LANGUAGE sql AS 'SELECT 1';
		CREATE OPERATOR @@@@ (FUNCTION = draw, LEFTARG = int, RIGHTARG = int);
		CREATE DOMAIN stamp AS timestamptz DEFAULT now();
		CREATE DOMAIN inner_stamp AS stamp NOT NULL;
	`)
	tests := []struct {
		column   string // type and default
		want     topology.Volatility
		sequence bool
	}{
		{"int", 0, false},
		{"int DEFAULT 5", topology.Immutable, false},
		{"int DEFAULT NULL", 0, false},
		{"text DEFAULT '{SUBLINK :funcid 1574 nextval('", topology.Immutable, false},
		{"text DEFAULT upper('a') || 'b'", topology.Immutable, false},
		{"int[] DEFAULT ARRAY[1, 2]", topology.Immutable, false},
		{"jsonb DEFAULT '{}'", topology.Immutable, false},
		{"bool DEFAULT (1 IS DISTINCT FROM 2 AND coalesce(NULL, true))", topology.Immutable, false},
		{"int DEFAULT CASE WHEN true THEN fixed(1) ELSE greatest(1, 2) END", topology.Immutable, false},
		{"timestamptz DEFAULT now()", topology.Stable, false},
		{"timestamptz DEFAULT CURRENT_TIMESTAMP", topology.Stable, false},
		{"date DEFAULT CURRENT_DATE", topology.Stable, false},
		{"timestamp DEFAULT LOCALTIMESTAMP(0)", topology.Stable, false},
		{"text DEFAULT CURRENT_USER", topology.Stable, false},
		{"text DEFAULT now()::text", topology.Stable, false},
		{"timestamptz DEFAULT (now() + interval '1 day')", topology.Stable, false},
		{"text DEFAULT current_setting('a.b', true)", topology.Stable, false},
		{"timestamptz DEFAULT clock_timestamp()", topology.Volatile, false},
		{"float8 DEFAULT random()", topology.Volatile, false},
		{"uuid DEFAULT gen_random_uuid()", topology.Volatile, false},
		{"int DEFAULT fixed((random() * 10)::int)", topology.Volatile, false},
		{"int DEFAULT unsure()", topology.Volatile, false},
		{"int DEFAULT 1 @@@@ 2", topology.Volatile, false},
		{"bigint DEFAULT nextval('seq')", topology.Volatile, true},
		{"text DEFAULT 'n' || nextval('seq')", topology.Volatile, true},
		{"bigint DEFAULT nextval('seq') + nextval('seq')", topology.Volatile, true},
		{"int GENERATED ALWAYS AS IDENTITY", topology.Volatile, true},
		{"bigint GENERATED BY DEFAULT AS IDENTITY", topology.Volatile, true},
		{"smallserial", topology.Volatile, true},
		{"int GENERATED ALWAYS AS (1 + 2) STORED", 0, false},
		{"stamp", topology.Stable, false},
		{"inner_stamp", topology.Stable, false},
		{"stamp DEFAULT '2020-01-01'", topology.Immutable, false},
	}
	for i, test := range tests {
		if _, err := conn.Exec(t.Context(), fmt.Sprintf("CREATE TABLE t%d (c %s)", i, test.column)); err != nil {
			t.Fatalf("%s: %v", test.column, err)
		}
	}
	s := mustLoad(t, conn, topology.DefaultKeyRules())
	for i, test := range tests {
		table := s.Tables[topology.TableName{Schema: "public", Name: fmt.Sprintf("t%d", i)}]
		if table == nil {
			t.Fatalf("no table of %s", test.column)
		}
		c := table.Columns[0]
		draws := map[string]string{
			"bigint DEFAULT nextval('seq')":           `"public"."seq"`,
			"int GENERATED ALWAYS AS IDENTITY":        fmt.Sprintf(`"public"."t%d_c_seq"`, i),
			"bigint GENERATED BY DEFAULT AS IDENTITY": fmt.Sprintf(`"public"."t%d_c_seq"`, i),
			"smallserial": fmt.Sprintf(`"public"."t%d_c_seq"`, i),
		}[test.column]
		if identity := strings.HasSuffix(test.column, "AS IDENTITY"); c.Draws != draws || c.Identity != identity ||
			c.Always != (identity && strings.Contains(test.column, "ALWAYS")) {
			t.Errorf("%s draws from %q, identity %v, always %v", test.column, c.Draws, c.Identity, c.Always)
		}
		if c.Default != test.want || c.Sequence != test.sequence {
			t.Errorf("%s: %q, sequence %v; want %q, %v", test.column, c.Default, c.Sequence, test.want, test.sequence)
		}
	}
}

func TestLoadPlacement(t *testing.T) {
	conn := pgtest.Database(t, `
		CREATE COLLATION fuzzy (provider = icu, locale = 'und-u-ks-level2', deterministic = false);
		CREATE DOMAIN account AS bigint;
		CREATE DOMAIN main_account AS account NOT NULL;
		CREATE TABLE by_domain (user_id account);
		CREATE TABLE by_nested (user_id main_account);
		CREATE TABLE by_fuzzy (user_id text COLLATE fuzzy);
		CREATE TABLE by_c (user_id text COLLATE "C");
		CREATE TABLE by_numeric (user_id numeric);
		CREATE TABLE parted (at date, user_id bigint) PARTITION BY RANGE (at);
		CREATE TABLE parted_1 (user_id bigint, at date);
		ALTER TABLE parted ATTACH PARTITION parted_1 FOR VALUES FROM ('2020-01-01') TO ('2021-01-01');
		CREATE TABLE parted_2 PARTITION OF parted FOR VALUES FROM ('2021-01-01') TO ('2022-01-01') PARTITION BY RANGE (at);
		CREATE TABLE parted_2_1 PARTITION OF parted_2 FOR VALUES FROM ('2021-01-01') TO ('2022-01-01');
		CREATE TABLE explicit (user_id int, other uuid) PARTITION BY LIST (user_id);
		CREATE TABLE explicit_1 PARTITION OF explicit DEFAULT;
		CREATE TABLE base (x int);
		CREATE TABLE derived (user_id int) INHERITS (base);
		CREATE TABLE keyed (user_id int);
		CREATE TABLE mixed () INHERITS (base, keyed);
		CREATE TABLE torn (a int, user_id int) PARTITION BY LIST (a);
		CREATE TABLE torn_1 PARTITION OF torn DEFAULT;
		CREATE TABLE no_such_key (x int);
		CREATE TABLE abroad (user_id int) PARTITION BY LIST (user_id);
		CREATE TABLE abroad_1 PARTITION OF abroad FOR VALUES IN (1) PARTITION BY LIST (user_id);
		CREATE FOREIGN DATA WRAPPER wrapper;
		CREATE SERVER remote FOREIGN DATA WRAPPER wrapper;
		CREATE FOREIGN TABLE abroad_1_1 PARTITION OF abroad_1 DEFAULT SERVER remote;
		CREATE FUNCTION touched() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END';
		CREATE TRIGGER t BEFORE INSERT ON parted_2_1 FOR EACH ROW EXECUTE FUNCTION touched();
		CREATE SCHEMA shardproxy;
		CREATE FUNCTION shardproxy.fence() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN RETURN NEW; END';
		CREATE TRIGGER f BEFORE INSERT ON by_domain FOR EACH ROW EXECUTE FUNCTION shardproxy.fence();
	`)
	rules := topology.DefaultKeyRules()
	rules.Explicit = map[topology.TableName]string{
		{Schema: "public", Name: "explicit"}:    "other",
		{Schema: "public", Name: "torn_1"}:      "a",
		{Schema: "public", Name: "no_such_key"}: "y",
	}
	s := mustLoad(t, conn, rules)
	tests := []struct {
		table   string
		kind    topology.TableKind
		key     string
		keyType topology.KeyType
		parent  string
		problem string
	}{
		{"by_domain", topology.Sharded, "user_id", topology.KeyInt, "", ""},
		{"by_nested", topology.Sharded, "user_id", topology.KeyInt, "", ""},
		{"by_fuzzy", topology.Sharded, "user_id", topology.KeyNone, "", "not deterministic"},
		{"by_c", topology.Sharded, "user_id", topology.KeyText, "", ""},
		{"by_numeric", topology.Sharded, "user_id", topology.KeyNumeric, "", ""},
		{"parted", topology.Sharded, "user_id", topology.KeyInt, "", ""},
		{"parted_1", topology.Sharded, "user_id", topology.KeyInt, "parted", ""},
		{"parted_2", topology.Sharded, "user_id", topology.KeyInt, "parted", ""},
		{"parted_2_1", topology.Sharded, "user_id", topology.KeyInt, "parted_2", ""},
		{"explicit", topology.Sharded, "other", topology.KeyUUID, "", ""},
		{"explicit_1", topology.Sharded, "other", topology.KeyUUID, "explicit", ""},
		{"base", topology.Reference, "", topology.KeyNone, "", ""},
		{"derived", topology.Reference, "", topology.KeyNone, "base", ""},
		{"mixed", topology.Sharded, "", topology.KeyNone, "base", "placed differently"},
		{"torn_1", topology.Sharded, "user_id", topology.KeyNone, "torn", "elsewhere"},
		{"no_such_key", topology.Sharded, "", topology.KeyNone, "", `no column "y"`},
		{"abroad", topology.Sharded, "user_id", topology.KeyNone, "", "another server"},
		{"abroad_1", topology.Sharded, "user_id", topology.KeyNone, "abroad", "another server"},
	}
	for _, test := range tests {
		table := s.Tables[topology.TableName{Schema: "public", Name: test.table}]
		if table == nil {
			t.Errorf("%s is missing", test.table)
			continue
		}
		if table.Kind != test.kind || table.KeyColumn() != test.key || table.KeyType != test.keyType || table.Parent.Name != test.parent {
			t.Errorf("%s: %v by %q (%v), parent %q", test.table, table.Kind, table.KeyColumn(), table.KeyType, table.Parent.Name)
		}
		if (table.Problem == "") != (test.problem == "") || !strings.Contains(table.Problem, test.problem) {
			t.Errorf("%s: problem %q, want %q", test.table, table.Problem, test.problem)
		}
	}
	if c := s.Tables[topology.TableName{Schema: "public", Name: "by_nested"}].Columns[0]; c.Type != pgtype.Int8OID || !c.NotNull {
		t.Errorf("a column of a domain is %+v", c)
	}

	for name, want := range map[string]bool{"by_domain": false, "parted": true, "parted_1": false, "parted_2": true, "parted_2_1": true} {
		if got := s.Tables[topology.TableName{Schema: "public", Name: name}].Triggers; got != want {
			t.Errorf("%s: triggers %v, want %v", name, got, want)
		}
	}

	rules.RefuseUnlisted = true
	s = mustLoad(t, conn, rules)
	for _, name := range []string{"base", "derived"} {
		if table := s.Tables[topology.TableName{Schema: "public", Name: name}]; table.Kind != topology.Sharded ||
			table.KeyType != topology.KeyNone || table.Problem == "" {
			t.Errorf("%s is not refused: %+v", name, table)
		}
	}
}

func TestLoadFunctions(t *testing.T) {
	conn := pgtest.Database(t, `
		CREATE SCHEMA app;
		CREATE FUNCTION app.lower(int) RETURNS int VOLATILE LANGUAGE sql AS 'SELECT 1';
		CREATE FUNCTION mine(int) RETURNS int IMMUTABLE LANGUAGE sql AS 'SELECT 1';
		CREATE FUNCTION app.mine(int, int) RETURNS SETOF int STABLE LANGUAGE sql AS 'SELECT 1';
		CREATE AGGREGATE total(int) (SFUNC = int4pl, STYPE = int);
	`)
	s := mustLoad(t, conn, topology.DefaultKeyRules())
	for name, want := range map[string]topology.Function{
		"upper":           {Volatility: topology.Immutable, Builtin: true},
		"lower":           {Volatility: topology.Volatile},
		"now":             {Volatility: topology.Stable, Builtin: true},
		"random":          {Volatility: topology.Volatile, Builtin: true},
		"count":           {Volatility: topology.Immutable, Builtin: true, Aggregate: true},
		"generate_series": {Volatility: topology.Stable, Builtin: true, SetOf: true},
		"mine":            {Volatility: topology.Stable, SetOf: true},
		"total":           {Volatility: topology.Immutable, Aggregate: true},
	} {
		got, ok := s.Functions[name]
		got.Routines, want.Others = nil, name != "mine"
		if !ok || !reflect.DeepEqual(got, want) {
			t.Errorf("%s: %+v, want %+v", name, got, want)
		}
	}
	for name, want := range map[string][]topology.Routine{
		"upper": nil, "total": nil,
		"lower": {
			{Schema: "app", Definition: "CREATE OR REPLACE FUNCTION app.lower(integer)\n RETURNS integer\n LANGUAGE sql\nAS $function$SELECT 1$function$\n"},
		},
		"mine": {
			{
				Schema: "app", Definition: "CREATE OR REPLACE FUNCTION app.mine(integer, integer)\n" +
					" RETURNS SETOF integer\n LANGUAGE sql\n STABLE\nAS $function$SELECT 1$function$\n",
			},
			{
				Schema: "public", Definition: "CREATE OR REPLACE FUNCTION public.mine(integer)\n RETURNS integer\n" +
					" LANGUAGE sql\n IMMUTABLE\nAS $function$SELECT 1$function$\n",
			},
		},
	} {
		if diff := cmp.Diff(want, s.Functions[name].Routines); diff != "" {
			t.Errorf("%s (-want +got):\n%s", name, diff)
		}
	}
	if _, ok := s.Functions["no_such_function"]; ok {
		t.Error("an unknown function is known")
	}
}

func TestLoadOperators(t *testing.T) {
	conn := pgtest.Database(t, `
		CREATE FUNCTION same(varchar, varchar) RETURNS bool IMMUTABLE LANGUAGE sql AS 'SELECT true';
		CREATE OPERATOR = (FUNCTION = same, LEFTARG = varchar, RIGHTARG = varchar);
		CREATE FUNCTION same(point, point) RETURNS bool STABLE LANGUAGE sql AS 'SELECT true';
		CREATE OPERATOR = (FUNCTION = same, LEFTARG = point, RIGHTARG = point);
		CREATE FUNCTION draw(point) RETURNS int VOLATILE LANGUAGE sql AS 'SELECT 1';
		CREATE OPERATOR @@@@ (FUNCTION = draw, RIGHTARG = point);
		CREATE EXTENSION pg_trgm`)
	want := map[string]topology.Operator{"=": {Volatility: topology.Stable, Keys: true}, "@@@@": {Volatility: topology.Volatile}}
	if diff := cmp.Diff(want, mustLoad(t, conn, topology.DefaultKeyRules()).Operators); diff != "" {
		t.Errorf("(-want +got):\n%s", diff)
	}
}

func TestLoadError(t *testing.T) {
	conn := pgtest.Shared(t).Connect(t, "postgres")
	if err := conn.Close(t.Context()); err != nil {
		t.Fatal(err)
	}
	if _, err := LoadSchemaAlone(t.Context(), Over(conn.PgConn()), topology.DefaultKeyRules()); err == nil {
		t.Error("a closed connection gave a schema")
	}
}

// BenchmarkLoadSchema loads a schema of 200 tables with 15 columns and 5 defaults each.
func BenchmarkLoadSchema(b *testing.B) {
	conn := pgtest.Database(b, `
		DO $$ BEGIN
			FOR i IN 1..200 LOOP
				EXECUTE format('CREATE TABLE t%s (id bigserial PRIMARY KEY, user_id bigint NOT NULL, a int DEFAULT 1, b text DEFAULT ''x'','
					' c timestamptz DEFAULT now(), d uuid DEFAULT gen_random_uuid(), e int, f int, g int, h int, i int, j int, k int, l int, m int)', i);
			END LOOP;
		END $$;
		ANALYZE`)
	for b.Loop() {
		mustLoad(b, conn, topology.DefaultKeyRules())
	}
}
