package adopt

import (
	"context"
	"fmt"
	"slices"

	"shardproxy/operate/advice"
	"shardproxy/shard/globalindex"
	"shardproxy/topology"
	"shardproxy/topology/inspect"
)

// bindReferences lets the foreign keys that will cross shards lead to tables of keys. The keys are collected while clients work.
func (a *Adoption) bindReferences(ctx context.Context) error {
	snap, err := a.catalog.Load(ctx)
	if err != nil {
		return err
	}
	schema, err := inspect.LoadSchemaAlone(ctx, a.query, snap.Rules)
	if err != nil {
		return err
	}
	for _, r := range globalindex.Unbound(schema) {
		a.say("Foreign key %s of %s holds over all shards; its clients wait twice", r.Key.Name, advice.Short(r.Table.TableName))
		if err := a.bind(ctx, schema, &r); err != nil {
			return fmt.Errorf("foreign key %s of %v: %w", r.Key.Name, r.Table.TableName, err)
		}
	}
	return a.step("All tables have the fences of their places", "fence", "install")
}

func (a *Adoption) bind(ctx context.Context, schema *topology.Schema, r *globalindex.Reference) error {
	constraint := "FROM pg_catalog.pg_constraint x WHERE x.conrelid = " + topology.Literal(r.Table.SQL()) +
		"::pg_catalog.regclass AND x.conname = " + topology.Literal(r.Key.Name)
	valid, err := a.query(ctx, "SELECT x.convalidated "+constraint)
	if err != nil {
		return err
	}
	above := ancestors(schema, r.Parent)
	if err := a.changeHeld(ctx, above, r.MakeKeys()); err != nil { // from now on, a parent that is deleted takes its key along
		return err
	}
	keys, err := a.query(ctx, r.MakeKeys()) // the table exists now, so this only gives its name
	if err != nil {
		return err
	}
	referrer := globalindex.WithTrigger(topology.Referrer{Table: r.Table, Key: r.Key, Keys: keys[0][0]}, r.Tag)
	err = patiently(ctx, func() error {
		_, err := a.query(ctx, "SET lock_timeout = '"+lockTime+"'; SET shardproxy.epoch = "+anyEpoch)
		if err == nil {
			_, err = a.query(ctx, collectKeys(&referrer, "COMMIT;"))
		}
		return err
	})
	if err != nil {
		return err
	}
	tables := above
	for _, name := range ancestors(schema, r.Table) {
		if !slices.Contains(tables, name) {
			tables = append(tables, name)
		}
	}
	bind := hidingComment(r.Table.TableName, r.Key.Name, r.Bind(valid[0][0] != "t"))
	return a.changeHeld(ctx, tables, append([]string{collectKeys(&referrer, ""), bind, globalindex.ArmReferrer(&referrer)}, deferNamesakes(schema, r)...)...)
}

// anyEpoch passes each fence. With one shard, no map can be outdated.
const anyEpoch = "9223372036854775807"

// ancestors returns t and the tables from which a DELETE or UPDATE can reach it by foreign keys, with their partitions.
func ancestors(schema *topology.Schema, t *topology.Table) (names []topology.TableName) {
	list := []*topology.Table{t}
	for i := 0; i < len(list); i++ {
		for _, f := range list[i].ForeignKeys {
			if parent := schema.KeyParent(&f); parent != nil && !slices.Contains(list, parent) {
				list = append(list, parent)
			}
		}
		names = append(append(names, list[i].TableName), list[i].Parts...)
	}
	return names
}

// collectKeys returns the SQL that adds the missing keys and counterparts for the rows of a foreign key.
// It runs the SQL in between after each 2,000 keys, whose parents are locked until a COMMIT.
func collectKeys(r *topology.Referrer, between string) string {
	keys, here := globalindex.Function(r.Keys), globalindex.Function(r.Keys+topology.HereSuffix)
	return "DO " + topology.Literal(fmt.Sprintf(`DECLARE
		columns text := (SELECT string_agg(quote_ident(attname), ', ' ORDER BY attnum) FROM pg_attribute WHERE attrelid = %[1]s::regclass AND attnum > 0);
		reference text;
		key text;
		n bigint := 0;
	BEGIN
		FOR reference IN EXECUTE format('%%s EXCEPT SELECT ROW(shardproxy_tag, shardproxy_child, false, %%s)::text FROM %%s NATURAL JOIN %%s',
			%[3]s, columns, %[1]s, %[2]s)
		LOOP
			key := regexp_replace(reference, '^([^,]*,){3}', '(');
			IF %[5]s(key, %[6]d, split_part(reference, ',', 2)::bigint) THEN
				PERFORM %[4]s(key);
			END IF;
			n := n + 1;
			IF n %% 2000 = 0 THEN
				%[7]s
			END IF;
		END LOOP;
	END`, topology.Literal(keys), topology.Literal(here), globalindex.ReferencesQuery(r), keys, here, r.Tag, between))
}

// deferNamesakes returns the SQL that makes the other foreign keys of that name deferrable, because SET CONSTRAINTS means all constraints of a name.
func deferNamesakes(schema *topology.Schema, r *globalindex.Reference) (list []string) {
	for _, t := range schema.Tables {
		for _, f := range t.ForeignKeys {
			if t.Schema == r.Table.Schema && f.Name == r.Key.Name && !f.Deferrable && !schema.Strays(t, &f) {
				list = append(list, "ALTER TABLE "+t.SQL()+" ALTER CONSTRAINT "+topology.Identifier(f.Name)+" DEFERRABLE")
			}
		}
	}
	return list
}
