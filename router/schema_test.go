package router

import (
	"testing"

	"shardproxy/router/shardkey"
	"shardproxy/topology"
)

const (
	oidBool      = 16
	oidNumeric   = 1700
	oidTimestamp = 1184
)

// testSchema is a small schema as inspect.LoadSchema would give it.
func testSchema() *topology.Schema {
	rules := topology.DefaultKeyRules()
	rules.Explicit = map[topology.TableName]string{}
	rules.Reference = map[topology.TableName]bool{{Schema: "public", Name: "countries"}: true}
	s := &topology.Schema{Version: 1, Tables: map[topology.TableName]*topology.Table{}, Functions: map[string]topology.Function{}, Rules: rules}
	column := func(name string, oid uint32) topology.Column { return topology.Column{Name: name, Type: oid} }
	key := func(name string, oid uint32) topology.Column {
		return topology.Column{Name: name, Type: oid, NotNull: true}
	}
	add := func(schema, name string, keyColumn string, columns ...topology.Column) *topology.Table {
		t := &topology.Table{TableName: topology.TableName{Schema: schema, Name: name}, Kind: topology.Reference, Key: -1, Columns: columns}
		for i, c := range columns {
			if c.Name == keyColumn {
				t.Kind, t.Key, t.KeyType = topology.Sharded, i, topology.KeyTypeOf(c.Type)
			}
		}
		s.Tables[t.TableName] = t
		return t
	}
	view := func(name, definition string, columns ...topology.Column) *topology.Table {
		t := add("public", name, "", columns...)
		t.Kind, t.Definition = topology.View, definition
		return t
	}
	serial := topology.Column{Name: "id", Type: shardkey.OIDInt8, NotNull: true, Default: topology.Volatile, Sequence: true, Draws: `"public"."tasks_id_seq"`}
	created := topology.Column{Name: "created_at", Type: oidTimestamp, Default: topology.Stable}

	users := add("public", "users", "id", key("id", shardkey.OIDInt8), column("email", shardkey.OIDText), column("name", shardkey.OIDText),
		column("country", shardkey.OIDText), created)
	users.Primary = []string{"id"}
	projects := add("public", "projects", "creator_user_id", key("id", shardkey.OIDInt8), key("creator_user_id", shardkey.OIDInt8),
		column("title", shardkey.OIDText), column("budget", oidNumeric))
	projects.Primary = []string{"creator_user_id", "id"}
	add("public", "events", "user_id", topology.Column{Name: "id", Type: shardkey.OIDUUID, NotNull: true, Default: topology.Volatile},
		key("user_id", shardkey.OIDInt4), column("kind", shardkey.OIDText), created)
	add("public", "notes", "user_id", key("id", shardkey.OIDInt8), key("user_id", shardkey.OIDText), column("body", shardkey.OIDText))
	add("public", "sessions", "user_id", key("user_id", shardkey.OIDUUID), column("token", shardkey.OIDText))
	add("public", "tasks", "user_id", serial, key("user_id", shardkey.OIDInt8), column("title", shardkey.OIDText))
	number := serial
	number.Name, number.Identity, number.Always = "user_id", true, true
	add("public", "members", "user_id", number, column("x", shardkey.OIDText))
	add("public", "defaults", "user_id", topology.Column{Name: "user_id", Type: shardkey.OIDUUID, NotNull: true, Default: topology.Volatile},
		column("x", shardkey.OIDText)).KeyDefault = "gen_random_uuid()"
	add("public", "audited", "user_id", key("user_id", shardkey.OIDInt8), column("x", shardkey.OIDText)).Triggers = true
	add("public", "loose", "user_id", column("user_id", shardkey.OIDInt8), column("x", shardkey.OIDText))
	add("public", "codes", "user_id", topology.Column{Name: "user_id", Type: shardkey.OIDVarchar, Length: 3, NotNull: true}, column("x", shardkey.OIDText))
	sequence := add("public", "tasks_id_seq", "")
	sequence.Kind, sequence.Sequence = topology.Other, true
	add("public", "remote_users", "", column("id", shardkey.OIDInt8)).Kind = topology.Other
	add("public", "Odd Names", "user_id", key("user_id", shardkey.OIDInt8), column("Select", shardkey.OIDText))
	add("app", "items", "user_id", key("user_id", shardkey.OIDInt8), column("sku", shardkey.OIDText))
	countries := add("public", "countries", "", key("code", shardkey.OIDText), column("name", shardkey.OIDText), column("id", shardkey.OIDInt8),
		column("region", shardkey.OIDText))
	countries.Primary = []string{"code"}
	add("public", "currencies", "", serial, column("code", shardkey.OIDText), created)
	add("public", "watched", "", key("id", shardkey.OIDInt8), column("x", shardkey.OIDText)).Triggers = true
	add("public", "pgbench_accounts", "aid", key("aid", shardkey.OIDInt4), column("bid", shardkey.OIDInt4), column("abalance", shardkey.OIDInt4),
		column("filler", 1042))
	add("public", "pgbench_branches", "", key("bid", shardkey.OIDInt4), column("bbalance", shardkey.OIDInt4))
	broken := add("public", "broken", "", column("user_id", oidNumeric))
	broken.Kind, broken.Problem = topology.Sharded, "shard key public.broken.user_id: type OID 1700 cannot be a shard key"

	view("active_users", "SELECT u.id AS user_id, u.email FROM public.users u WHERE (u.name IS NOT NULL);", column("user_id", shardkey.OIDInt8),
		column("email", shardkey.OIDText))
	view("user_totals", "SELECT p.creator_user_id AS uid, count(*) AS n FROM public.projects p GROUP BY p.creator_user_id;", column("uid", shardkey.OIDInt8),
		column("n", shardkey.OIDInt8))
	view("country_names", "SELECT countries.name FROM public.countries;", column("name", shardkey.OIDText))
	view("user_five", "SELECT users.id, users.email FROM public.users WHERE (users.id = 5);", column("id", shardkey.OIDInt8), column("email", shardkey.OIDText))
	view("country_cache", "SELECT countries.name FROM public.countries;", column("name", shardkey.OIDText)).Stored = true
	view("user_cache", "SELECT users.id, users.email FROM public.users;", column("id", shardkey.OIDInt8), column("email", shardkey.OIDText)).Stored = true

	s.Operators = map[string]topology.Operator{"@@@@": {Volatility: topology.Volatile}, "====": {Volatility: topology.Immutable, Keys: true}}
	function := func(f topology.Function, words ...string) {
		for _, name := range words {
			s.Functions[name] = f
		}
	}
	builtin := topology.Function{Builtin: true, Volatility: topology.Immutable}
	function(builtin, "lower", "upper", "length", "abs", "round", "md5", "hashtext", "btrim", "generate_series", "substring", "row_number", "rank", "lag",
		"mod")
	builtin.SetOf = true
	function(builtin, "unnest", "jsonb_array_elements")
	builtin.SetOf, builtin.Aggregate = false, true
	function(builtin, "count", "sum", "avg", "min", "max", "array_agg", "string_agg", "bool_and", "percentile_cont", "var_pop")
	function(topology.Function{Builtin: true, Volatility: topology.Stable}, "now", "to_char", "date_trunc", "current_setting", "statement_timestamp",
		"pg_get_viewdef", "age", "format", "version", "txid_current_if_assigned")
	function(topology.Function{Builtin: true, Volatility: topology.Volatile}, "random", "gen_random_uuid", "clock_timestamp", "pg_sleep", "nextval",
		"currval", "setval", "lastval",
		"set_config", "pg_advisory_lock", "pg_advisory_unlock", "pg_advisory_xact_lock", "pg_try_advisory_lock", "pg_notify", "txid_current",
		"pg_terminate_backend", "pg_reload_conf",
		"lo_import", "pg_read_file", "query_to_xml", "setseed", "pg_backend_pid")
	function(topology.Function{Volatility: topology.Immutable}, "slug")
	function(topology.Function{Volatility: topology.Stable}, "user_email")
	function(topology.Function{Volatility: topology.Volatile}, "do_things", "uuid_generate_v4")
	for name, rest := range map[string]string{
		"titles":   "(u bigint) RETURNS SETOF text LANGUAGE sql AS $$ SELECT title FROM projects WHERE creator_user_id = u $$",
		"one_more": "(n int, by int DEFAULT 1) RETURNS int LANGUAGE sql AS $$ SELECT n + by $$",
		"region":   "(c text) RETURNS text LANGUAGE plpgsql AS $$ BEGIN RETURN (SELECT region FROM countries WHERE code = c); END $$",
		"rename":   "(c text, n text) RETURNS void LANGUAGE sql AS $$ UPDATE countries SET name = n WHERE code = c $$",
		"stamp":    "(c text) RETURNS void LANGUAGE sql AS $$ UPDATE countries SET name = now()::text WHERE code = c $$",
		"everyone": "() RETURNS bigint LANGUAGE sql AS $$ SELECT count(*) FROM users $$",
		"built":    "(t text) RETURNS void LANGUAGE plpgsql AS $$ BEGIN EXECUTE 'DELETE FROM ' || t; END $$",
		"in_c":     "(t text) RETURNS void LANGUAGE c AS 'lib', 'f'",
		"give": "(u bigint, v bigint) RETURNS void LANGUAGE plpgsql AS $$ BEGIN UPDATE users SET name = 'x' WHERE id = u; UPDATE users SET " +
			"name = 'y' WHERE id = v; END $$",
		"moved":    "(u bigint) RETURNS void LANGUAGE plpgsql AS $$ BEGIN u := u + 1; DELETE FROM users WHERE id = u; END $$",
		"enter":    "(u bigint) RETURNS void LANGUAGE plpgsql AS $$ BEGIN INSERT INTO projects (id, creator_user_id) VALUES (1, u); END $$",
		"again":    "(u bigint) RETURNS void LANGUAGE sql AS $$ SELECT again(u + 1); DELETE FROM users WHERE id = u $$",
		"add_task": "(u bigint, t text) RETURNS bigint LANGUAGE sql AS $$ INSERT INTO tasks (user_id, title) VALUES (u, t) RETURNING id $$",
		"number":   "() RETURNS bigint LANGUAGE plpgsql AS $$ BEGIN PERFORM nextval('tasks_id_seq'); RETURN currval('tasks_id_seq'); END $$",
	} {
		s.Functions[name] = topology.Function{
			Volatility: topology.Volatile, Routines: []topology.Routine{{Schema: "public", Definition: "CREATE FUNCTION public." + name + rest}},
		}
	}
	s.Functions["ends"] = topology.Function{Volatility: topology.Volatile, Routines: []topology.Routine{
		{Schema: "public", Definition: "CREATE PROCEDURE public.ends(u bigint) LANGUAGE plpgsql AS $$ BEGIN DELETE FROM users WHERE id = u; COMMIT; END $$"},
	}}
	s.Functions["numbered"] = topology.Function{Volatility: topology.Volatile, Routines: []topology.Routine{
		{Schema: "public", Definition: "CREATE PROCEDURE public.numbered(u bigint) LANGUAGE plpgsql AS $$ BEGIN PERFORM add_task(u, 'x'); COMMIT; END $$"},
	}}
	return s
}

// testSnapshot has four shards of equal ranges, s0 to s3.
func testSnapshot(t testing.TB) *topology.Snapshot {
	t.Helper()
	shards := []topology.Shard{{Name: "s0"}, {Name: "s1"}, {Name: "s2"}, {Name: "s3"}}
	snap, err := topology.NewSnapshot(1, shards, topology.EqualRanges(len(shards)), testSchema())
	if err != nil {
		t.Fatal(err)
	}
	return snap
}
