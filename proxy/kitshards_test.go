package proxy

import (
	"fmt"
	"testing"

	"shardproxy/internal/pgtest"
	"shardproxy/operate/upgrade"
	"shardproxy/proxy/cluster"
	"shardproxy/shard/globalindex"
	"shardproxy/topology"
)

// kitSchema is what every shard holds.
const kitSchema = `CREATE TABLE t (user_id bigint PRIMARY KEY, v text);
CREATE TABLE r (id int PRIMARY KEY, v text)`

const (
	openSchema = "GRANT ALL ON SCHEMA public TO PUBLIC"
	openTables = "GRANT ALL ON ALL TABLES IN SCHEMA public TO PUBLIC"
)

func shardDatabases() []string {
	names := make([]string, kitShards)
	for i := range names {
		names[i] = fmt.Sprintf("shard_%d", i+1)
	}
	return names
}

// newKit is a new cluster, as users get it: it has fences, global indexes and the newest feature level, and places tables by their owners.
func newKit(t *testing.T, change ...func(*cluster.Config)) *kit {
	t.Helper()
	pg := emptiedServer(t)
	strategy := ""
	if hasStrategies {
		strategy = " STRATEGY FILE_COPY" // the default writes each page to the WAL
	}
	for _, db := range shardDatabases() {
		pg.Exec(t, "postgres", "CREATE DATABASE "+db+" TEMPLATE template_"+db+strategy)
	}
	return startKit(t, pg, change...)
}

// newUnfencedKit has neither fences nor global indexes. It serves no client before an upgrade.
func newUnfencedKit(t *testing.T) *kit {
	t.Helper()
	pg := emptiedServer(t)
	for _, db := range shardDatabases() {
		pg.Exec(t, "postgres", "CREATE DATABASE "+db)
		pg.Exec(t, db, openSchema+";"+kitSchema+";"+openTables)
	}
	return startKit(t, pg)
}

// newLevelZeroKit has fences and global indexes at feature level 0. It serves no client before an upgrade.
func newLevelZeroKit(t *testing.T) *kit {
	t.Helper()
	k := newUnfencedKit(t)
	k.fences(k.srv.Snapshot())
	for shard := range kitShards {
		if err := globalindex.Install(t.Context(), k.as(k.super, shard)); err != nil {
			t.Fatal(err)
		}
	}
	if err := k.srv.Schema.Reload(t.Context()); err != nil {
		t.Fatal(err)
	}
	return k
}

// defineAtLevelZero runs a definition on each shard, and adds what a proxy of level 0 would add:
// global indexes except for ids, and tables of keys that are the same on all shards.
func (k *kit) defineAtLevelZero(role, definition string) {
	k.t.Helper()
	everywhere := func(sql string) {
		k.t.Helper()
		for shard := range kitShards {
			if _, err := k.as(role, shard)(k.t.Context(), sql); err != nil {
				k.t.Fatalf("%s: %v", sql, err)
			}
		}
		if err := k.srv.Schema.Reload(k.t.Context()); err != nil {
			k.t.Fatal(err)
		}
	}
	everywhere(definition)
	schema, sql := k.srv.Snapshot().Schema, ""
	for _, x := range globalindex.Lacking(schema) {
		if _, drawn := x.Table.DrawnBy(x.Unique); !drawn {
			sql += x.Make(true) + ";" + x.Arm() + ";" + x.Filled() + ";"
		}
	}
	for _, r := range globalindex.Unbound(schema) {
		owned := func(key string) string {
			return topology.Literal("shardproxy.owns(" + schema.HashSQL(r.Parent, "p."+key) + ")")
		}
		sql += fmt.Sprintf("SELECT shardproxy_index.bind_key('%s', '%s', shardproxy_index.keys_of('%[1]s', '%[2]s', '%s', %s, %s), false);",
			r.Table.SQL(), r.Key.Name, r.Parent.KeyColumn(), owned(r.Parent.KeyColumn()), owned(topology.EntryKey))
	}
	everywhere(sql)
}

// writef writes rows on one shard, past all triggers.
func (k *kit) writef(shard int, format string, args ...any) {
	k.t.Helper()
	k.pg.Exec(k.t, shardDatabases()[shard], "SET session_replication_role = replica; "+fmt.Sprintf(format, args...))
}

// What is known of the shared server.
var madeTemplates, hasStrategies bool

// emptiedServer returns the shared server without the shards of the last kit. The server has a template for each shard:
// a copy costs far less than prepareShards.
func emptiedServer(t *testing.T) *pgtest.Server {
	t.Helper()
	pg := pgtest.Shared(t)
	for _, db := range shardDatabases() {
		pg.Exec(t, "postgres", "DROP DATABASE IF EXISTS "+db+" WITH (FORCE)")
	}
	if !madeTemplates {
		prepareShards(t, pg)
		pg.Exec(t, "postgres", "CREATE ROLE plain LOGIN; CREATE ROLE lent; GRANT lent TO plain")
		for _, db := range shardDatabases() {
			pg.Exec(t, db, "VACUUM FREEZE")
			pg.Exec(t, "postgres", "ALTER DATABASE "+db+" RENAME TO template_"+db)
		}
		madeTemplates, hasStrategies = true, pgtest.Major(t) >= 15
	}
	return pg
}

// prepareShards creates the shards, prepares them as the first proxy of a cluster does, and gives them kitSchema.
func prepareShards(t *testing.T, pg *pgtest.Server) {
	t.Helper()
	for _, db := range shardDatabases() {
		pg.Exec(t, "postgres", "CREATE DATABASE "+db)
	}
	k := startKit(t, pg)
	defer k.stop()
	u := upgrade.Upgrader{Builder: k.srv.Uniques(), New: true}
	if _, err := u.Upgrade(t.Context(), false, nil); err != nil {
		t.Fatalf("Upgrade = %v, want no error", err)
	}
	k.connect().does(openSchema + ";" + kitSchema + ";" + openTables)
}

func TestKitIsANewCluster(t *testing.T) {
	schema := newKit(t).srv.Snapshot().Schema
	want := topology.Levels{Needed: topology.KnownLevel, Installed: topology.KnownLevel, ByOwners: true}
	if schema.Mode != topology.ModeFull || schema.Levels != want {
		t.Errorf("the kit has mode %d and levels %+v, want %d and %+v", schema.Mode, schema.Levels, topology.ModeFull, want)
	}
}
