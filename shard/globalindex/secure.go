package globalindex

import (
	"context"
	"slices"
	"sync"

	"shardproxy/internal/sleep"
	"shardproxy/shard/fence"
	"shardproxy/topology"
	"shardproxy/topology/inspect"
)

// secure revokes the access of client roles to the objects of shardproxy, on shards that Install has just visited.
// Clients work meanwhile, so each step is complete on all shards before the next one begins:
//
//	functions that take proofs ──► the secret, first shard last ──► the proxies read it ──► calls without a proof are refused
//
// It changes nothing if all shards are closed already, and goes on after a failure.
func (b *Builder) secure(ctx context.Context) error {
	secret, closed, err := b.findSecret(ctx)
	if err != nil || closed {
		return err
	}
	schema, err := b.schema(ctx)
	if err != nil {
		return err
	}
	if err := b.removeLeftovers(ctx, schema); err != nil {
		return err
	}
	renewed := definitions(schema)
	if err := b.OnEach(ctx, func(query inspect.Query) error { return redefine(ctx, query, renewed) }); err != nil {
		return err
	}
	if err := b.OnEach(ctx, func(query inspect.Query) error { return secret.Store(ctx, query) }); err != nil {
		return err
	}
	b.Changed(ctx)
	if len(schema.Tables) > 0 {
		_ = sleep.For(ctx, hearTime)
		if schema, err = b.schema(ctx); err != nil {
			return err
		}
	}
	late := slices.DeleteFunc(definitions(schema), func(sql string) bool { return slices.Contains(renewed, sql) }) // of tables that are new
	return b.OnEach(ctx, func(query inspect.Query) error {
		if err := redefine(ctx, query, late); err != nil {
			return err
		}
		return briefly(ctx, query, closeSQL)
	})
}

// findSecret returns the secret of the cluster, or a new one if no shard has any. closed says that all shards require it.
func (b *Builder) findSecret(ctx context.Context) (secret fence.Secret, closed bool, err error) {
	closed = true
	var mu sync.Mutex
	err = b.OnEach(ctx, func(query inspect.Query) error { // the first shard comes last, and decides
		has, required, err := fence.ReadSecret(ctx, query)
		mu.Lock()
		defer mu.Unlock()
		closed = closed && required && (secret == nil || slices.Equal(has, secret))
		if has != nil {
			secret = has
		}
		return err
	})
	if secret == nil {
		secret = fence.NewSecret()
	}
	return secret, closed, err
}

// definitions gives the statements that make the functions of all tables anew. The triggers stay, so that renewOutdated still recognizes them.
func definitions(schema *topology.Schema) (list []string) {
	for _, r := range renewals(schema) {
		list = append(list, r.define)
	}
	return list
}

// formerTriggers gives the statements that replace the triggers of an earlier version, whose function refer() reads tables of
// keys with the rights of the client.
const formerTriggers = `SELECT 'CREATE OR REPLACE' || pg_catalog.regexp_replace(pg_catalog.substr(pg_catalog.pg_get_triggerdef(oid), 7), 'refer[(][)]$',
	CASE tgtype & 2 WHEN 2 THEN 'postpone_keys()' ELSE 'tell_wanted_keys()' END) FROM pg_catalog.pg_trigger` +
	` WHERE tgfoid = pg_catalog.to_regprocedure('shardproxy_index.refer()')`

// redefine runs definitions on a shard, and replaces its former triggers. Each statement locks a table, so each has a transaction of its own.
func redefine(ctx context.Context, query inspect.Query, statements []string) error {
	triggers, err := query(ctx, formerTriggers)
	for _, sql := range slices.Concat(statements, slices.Concat(triggers...)) {
		if err == nil {
			err = briefly(ctx, query, sql)
		}
	}
	return err
}

// closeSQL takes away the rights that earlier versions gave to every role, and drops the functions that needed them.
const closeSQL = fence.RequireSecret + `; SET LOCAL search_path = pg_catalog, pg_temp; SET LOCAL client_min_messages = warning;
	DROP FUNCTION IF EXISTS shardproxy_index.refer(); DROP FUNCTION IF EXISTS shardproxy_index.lose_keys() CASCADE;
	REVOKE CREATE ON SCHEMA shardproxy_index FROM PUBLIC;
	SELECT shardproxy_index.grant_create(owner) FROM (SELECT DISTINCT relowner::regrole FROM pg_class` +
	` WHERE relnamespace = 'shardproxy_index'::regnamespace) o(owner);
	SELECT shardproxy_index.set_rights(ARRAY(SELECT relname::text FROM pg_class WHERE relnamespace = 'shardproxy_index'::regnamespace AND relkind <> 'i'
		UNION SELECT proname FROM pg_proc WHERE pronamespace = 'shardproxy_index'::regnamespace AND prosecdef` +
	` AND oidvectortypes(proargtypes) IN ('text[]', 'text[], text[]')))`
