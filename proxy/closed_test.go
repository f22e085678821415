package proxy

import (
	"fmt"
	"os"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"shardproxy/changes/slots"
	"shardproxy/proxy/cluster"
	"shardproxy/shard/fence"
	"shardproxy/shard/globalindex"
	"shardproxy/topology"
	"shardproxy/topology/inspect"
)

// fewRoles have few rights, or none. The service user keeper is no superuser; boss and guest own tables.
var fewRoles = []string{"keeper", "boss", "guest", "stranger", "adder", "renamer", "lodger", "remover"}

const fewRolesTables = `CREATE TABLE users (id bigint PRIMARY KEY, email text UNIQUE, rank int UNIQUE DEFERRABLE INITIALLY DEFERRED);
	CREATE TABLE projects (id bigint PRIMARY KEY, user_id bigint NOT NULL);
	CREATE TABLE likes (user_id bigint NOT NULL, project_id bigint REFERENCES projects ON DELETE CASCADE ON UPDATE CASCADE);
	CREATE TABLE pins (user_id bigint NOT NULL, project_id bigint REFERENCES projects);
	GRANT INSERT ON users, likes TO adder;
	GRANT SELECT (id), UPDATE (email) ON users TO renamer;
	GRANT SELECT, INSERT, DELETE ON users TO lodger;
	GRANT SELECT, UPDATE, DELETE ON projects TO remover;
	GRANT SELECT (user_id), DELETE ON projects TO renamer;
	GRANT REFERENCES ON projects TO guest;
	ALTER TABLE users ENABLE ROW LEVEL SECURITY;
	CREATE POLICY own ON users TO lodger USING (id >= 1000);
	CREATE POLICY every ON users TO adder, renamer USING (true)`

const fewRolesRows = `INSERT INTO users SELECT g, g || '@x', g FROM generate_series(1, 12) g;
	INSERT INTO projects SELECT g, g FROM generate_series(1, 12) g;
	INSERT INTO likes SELECT g, 1 + g % 4 FROM generate_series(1, 12) g;
	INSERT INTO pins SELECT g, 5 FROM generate_series(1, 6) g`

// newFewRolesKit is a kit with fewRoles and fences, whose shards have run install as the service user.
func newFewRolesKit(t *testing.T, install string) *kit {
	t.Helper()
	k := newUnfencedKit(t)
	if k.count(0, "SELECT 1 FROM pg_roles WHERE rolname = 'keeper'") == 0 {
		k.pg.Exec(t, "postgres", "CREATE ROLE "+strings.Join(fewRoles, " LOGIN; CREATE ROLE ")+" LOGIN; GRANT boss, guest TO keeper")
	}
	for i, db := range shardDatabases() {
		k.pg.Exec(t, db, "DROP TABLE t, r; REVOKE CREATE ON SCHEMA public FROM PUBLIC; "+
			"GRANT CREATE ON SCHEMA public TO boss, guest; GRANT CREATE ON DATABASE "+db+" TO keeper")
		query := k.as("keeper", i)
		state := fence.StateOf(k.srv.Snapshot(), topology.ShardID(i))
		state.PlacesNull = true
		if err := fence.Install(t.Context(), query, state, nil); err != nil {
			t.Fatal(err)
		}
		if _, err := query(t.Context(), install); err != nil {
			t.Fatal(err)
		}
	}
	return k.beside(func(c *cluster.Config) {
		c.Users = make(map[string]*cluster.User)
		for _, name := range fewRoles {
			c.Users[name] = &cluster.User{Name: name, ServerUser: name}
		}
		c.Service = c.Users["keeper"]
	})
}

// as logs in to a shard itself as a role.
func (k *kit) as(role string, shard int) inspect.Query {
	k.t.Helper()
	cfg, err := pgconn.ParseConfig(k.pg.DSN(shardDatabases()[shard]))
	if err != nil {
		k.t.Fatal(err)
	}
	cfg.User = role
	c, err := pgconn.ConnectConfig(k.t.Context(), cfg)
	if err != nil {
		k.t.Fatal(err)
	}
	k.t.Cleanup(func() { _ = c.Conn().Close() })
	return inspect.Over(c)
}

func (k *kit) buildUniques() {
	k.t.Helper()
	results, err := k.srv.Uniques().Build(k.t.Context(), globalindex.Every)
	if err != nil {
		k.t.Fatalf("Build = %v, want no error", err)
	}
	for _, r := range results {
		if !r.Built {
			k.t.Fatalf("Build gives %v and %v for %s, want it built", r.Err, r.Problems, r.Unique.Name)
		}
	}
}

// installStreams makes the tables for streams of changes.
func (k *kit) installStreams() {
	k.t.Helper()
	for shard := range kitShards {
		if err := slots.Install(k.t.Context(), k.as("keeper", shard)); err != nil {
			k.t.Fatal(err)
		}
	}
	if err := k.srv.Schema.Reload(k.t.Context()); err != nil {
		k.t.Fatal(err)
	}
}

// TestOursIsClosed: on a new cluster, roles with few rights work as on one PostgreSQL, and get at nothing of ours.
func TestOursIsClosed(t *testing.T) {
	k := newFewRolesKit(t, "ALTER DEFAULT PRIVILEGES FOR ROLE boss GRANT TRIGGER ON TABLES TO stranger")
	t.Cleanup(func() {
		for i := range kitShards {
			k.ask(i, "ALTER DEFAULT PRIVILEGES FOR ROLE boss REVOKE TRIGGER ON TABLES FROM stranger; SELECT 1")
		}
	})
	k.upgrade(nil)
	k.installStreams()
	boss := k.connectAs("boss")
	boss.does(fewRolesTables + ";" + fewRolesRows)
	boss.does("CREATE MATERIALIZED VIEW mails AS SELECT email FROM users")
	k.wantClosed()
	k.wantForgeriesRefused()
	k.wantFewRightsWork(100)
	k.wantKeysHidden()
	k.wantCascadesAsClient()

	guest := k.connectAs("guest")
	guest.does("CREATE TABLE stars (user_id bigint, project_id bigint, code text UNIQUE); INSERT INTO stars SELECT g, g, g FROM generate_series(8, 10) g")
	guest.does("ALTER TABLE stars ADD FOREIGN KEY (project_id) REFERENCES projects")
	guest.want("INSERT INTO stars VALUES (1, 11)", "C:INSERT 0 1 Z:I")
	guest.want("INSERT INTO stars VALUES (1, 99)", "E:23503 Z:I")
	guest.does("DROP TABLE stars")
	k.wantClosed() // guest has no right left

	guest.want("DROP TABLE projects CASCADE", "E:42501 Z:I")
	boss.does("DROP TABLE likes, pins, projects")
	if n := k.count(0, "SELECT 1 FROM shardproxy.stream_tables WHERE table_name = 'likes' AND until ? 's3'"); n != 1 {
		t.Errorf("stream_tables has %d rows for the table that was dropped, want 1", n)
	}
}

// TestUpgradeClosesOurs: an upgrade closes the objects that the version without a secret has made.
func TestUpgradeClosesOurs(t *testing.T) {
	open, err := os.ReadFile("testdata/open_shard.sql")
	if err != nil {
		t.Fatal(err)
	}
	k := newFewRolesKit(t, string(open))
	k.installStreams()
	k.defineAtLevelZero("boss", fewRolesTables+`; CREATE UNIQUE INDEX ON users (lower(email));
		CREATE TABLE codes (user_id bigint, code text); CREATE UNIQUE INDEX ON codes (code bpchar_ops)`)
	k.upgrade(nil)
	boss := k.connectAs("boss")
	boss.does(fewRolesRows + "; INSERT INTO codes VALUES (1, 'a')")
	boss.does("CREATE MATERIALIZED VIEW mails AS SELECT email FROM users")
	k.buildUniques()
	boss.does("DROP INDEX users_lower_idx; ALTER INDEX users_rank_key RENAME TO by_rank; REFRESH MATERIALIZED VIEW mails")
	for user := range 6 {
		boss.want(fmt.Sprintf("INSERT INTO codes VALUES (%d, 'a%s')", user, strings.Repeat(" ", user)), "E:23505 Z:I")
	}
	k.wantClosed()
	k.wantForgeriesRefused()
	k.wantFewRightsWork(200)
	k.wantKeysHidden()
	k.wantCascadesAsClient()
}

const ourSchemas = "('shardproxy'::regnamespace, 'shardproxy_index'::regnamespace, 'shardproxy_catalog'::regnamespace)"

// wantClosed goes through all objects of our schemas, so it also finds those that are added later.
func (k *kit) wantClosed() {
	k.t.Helper()
	for shard := range kitShards {
		// These relations hold no data of users: the fence, the role's own key, the catalogs, and views whose rule demands a proof.
		rights := k.ask(shard, `SELECT concat_ws(' ', r.rolname, p, c.oid::regclass) `+
			`FROM pg_roles r, pg_class c, unnest('{SELECT,INSERT,UPDATE,DELETE,TRUNCATE,REFERENCES,TRIGGER}'::text[]) p
			WHERE r.rolname IN ('`+strings.Join(fewRoles[2:], "', '")+`') AND c.relnamespace IN `+ourSchemas+` AND c.relkind <> 'i'
			AND CASE WHEN p IN ('DELETE', 'TRUNCATE', 'TRIGGER') THEN has_table_privilege(r.oid, c.oid, p) ELSE has_any_column_privilege(r.oid, c.oid, p) END
			AND NOT (p = 'SELECT' AND (c.relname IN ('fence', 'fence_state', 'role_key', 'crossings') `+
			`OR c.relkind = 'v' AND c.relnamespace = 'shardproxy_catalog'::regnamespace) OR p = 'INSERT' AND c.relname ~ '/change$')
			UNION ALL SELECT concat_ws(' ', r.rolname, 'CREATE', n.nspname) FROM pg_roles r, pg_namespace n
			WHERE r.rolname IN ('`+strings.Join(fewRoles[2:], "', '")+`') AND n.oid IN `+ourSchemas+` AND has_schema_privilege(r.oid, n.oid, 'CREATE')`)
		if len(rights) > 0 {
			k.t.Errorf("on shard %d roles have the rights %q, want none", shard, rights)
		}
	}
	// Each function with the rights of its owner refuses a call with made-up arguments, or is known to do no harm.
	harmless := `p.proname IN ('told', 'grant_create', 'revoke_create', 'lend_keys', 'await_barrier')
		OR oidvectortypes(p.proargtypes) IN ('boolean', 'bigint[], integer[]')
		OR p.proname IN ('follow_key', 'tell_lost_keys', 'tell_wanted_keys', 'relocation_state', 'count_crossing', ` +
		`'misses_crossing', 'journal_applied', 'journal_definitions')`
	calls := k.ask(0, `SELECT CASE WHEN p.prorettype = 'trigger'::regtype THEN format('CREATE TEMP TABLE bait (id int); `+
		`CREATE TRIGGER bait AFTER TRUNCATE ON bait EXECUTE FUNCTION %s', p.oid::regprocedure)
			ELSE format('SELECT %s.%I(%s)', p.pronamespace::regnamespace, p.proname, (SELECT string_agg(format('%L::%s', `+
		`CASE t WHEN 'text[]'::regtype THEN v.list WHEN 'bytea'::regtype THEN v.list ELSE '1' END, t::regtype), ', ')
			FROM unnest(p.proargtypes::oid[]) t)) END
		FROM pg_proc p, (VALUES ('{"(1)"}'), (NULL)) v(list) WHERE p.pronamespace IN `+ourSchemas+` AND p.prosecdef AND NOT (`+harmless+`)`)
	if len(calls) < 20 {
		k.t.Errorf("found %d calls, want those of all entries and keys", len(calls))
	}
	calls = append(calls, `INSERT INTO shardproxy_index."projects/change" VALUES ('{"(1)"}', '{}', 'x')`,
		`SELECT shardproxy_index.change_keys('projects', '{"(1)"}', '{}', 'x')`,
		`SET shardproxy.telling = '1'; SET shardproxy.told_1 = '-"shardproxy:gone:projects"(1)'; SELECT shardproxy_index.told()`,
		"SELECT shardproxy_index.grant_create('stranger'); CREATE TABLE shardproxy_index.mine ()",
		"SELECT shardproxy_index.lend_keys('likes', 'projects', true); SELECT FROM shardproxy_index.projects")
	for _, role := range []string{"stranger", "adder", "lodger"} {
		query := k.as(role, 0)
		for _, call := range calls {
			if _, err := query(k.t.Context(), "SET shardproxy.epoch = 99; "+call); err == nil || !strings.Contains(err.Error(), "42501") {
				k.t.Errorf("%s runs %s: %v, want 42501", role, call, err)
			}
		}
		// Without any parent to look for, this is true for a role that may read them.
		const children = `SELECT shardproxy_index."projects/here"('{}'::bigint[], '{1}'::int[])`
		if rows, err := query(k.t.Context(), children); err == nil && rows[0][0] != "f" {
			k.t.Errorf("%s learns of parents that it may not read", role)
		}
	}
}

// wantForgeriesRefused has a role that may insert tell changes of its own making, which the proxy would carry out with its proof.
func (k *kit) wantForgeriesRefused() {
	k.t.Helper()
	const insert = "/* shardproxy: key=77 */ INSERT INTO users VALUES (77, "
	adder := k.connectAs("adder")
	for _, forgery := range []string{
		`shardproxy_index.tell('shardproxy:gone:projects', true, '{(1)}')::text`,
		`shardproxy_index.tell('users_email_key', false, '{"(1,1,a)"}')::text`,
		`shardproxy_index.tell('shardproxy:given:x', false, ARRAY['(1,1)-"shardproxy:gone:projects"(1)'])::text`,
	} {
		adder.want(insert+forgery+")", "E:42501 Z:I")
	}
	adder.want(insert+`shardproxy_index.tell('shardproxy:given:x', false, '{"(1,1)"}')::text)`, "C:INSERT 0 1 Z:I") // the same form, but harmless
	k.connectAs("boss").want("SELECT count(*) FROM likes WHERE project_id = 1", "T D:3 C:SELECT 1 Z:I")
}

// wantFewRightsWork runs the statements that roles with few rights may run. They use ids from base on.
func (k *kit) wantFewRightsWork(base int) {
	k.t.Helper()
	adder, renamer, lodger, remover, boss := k.connectAs("adder"), k.connectAs("renamer"), k.connectAs("lodger"), k.connectAs("remover"), k.connectAs("boss")
	for n := base; n < base+4; n++ {
		boss.does(fmt.Sprintf("INSERT INTO projects VALUES (%d, %[1]d)", n))
		adder.want(fmt.Sprintf("INSERT INTO users VALUES (%d, 'ä%[1]d', %[1]d)", n), "C:INSERT 0 1 Z:I")
		adder.want(fmt.Sprintf("INSERT INTO likes VALUES (%d, %d)", n+1, n), "C:INSERT 0 1 Z:I")
		renamer.want(fmt.Sprintf("UPDATE users SET email = 'ö%d' WHERE id = %[1]d", n), "C:UPDATE 1 Z:I")
		lodger.want(fmt.Sprintf("INSERT INTO users VALUES (%d, 'l%[1]d')", 1000+n), "C:INSERT 0 1 Z:I")
		lodger.want(fmt.Sprintf("SELECT id FROM users WHERE email IN ('l%d', '1@x')", 1000+n), fmt.Sprintf("T D:%d C:SELECT 1 Z:I", 1000+n))
		remover.want(fmt.Sprintf("UPDATE projects SET id = -id WHERE id = %d", n), "C:UPDATE 1 Z:I")
		boss.want(fmt.Sprintf("SELECT user_id FROM likes WHERE project_id = -%d", n), fmt.Sprintf("T D:%d C:SELECT 1 Z:I", n+1))
		remover.want(fmt.Sprintf("DELETE FROM projects WHERE id = -%d", n), "C:DELETE 1 Z:I")
	}
	lodger.want("DELETE FROM users", "C:DELETE 4 Z:I")
	k.connectAs("adder", "client_encoding", "LATIN1").want(fmt.Sprintf("INSERT INTO users VALUES (%d, '\xe4%[1]d'); INSERT INTO likes VALUES (1, %d)",
		base+9, 5+base/100), "C:INSERT 0 1 C:INSERT 0 1 Z:I")
	boss.want("SELECT count(*) FROM likes WHERE project_id < 0", "T D:0 C:SELECT 1 Z:I")
	k.wantEntriesRight()
}

// wantKeysHidden: an error shows its key only to a role that may read it.
func (k *kit) wantKeysHidden() {
	k.t.Helper()
	adder, renamer, lodger, boss := k.connectAs("adder"), k.connectAs("renamer"), k.connectAs("lodger"), k.connectAs("boss")
	for shard := range kitShards {
		id := k.keyOn(shard, 2000)
		insert := fmt.Sprintf("INSERT INTO users VALUES (%d, '1@x')", id)
		boss.wantDetail(insert, "23505", "Key (email)=(1@x) already exists.")
		adder.wantDetail(insert, "23505", "")
		lodger.wantDetail(insert, "23505", "")
		adder.does(fmt.Sprintf("BEGIN; INSERT INTO users VALUES (%d, NULL, 1)", id))
		adder.wantDetail("COMMIT", "23505", "")
	}
	for id := 2; id < 8; id++ {
		renamer.wantDetail(fmt.Sprintf("UPDATE users SET email = '1@x' WHERE id = %d", id), "23505", "")
	}
	boss.does("GRANT SELECT (email) ON users TO adder; ALTER TABLE users DISABLE ROW LEVEL SECURITY; GRANT SELECT ON likes TO remover")
	for shard := range kitShards {
		adder.wantDetail(fmt.Sprintf("INSERT INTO users VALUES (%d, '1@x')", k.keyOn(shard, 2000)), "23505", "Key (email)=(1@x) already exists.")
	}
	k.connectAs("remover").wantDetail("DELETE FROM projects WHERE id = 5", "23503", `Key (id)=(5) is still referenced from table "pins".`)
	renamer.wantDetail("DELETE FROM projects WHERE user_id = 5", "23503", `Key is still referenced from table "pins".`)
}

// wantCascadesAsClient: BEFORE triggers under a cascade run as the owner. AFTER triggers run as the client, but from PostgreSQL 18 on as the owner, too.
func (k *kit) wantCascadesAsClient() {
	k.t.Helper()
	boss, remover := k.connectAs("boss"), k.connectAs("remover")
	boss.does(`CREATE TABLE trail (user_id bigint, who text); GRANT INSERT ON trail TO remover;
		CREATE FUNCTION note() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN INSERT INTO trail VALUES (OLD.user_id, TG_WHEN || ':' || current_user); ` +
		`RETURN OLD; END $$;
		CREATE TRIGGER early BEFORE DELETE ON likes FOR EACH ROW EXECUTE FUNCTION note();
		CREATE TRIGGER late AFTER UPDATE OR DELETE ON likes FOR EACH ROW EXECUTE FUNCTION note()`)
	after := "remover"
	if k.ask(0, "SELECT current_setting('server_version_num')::int >= 180000")[0] == "t" {
		after = "boss"
	} else {
		k.connectAs("renamer").want("DELETE FROM projects WHERE user_id = 3", "E:42501 Z:I") // may not write the trail
	}
	remover.want("UPDATE projects SET id = 50 WHERE id = 2", "C:UPDATE 1 Z:I")
	remover.want("DELETE FROM projects WHERE id = 50", "C:DELETE 1 Z:I")
	boss.want("SELECT who, count(*) FROM trail GROUP BY 1 ORDER BY 1", "T D:AFTER:"+after+",6 D:BEFORE:boss,3 C:SELECT 2 Z:I")
}
