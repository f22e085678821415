package adopt

import (
	"context"
	"fmt"
	"strconv"

	"shardproxy/operate/advice"
	"shardproxy/shard/globalindex"
	"shardproxy/topology"
	"shardproxy/topology/inspect"
)

// With one shard, the rows of a table are with their parents already, so a comment on the foreign key is all that the table needs (topology.ColocationComment).
// But from that moment, the proxies look up each parent in a global index. That index must be complete before, and unique build makes it only for a table that
// has a child table. So an empty table, the stand-in, is co-located with the parent first. No client waits for any of this.

const dropStandIns = "DROP SCHEMA IF EXISTS " + advice.StandInSchema + " CASCADE"

// placeChildren co-locates tables with their parents.
func (a *Adoption) placeChildren(ctx context.Context, levels [][]advice.Child) error {
	for _, children := range levels {
		snap, err := a.catalog.Load(ctx)
		if err != nil {
			return err
		}
		schema, err := inspect.LoadSchemaAlone(ctx, a.query, snap.Rules)
		if err != nil {
			return err
		}
		standIns, comments := []string{dropStandIns, "CREATE SCHEMA " + advice.StandInSchema}, []string{dropStandIns}
		var bound []advice.Child
		for i, g := range children {
			a.say("The rows of %s live with those of %s", advice.Short(g.Table), advice.Short(g.Parent))
			table := schema.Tables[g.Table]
			if f := schema.ColocationKey(table, g.Key.Columns[0]); f == nil || schema.LeadsToKeys(f) { // a schema change through a proxy has come between
				bound = append(bound, g)
				continue
			}
			standIns = append(standIns, standIn(i, g))
			comments = append(comments, hidingComment(g.Table, g.Key.Name, globalindex.Settle(table, &g.Key, true)))
		}
		if err := patiently(ctx, func() error { return a.change(ctx, standIns...) }); err != nil {
			return err
		}
		if err := a.step("Their parents can be found on any shard", "unique", "build"); err != nil {
			return err
		}
		if err := patiently(ctx, func() error { return a.change(ctx, comments...) }); err != nil {
			return err
		}
		for _, g := range bound {
			if err := a.step("Its foreign key is made anew", "table", "place", g.Table.SQL(), "--parent", g.Key.Columns[0]); err != nil {
				return err
			}
		}
	}
	if len(levels) == 0 {
		return nil
	}
	return a.buildIndexes()
}

// standIn returns the SQL that co-locates an empty table with the parent of a child.
func standIn(n int, g advice.Child) string {
	name := topology.TableName{Schema: advice.StandInSchema, Name: "guest" + strconv.Itoa(n)}
	return fmt.Sprintf("CREATE TABLE %s AS SELECT %s AS k FROM %s WITH NO DATA; "+
		"ALTER TABLE %[1]s ADD CONSTRAINT home FOREIGN KEY (k) REFERENCES %[3]s (%[2]s) ON DELETE CASCADE; %[4]s",
		name.SQL(), topology.Identifier(g.Key.To[0]), g.Parent.SQL(),
		globalindex.Settle(&topology.Table{TableName: name}, &topology.ForeignKey{Name: "home"}, true))
}

// hidingComment wraps sql, which overwrites the user's comment on a foreign key.
// The result saves that comment on a trigger of the foreign key, where the proxies look for it (commentOnKey in package ddl).
func hidingComment(table topology.TableName, key, sql string) string {
	return withComment(table, key, sql, "said", "")
}

// showingComment is the reverse of hidingComment.
func showingComment(table topology.TableName, key, sql string) string {
	return withComment(table, key, sql, "NULL", "EXECUTE format('COMMENT ON CONSTRAINT %I ON %s IS %L', key, child, said);")
}

func withComment(table topology.TableName, key, sql, onTrigger, then string) string {
	return "DO " + topology.Literal(fmt.Sprintf(`DECLARE
		child regclass := %s;
		key name := %s;
		said text := (SELECT %s.obj_description(oid, 'pg_constraint') FROM pg_constraint WHERE conrelid = child AND conname = key);
	BEGIN
		EXECUTE %s;
		IF said IS NOT NULL THEN
			EXECUTE (SELECT format('COMMENT ON TRIGGER %%I ON %%s IS %%L', t.tgname, child, %s) FROM pg_constraint c`+
		` JOIN pg_trigger t ON t.tgconstraint = c.oid AND t.tgrelid = child
				WHERE c.conrelid = child AND c.conname = key ORDER BY t.oid LIMIT 1);
		END IF;
		%s
	END`, topology.Literal(table.SQL()), topology.Literal(key), topology.CatalogSchema, topology.Literal(sql), onTrigger, then))
}
