package join

import (
	"context"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"shardproxy/shard/fence"
	"shardproxy/topology"
)

// facts are the properties of a server and its database that must fit, whatever tables there are.
type facts struct {
	recovery   bool
	version    int // server_version_num
	walLevel   string
	prepared   int // max_prepared_transactions
	encoding   string
	collation  string
	collations string // version of the collation, "" where it has none
}

// Versions of PostgreSQL have other columns for the locale.
const factsSQL = `SELECT pg_is_in_recovery(), current_setting('server_version_num'), current_setting('wal_level'), current_setting('max_prepared_transactions'),
	pg_encoding_to_char(d.encoding), concat_ws(' ', coalesce(j->>'datlocprovider', 'c'), d.datcollate, ` +
	`d.datctype, coalesce(j->>'datlocale', j->>'daticulocale')),
	j->>'datcollversion'
	FROM pg_database d, to_jsonb(d) j WHERE d.datname = current_database()`

func (s *session) facts(ctx context.Context) (f facts, err error) {
	rows, err := s.query(ctx, factsSQL)
	if err != nil || len(rows) != 1 {
		return f, failed("shard "+s.name+" cannot be looked at", fmt.Errorf("%d rows: %w", len(rows), err))
	}
	r := rows[0]
	f = facts{recovery: r[0] == "t", walLevel: r[2], encoding: r[4], collation: r[5], collations: r[6]}
	f.version, _ = strconv.Atoi(r[1])
	f.prepared, _ = strconv.Atoi(r[3])
	return f, nil
}

// fits returns an error if statements could give other results on the new server, or if it lacks something that a shard needs.
func (a *addition) fits(ctx context.Context) error {
	here, err := a.new.facts(ctx)
	if err != nil {
		return err
	}
	there, err := a.old.facts(ctx)
	if err != nil {
		return err
	}
	a.major = there.version / 10_000
	if err := judge(a.shard.Name, here, a.old.name, there); err != nil {
		return err
	}
	return a.roles(ctx)
}

// pastTriggers finds out whether the service user may switch off triggers and foreign keys for the copy. If not, it returns an error if any of the tables has
// some. The triggers of the fence do not count: they let the copy pass.
func (a *addition) pastTriggers(ctx context.Context, tables []*table) error {
	_, denied := a.new.query(ctx, "BEGIN; "+fence.ReplicaSQL(true))
	if _, err := a.new.query(ctx, "ROLLBACK"); err != nil || denied == nil {
		a.asReplica = fence.ReplicaSQL(true)
		return err
	}
	names := make([]string, len(tables))
	for i, t := range tables {
		names[i] = topology.Literal(t.TableName.SQL()) + "::regclass"
	}
	acting, err := a.old.column(ctx,
		`SELECT c.oid::regclass FROM pg_class c WHERE c.oid = ANY (ARRAY[`+strings.Join(names, ",")+`]::regclass[]) AND (c.relhasrules OR EXISTS (
		SELECT FROM pg_trigger t LEFT JOIN pg_constraint k ON k.oid = t.tgconstraint WHERE t.tgrelid = c.oid AND t.tgenabled <> 'D'
		AND (k.contype = 'f' OR NOT t.tgisinternal AND NOT starts_with(ltrim(t.tgname, '!'), 'shardproxy_')))) ORDER BY c.oid::regclass::text`)
	if err != nil || len(acting) == 0 {
		return err
	}
	return refuse(noPrivilege,
		"GRANT SET ON PARAMETER session_replication_role TO it. PostgreSQL 14 needs a function for that: docs/reference/requirements.md.",
		"the service user may not copy rows to shard %s past triggers and foreign keys, which these tables have: %s (%v)",
		a.shard.Name, strings.Join(acting, ", "), denied)
}

// judge compares the facts of the new shard with those of another shard.
func judge(name string, here facts, other string, there facts) error {
	const (
		anew    = "It can only be chosen when a database is made: make it anew, like those of the other shards."
		restart = "Set it in postgresql.conf of the new server, and restart that."
	)
	is := func(hint, format string, args ...any) error { return refuse(notInState, hint, format, args...) }
	switch major, majorThere := here.version/10_000, there.version/10_000; {
	case here.recovery:
		return is("Name the primary first; replicas stand behind it.", "the first node of shard %s is in recovery: it is a replica", name)
	case major != majorThere:
		return is("Bring all shards to one major version.", "shard %s is PostgreSQL %d, and %s is %d: answers may differ", name, major, other, majorThere)
	case here.walLevel != "logical":
		return is(restart, "wal_level of shard %s is %s, not logical: no key range could be moved away from it", name, here.walLevel)
	case here.prepared == 0:
		return is(restart, "max_prepared_transactions of shard %s is 0: no transaction could write on it and another shard", name)
	case here.encoding != there.encoding:
		return is(anew, "the encoding of shard %s is %s, and %s on %s", name, here.encoding, there.encoding, other)
	case here.collation != there.collation:
		return is(anew, "the locale of shard %s is %s, and %s on %s: texts would be sorted and compared differently",
			name, here.collation, there.collation, other)
	case here.collations != there.collations && here.collations != "" && there.collations != "":
		return is("Give the new server the C library (or ICU) of the others.",
			"the collation of shard %s has version %s, and %s on %s: texts may be sorted differently", name, here.collations, there.collations, other)
	}
	return nil
}

// roles checks that the new server has all roles that own something on the other shard, or have rights there. Roles belong to a server, so a dump of a
// database does not create them.
func (a *addition) roles(ctx context.Context) error {
	needed, err := a.old.column(ctx, `SELECT DISTINCT r.rolname FROM pg_shdepend d JOIN pg_roles r ON r.oid = d.refobjid
		WHERE d.dbid = (SELECT oid FROM pg_database WHERE datname = current_database()) AND d.refclassid = 'pg_authid'::regclass`)
	if err != nil {
		return failed("the roles of shard "+a.old.name+" cannot be read", err)
	}
	have, err := a.new.column(ctx, "SELECT rolname FROM pg_roles")
	if err != nil {
		return failed("the roles of shard "+a.shard.Name+" cannot be read", err)
	}
	missing := slices.DeleteFunc(needed, func(r string) bool { return slices.Contains(have, r) })
	if len(missing) == 0 {
		return nil
	}
	slices.Sort(missing)
	return refuse(undefined, "Make them as they are on "+a.old.name+": pg_dumpall --roles-only --no-role-passwords has them. "+
		"They belong to the server, not to the database.",
		"the new server lacks roles that own something on shard %s, or have rights there: %s", a.old.name, strings.Join(missing, ", "))
}

// replicas checks that the other nodes of the shard follow its primary.
func (j *Joiner) replicas(ctx context.Context, shard *topology.Shard) error {
	for _, node := range shard.Nodes[1:] {
		s, err := j.open(ctx, shard.Name, node)
		if err != nil {
			return unreachable(fmt.Sprintf("%v, a replica of the new shard,", node), err)
		}
		f, err := s.facts(ctx)
		s.close()
		switch {
		case err != nil:
			return err
		case !f.recovery:
			return refuse(notInState, "Make it follow the primary by PostgreSQL's own replication, or add it later: shardctl node add.",
				"%v is no replica: it takes writes", node)
		}
	}
	return nil
}

// relationsSQL lists the relations of users in a database, without those of shardproxy. It does not list functions and types:
// if one of these is in the way, the restore of the schema fails.
const relationsSQL = `SELECT c.oid::regclass FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace
	WHERE n.nspname !~ '^pg_' AND n.nspname NOT IN ('information_schema', 'shardproxy', 'shardproxy_catalog') AND c.relkind IN ('r', 'p', 'v', 'm', 'S', 'f')
	AND NOT EXISTS (SELECT FROM pg_depend d WHERE d.classid = 'pg_class'::regclass AND d.objid = c.oid AND d.deptype = 'e') ORDER BY 1`

// found returns the relations that the database has already, and whether it has a fence.
func (a *addition) found(ctx context.Context) (relations []string, fenced bool, err error) {
	relations, err = a.new.column(ctx, relationsSQL)
	if err != nil {
		return nil, false, failed("the new shard cannot be looked at", err)
	}
	st, fenced, err := fence.Read(ctx, a.new.query)
	switch {
	case err != nil:
		return nil, false, failed("the fence of the new shard cannot be read", err)
	case fenced && st.Shard != a.shard.Name:
		return nil, false, refuse(notInState, "Name another database. One that is a copy of a shard must be made anew.",
			"the database is that of shard %s, or a copy of it", st.Shard)
	case fenced && len(st.Owned) > 0:
		return nil, false, refuse(notInState, "Make the database anew.",
			"the database has been a shard that owned keys, of a cluster which knew nothing of its end")
	}
	return relations, fenced, nil
}
