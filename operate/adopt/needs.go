package adopt

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"

	"github.com/jackc/pgx/v5/pgconn"

	"shardproxy/internal/sqlstate"
	"shardproxy/topology"
	"shardproxy/topology/inspect"
)

// needs has what the servers lack, and what only a superuser or a restart can give them.
type needs struct {
	servers   []serverNeeds // that of From first
	obstacles []string      // problems that no SQL can solve
}

type serverNeeds struct {
	node    topology.Node
	trouble error    // why the user cannot log in there
	sql     []string // for psql
	restart []string // the settings that need a restart
}

// facts describes a database and its server, as the user of From sees them. The zero value stands for a database that does not exist yet.
type facts struct {
	Version     int
	Encoding    string
	Locale      string            // as options of CREATE DATABASE
	Settings    map[string]string // the wanted values of the settings that are too low
	Pending     []string          // settings that change with the next restart
	Replication bool              // the user may use replication slots
	Replica     bool              // the user may set session_replication_role
	Creates     bool              // the user may create schemas and publications
	Databases   []string
	Roles       map[string]bool // all roles, and whether they can log in
	Used        []string        // the roles that own something in the database, or have rights there
	Owners      map[string]bool // the owners of objects, and whether the user is a member
	Extensions  []string        // SQL that creates the extensions which need a superuser
	Defaults    []string        // the settings of the database, as name=value
}

const factsSQL = `SELECT json_build_object('Version', v, 'Encoding', pg_encoding_to_char(d.encoding),
	'Locale', format('LC_COLLATE %L LC_CTYPE %L', d.datcollate, d.datctype) || CASE j ->> 'datlocprovider'
		WHEN 'i' THEN format(' LOCALE_PROVIDER icu ICU_LOCALE %L', coalesce(j ->> 'datlocale', j ->> 'daticulocale'))
		WHEN 'b' THEN format(' LOCALE_PROVIDER builtin BUILTIN_LOCALE %L', j ->> 'datlocale') ELSE '' END,
	'Settings', (SELECT json_object_agg(s.name, w.value) FROM pg_settings s
		JOIN (VALUES ('wal_level', 'logical'), ('max_prepared_transactions', current_setting('max_connections')), ` +
	`('max_replication_slots', '10'), ('max_wal_senders', '10')) w(name, value) USING (name)
		WHERE CASE s.name WHEN 'wal_level' THEN s.setting <> w.value WHEN 'max_prepared_transactions' THEN s.setting = '0' ELSE s.setting::int < 4 END),
	'Pending', ARRAY(SELECT name FROM pg_settings WHERE pending_restart),
	'Replication', r.rolsuper OR r.rolreplication OR coalesce(pg_has_role(to_regrole('rds_replication'), 'USAGE'), false),
	'Replica', to_regprocedure('shardproxy.as_replica(boolean)') IS NOT NULL,
	'Creates', has_database_privilege(d.oid, 'CREATE') AND has_database_privilege(d.oid, 'TEMPORARY'),
	'Databases', ARRAY(SELECT datname FROM pg_database),
	'Roles', (SELECT json_object_agg(rolname, rolcanlogin) FROM pg_roles),
	'Used', ARRAY(SELECT DISTINCT pg_get_userbyid(refobjid) FROM pg_shdepend WHERE dbid = d.oid AND refclassid = 'pg_authid'::regclass),
	'Owners', (SELECT json_object_agg(pg_get_userbyid(o), pg_has_role(o, 'USAGE'))` +
	` FROM (SELECT DISTINCT c.relowner FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
		WHERE ` + inspect.UserNamespace + ` AND c.relkind IN ('r', 'p', 'v', 'm', 'S')
		AND NOT EXISTS (SELECT FROM pg_depend e WHERE e.classid = 'pg_class'::regclass AND e.objid = c.oid AND e.deptype = 'e')) x(o)),
	'Extensions', ARRAY(SELECT format('CREATE EXTENSION IF NOT EXISTS %I SCHEMA %s CASCADE', e.extname, e.extnamespace::regnamespace) FROM pg_extension e
		JOIN pg_available_extension_versions x ON x.name = e.extname AND x.version = e.extversion` +
	` WHERE x.superuser AND NOT x.trusted AND NOT r.rolsuper ORDER BY e.oid),
	'Defaults', (SELECT setconfig FROM pg_db_role_setting WHERE setdatabase = d.oid AND setrole = 0))
	FROM pg_database d, to_jsonb(d) j, pg_roles r, CAST(current_setting('server_version_num') AS int) v` +
	` WHERE d.datname = current_database() AND r.rolname = current_user`

func readFacts(ctx context.Context, query inspect.Query) (*facts, error) {
	rows, err := query(ctx, factsSQL)
	if err != nil {
		return nil, fmt.Errorf("reading settings and rights: %w", err)
	}
	f := new(facts)
	if err := json.Unmarshal([]byte(rows[0][0]), f); err != nil {
		return nil, err
	}
	_, err = query(ctx, "SELECT set_config('session_replication_role', 'replica', true)")
	f.Replica = f.Replica || err == nil
	return f, nil
}

// needs looks at all servers.
func (a *Adoption) needs(ctx context.Context) (*needs, error) {
	old, err := readFacts(ctx, a.query)
	if err != nil {
		return nil, err
	}
	n := &needs{servers: []serverNeeds{{node: a.first()}}}
	if old.Encoding != "UTF8" || old.Version < 14_0000 {
		n.obstacles = append(n.obstacles,
			fmt.Sprintf("shards need PostgreSQL 14 or newer and the encoding UTF8; this is %d with %s", old.Version/10000, old.Encoding))
	}
	first := &n.servers[0]
	first.rights(old, old, a.From.User)
	if a.Catalog == "" && !slices.Contains(old.Databases, a.catalogName()) {
		first.add("CREATE DATABASE %s OWNER %s", a.catalogName(), a.From.User)
	}
	first.settings(old)
	for _, node := range a.To {
		s, now := serverNeeds{node: node}, &facts{}
		if conn, err := a.connect(ctx, node); err != nil {
			s.trouble = err
		} else {
			now, err = readFacts(ctx, inspect.Over(conn))
			_ = conn.Close(ctx)
			if err != nil {
				return nil, fmt.Errorf("%v: %w", node, err)
			}
			if now.Version/10000 != old.Version/10000 || now.Encoding != old.Encoding || now.Locale != old.Locale {
				n.obstacles = append(n.obstacles,
					fmt.Sprintf("%v must be a database of PostgreSQL %d with ENCODING %s %s", node, old.Version/10000, old.Encoding, old.Locale))
			}
		}
		s.likeOld(old, now, a.From.User)
		n.servers = append(n.servers, s)
	}
	return n, nil
}

// add adds a statement in which each %s stands for a name.
func (s *serverNeeds) add(format string, names ...string) {
	quoted := make([]any, len(names))
	for i, name := range names {
		quoted[i] = topology.Identifier(name)
	}
	s.sql = append(s.sql, fmt.Sprintf(format, quoted...)+";")
}

// enter has psql run the next statements in the database of the shard.
func (s *serverNeeds) enter() {
	if connect := `\connect ` + topology.Identifier(s.node.Database); !slices.Contains(s.sql, connect) {
		s.sql = append(s.sql, connect)
	}
}

// rights adds what docs/reference/requirements.md lists for the service user.
func (s *serverNeeds) rights(old, now *facts, user string) {
	if !now.Replication {
		s.add("ALTER ROLE %s REPLICATION", user)
	}
	if !now.Creates && s.trouble == nil {
		s.add("GRANT CREATE, TEMPORARY ON DATABASE %s TO %s", s.node.Database, user)
	}
	for _, owner := range slices.Sorted(maps.Keys(old.Owners)) {
		if _, exists := now.Roles[owner]; owner != user && (!exists || now == old && !old.Owners[owner]) {
			s.add("GRANT %s TO %s", owner, user)
		}
	}
	switch {
	case now.Replica:
	case old.Version >= 15_0000:
		s.add("GRANT SET ON PARAMETER session_replication_role TO %s", user)
	default:
		s.enter()
		s.add("CREATE SCHEMA IF NOT EXISTS shardproxy AUTHORIZATION %s", user)
		s.add("CREATE FUNCTION shardproxy.as_replica(is_local boolean) RETURNS text" +
			" LANGUAGE sql SECURITY DEFINER AS $$ SELECT pg_catalog.set_config('session_replication_role', 'replica', is_local) $$")
		s.add("REVOKE ALL ON FUNCTION shardproxy.as_replica FROM PUBLIC")
		s.add("GRANT EXECUTE ON FUNCTION shardproxy.as_replica TO %s", user)
	}
}

// settings adds the settings that are too low, unless they only wait for the restart.
func (s *serverNeeds) settings(now *facts) {
	before := len(s.sql)
	s.restart = slices.Sorted(maps.Keys(now.Settings))
	for _, name := range s.restart {
		if !slices.Contains(now.Pending, name) {
			s.add("ALTER SYSTEM SET " + name + " = " + now.Settings[name])
		}
	}
	if len(s.sql) > before {
		s.add("SELECT pg_reload_conf()")
	}
}

// likeOld adds what a new shard must have before shard add can copy the schema.
func (s *serverNeeds) likeOld(old, now *facts, user string) {
	if s.trouble != nil {
		now.Settings = map[string]string{"wal_level": "logical", "max_prepared_transactions": "100"}
	}
	if sqlstate.Of(s.trouble) == "3D000" { // the login has worked
		now.Roles = map[string]bool{user: true}
	}
	var passwords []string
	for _, role := range slices.Compact(slices.Sorted(slices.Values(append(old.Used, user)))) {
		if _, exists := now.Roles[role]; exists {
			continue
		}
		if old.Roles[role] {
			s.add("CREATE ROLE %s LOGIN", role)
			passwords = append(passwords, `\password `+topology.Identifier(role))
		} else {
			s.add("CREATE ROLE %s", role)
		}
	}
	if s.trouble != nil {
		s.add("CREATE DATABASE %s OWNER %s TEMPLATE template0 ENCODING UTF8 "+strings.ReplaceAll(old.Locale, "%", "%%"), s.node.Database, user)
	}
	for _, setting := range old.Defaults {
		if name, value, _ := strings.Cut(setting, "="); !slices.Contains(now.Defaults, setting) {
			if name != "search_path" { // a list, whose names have their quotes
				value = topology.Literal(value)
			}
			s.sql = append(s.sql, "ALTER DATABASE "+topology.Identifier(s.node.Database)+" SET "+name+" = "+value+";")
		}
	}
	s.settings(now)
	s.rights(old, now, user)
	for _, create := range old.Extensions {
		if !slices.Contains(now.Extensions, create) {
			s.enter()
			s.sql = append(s.sql, create+";")
		}
	}
	s.sql = append(s.sql, passwords...) // last, because psql reads the password from what follows
}

// writeSQL writes what a superuser must run, and reports whether there is anything.
func (n *needs) writeSQL(w io.Writer) (some bool) {
	for _, s := range n.servers {
		if len(s.sql) == 0 {
			continue
		}
		some = true
		if s.trouble != nil {
			fmt.Fprintf(w, "\n%v cannot be used yet: %s\n", s.node, cause(s.trouble))
			fmt.Fprintln(w, "Its listen_addresses and pg_hba.conf must let the proxy in, and the roles need the passwords that they have today.")
		} else {
			fmt.Fprintln(w)
		}
		fmt.Fprintf(w, "Run this in psql, as a superuser of %s:\n    %s\n", s.node.Address(), strings.Join(s.sql, "\n    "))
	}
	return some
}

// cause returns the message of the server, or else the last line: the error of a connection lists each attempt.
func cause(err error) string {
	var refused *pgconn.PgError
	if errors.As(err, &refused) {
		return refused.Message
	}
	lines := strings.Split(err.Error(), "\n")
	return strings.TrimSpace(lines[len(lines)-1])
}

// writeRestarts writes which servers need a restart, and reports whether there is one.
func (n *needs) writeRestarts(w io.Writer) (some bool) {
	for i, s := range n.servers {
		sameServer := func(other serverNeeds) bool { return other.node.Address() == s.node.Address() }
		if len(s.restart) == 0 || slices.ContainsFunc(n.servers[:i], sameServer) {
			continue
		}
		some = true
		fmt.Fprintf(w, "\nRestart PostgreSQL at %s, for %s.\n", s.node.Address(), strings.Join(s.restart, " and "))
		if i == 0 {
			fmt.Fprint(w, "Its replicas need these settings and a restart before it. "+
				"Once the clients go through the proxy, they get no error if you do it so:\n",
				"    shardctl pause --timeout 30s\n    systemctl restart postgresql     # on that server\n    shardctl resume\n")
		}
	}
	return some
}
