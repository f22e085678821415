package adopt

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"

	"shardproxy/operate/advice"
	"shardproxy/shard/globalindex"
	"shardproxy/topology"
	"shardproxy/topology/inspect"
)

// ownSchemas has all that shardproxy makes in a database, except for schema shardproxy. That has the epoch of the fence, which running proxies go on reading.
// Our triggers on the tables of users are dropped with their functions.
var ownSchemas = []string{advice.StandInSchema, topology.PlaceSchema, topology.CatalogSchema, topology.IndexSchema}

// fenceActs reports whether the database refuses writes past the proxies.
func (a *Adoption) fenceActs(ctx context.Context) (bool, error) {
	rows, err := a.query(ctx, "SELECT to_regproc('shardproxy.refuse_stale') IS NOT NULL, "+topology.LevelsSQL)
	return err == nil && rows[0][0] == "t" && !topology.ParseLevels(rows[0][1]).Adopting, err
}

// Undo takes the steps that are missing on the way back to one plain server.
func (a *Adoption) Undo(ctx context.Context) error {
	snap, err := a.cluster(ctx)
	if err != nil {
		return err
	}
	rows, err := a.query(ctx, "SELECT to_regnamespace('shardproxy') IS NOT NULL, "+topology.LevelsSQL)
	switch {
	case err != nil:
		return err
	case snap == nil && rows[0][0] == "t":
		return errors.New("the database has schemas of shardproxy, and there is no catalog beside it: name the catalog by --catalog")
	case snap == nil:
		a.say("Nothing of shardproxy is in %v", a.first())
		return nil
	}
	// strip installs the functions of this program, which do not suit the proxies of a lower level.
	if levels := topology.ParseLevels(rows[0][1]); levels.UpgradeAvailable() && !levels.UpgradeDue() && !levels.Adopting {
		return fmt.Errorf("the cluster has feature level %d: run shardctl upgrade first, then repeat the command", levels.Installed)
	}
	if err := a.gather(ctx, snap); err != nil {
		return err
	}
	if err := a.endHolds(ctx); err != nil {
		return err
	}
	if acts, err := a.fenceActs(ctx); err != nil {
		return err
	} else if acts {
		if err := a.strip(ctx); err != nil {
			return err
		}
	}
	return a.dropRest(ctx)
}

// gather brings all rows to the first shard, and removes the others. These drain together, so that no row moves twice.
func (a *Adoption) gather(ctx context.Context, snap *topology.Snapshot) (err error) {
	if len(snap.Shards) == 1 {
		return nil
	}
	if err := a.Shardctl.FinishMoves(); err != nil {
		return err
	}
	if snap, err = a.catalog.Load(ctx); err != nil {
		return err
	}
	var drain topology.Batch
	for _, shard := range snap.Shards[1:] {
		if shard.State != topology.ShardDraining {
			drain = append(drain, topology.SetShardState{Name: shard.Name, State: topology.ShardDraining})
		}
	}
	if len(drain) > 0 {
		if snap, err = a.catalog.Commit(ctx, snap, drain, a.Actor); err != nil {
			return err
		}
		a.awaitEpoch(ctx, snap.Epoch)
	}
	if err := a.step("All shards drain into "+snap.Shards[0].Name, "rebalance", "--wait", "--finish"); err != nil {
		return err
	}
	for _, shard := range snap.Shards[1:] {
		if err := a.step("You can drop "+shard.Nodes[0].String()+" after this", "shard", "remove", shard.Name); err != nil {
			return err
		}
	}
	return nil
}

// strip removes, from the only shard and in one transaction, all objects of shardproxy that act on the application's tables.
// Then clients work with and without a proxy.
func (a *Adoption) strip(ctx context.Context) error {
	snap, err := a.catalog.Load(ctx)
	if err != nil {
		return err
	}
	if len(snap.Shards) > 1 {
		return errors.New("a shard was added meanwhile: repeat the command")
	}
	schema, err := inspect.LoadSchemaAlone(ctx, a.query, snap.Rules)
	if err != nil {
		return err
	}
	a.say("Foreign keys and functions become what the application wrote; fences and global indexes are dropped; clients wait")
	var tables []topology.TableName
	var statements []string
	for name, t := range schema.Tables {
		if !t.Placed() || slices.Contains(ownSchemas, name.Schema) {
			continue
		}
		tables = append(tables, name)
		for _, f := range t.ForeignKeys {
			if f.Colocation {
				statements = append(statements, showingComment(name, f.Name, globalindex.Unsettle(t, &f)))
			} else if schema.LeadsToKeys(&f) {
				statements = append(statements, showingComment(name, f.Name, globalindex.Unbind(t, &f, schema.KeyParent(&f))))
			}
		}
	}
	for _, f := range schema.Functions {
		for _, r := range f.Routines {
			if r.Sending != "" {
				statements = append(statements, r.Definition)
			}
		}
	}
	statements = append(statements, dropOwn())
	if levels := schema.Levels; !levels.UpgradeDue() { // the proxies go on serving, and call the functions
		levels.Adopting, levels.ByOwners = true, false
		statements = append(statements, globalindex.FunctionsSQL(), levels.StoreSQL())
	}
	return a.changeHeld(ctx, tables, statements...)
}

// dropOwn returns the SQL that drops ownSchemas and the triggers of the fence. It fails if CASCADE would take a view or function of the application along.
func dropOwn() string {
	objects := `SELECT c.oid::regclass::text FROM pg_class c JOIN pg_namespace n ON n.oid = c.relnamespace WHERE %[1]s
		UNION ALL SELECT p.oid::regprocedure::text FROM pg_proc p JOIN pg_namespace n ON n.oid = p.pronamespace WHERE %[1]s`
	objects = fmt.Sprintf(objects, inspect.UserNamespace+" AND n.nspname <> ALL ('{"+strings.Join(ownSchemas, ",")+"}')")
	return "DO " + topology.Literal(fmt.Sprintf(`DECLARE
		before text[] := ARRAY(%s);
		lost text;
	BEGIN
		DROP SCHEMA IF EXISTS %s CASCADE;
		DROP FUNCTION IF EXISTS shardproxy.refuse_stale, shardproxy.refuse_foreign CASCADE;
		SELECT string_agg(name, ', ' ORDER BY name) INTO lost FROM (SELECT unnest(before) EXCEPT (%[1]s)) gone(name);
		IF lost IS NOT NULL THEN
			RAISE dependent_objects_still_exist USING MESSAGE = format('%%s would be lost with the schemas of shardproxy: `+
		`drop it through the proxy, repeat the command, and create it again', lost);
		END IF;
	END`, objects, strings.Join(ownSchemas, ", ")))
}

// dropRest drops schema shardproxy and the catalog, once the proxies have stopped. A catalog that the user has named stays.
func (a *Adoption) dropRest(ctx context.Context) error {
	proxies, err := a.query(ctx, "SELECT FROM pg_stat_activity WHERE application_name = 'shardproxy' AND datname = current_database()")
	if err != nil {
		return err
	}
	if len(proxies) > 0 || a.proxyAnswers(ctx) == nil {
		fmt.Fprintf(a.Out, "\nThe tables are plain ones again. Point the application at %v, then stop all proxies:\n    systemctl disable --now shardproxy\n",
			a.first())
		return ErrYourTurn
	}
	if err := a.change(ctx, dropOwn(), "DROP SCHEMA IF EXISTS shardproxy CASCADE"); err != nil {
		return err
	}
	if a.Catalog != "" {
		a.say("Done. Schema shardproxy in the database of the catalog is left for you to drop")
	} else if _, err := a.query(ctx, "DROP DATABASE "+topology.Identifier(a.catalogName())); err != nil {
		return fmt.Errorf("dropping the catalog, which needs all proxies to be stopped: %w", err)
	} else {
		a.say("Done. The catalog is dropped")
	}
	fmt.Fprintf(a.Out, "If only shardproxy has needed them, a superuser can take back the settings and rights:\n"+
		"    ALTER SYSTEM RESET wal_level;\n    ALTER SYSTEM RESET max_prepared_transactions;\n    ALTER ROLE %s NOREPLICATION;\n"+
		"    REVOKE SET ON PARAMETER session_replication_role FROM %[1]s;     -- PostgreSQL 15 and newer\n", topology.Identifier(a.From.User))
	return nil
}
