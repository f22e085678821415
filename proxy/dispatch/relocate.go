package dispatch

import (
	"context"
	"slices"
	"strings"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/branch"
	"shardproxy/proxy/execute"
	"shardproxy/proxy/lane"
	"shardproxy/proxy/output"
	"shardproxy/router"
	"shardproxy/shard/fence"
	"shardproxy/shard/globalindex"
	"shardproxy/topology"
	"shardproxy/wire"
)

// This file implements execute.Moves.
//
// Other rows may refer to the shard key that an UPDATE changes, as posts.user_id does to users.id. Then each row is updated on its old shard, where PostgreSQL
// does what the foreign keys say. After that, the row and the rows that have got its new key move to the new shard unchanged.

// moving is what PrepareMove has found.
type moving struct {
	followers []globalindex.Child // nil without a cascade
	given     output.Position     // the position before the first row
}

// PrepareMove implements execute.Moves.
func (s *statement) PrepareMove(ctx context.Context, table *topology.Table, moves []execute.Move) (cascades bool, err error) {
	b, err := s.branches.Use(ctx, s.Shards[0])
	if err != nil {
		return false, err
	}
	followers, err := s.followers(b, table, moves)
	s.moving = moving{followers, s.out.Position()}
	if err == nil {
		err = s.setMovedConstraints(ctx, moves, "DEFERRED")
	}
	switch {
	case err != nil:
		return false, err
	case followers != nil:
		return true, s.passFences(ctx, table, moves)
	}
	s.constraints.ExpectMoves()
	return false, s.checkMovable(b, table)
}

// Carry implements execute.Moves. The rows keep their values, so the proxy's triggers need not report them.
func (s *statement) Carry(ctx context.Context, table *topology.Table, moves []execute.Move) error {
	tables, cascades := s.moving.followers, s.moving.followers != nil
	if !cascades {
		tables = globalindex.Children(s.stmt.Snap.Schema, table)
	}
	if err := s.locate.RecordRelocation(ctx, table, moves); err != nil || len(tables) == 0 {
		return err
	}
	bounds := s.quota.CollectBounds()
	err := s.branches.OnBegun("SET LOCAL " + fence.MoveSetting + " = 'copy'")
	for _, m := range moves {
		switch {
		case err != nil || m.From == m.To:
		case cascades:
			var rows int
			if rows, err = s.carry(ctx, m, tables, m.Keys().Arrays(1), &bounds); err == nil && rows != m.Keys().Rows {
				err = wire.Errorf(wire.CodeFeatureNotSupported,
					"a row of \"%s\" to which others may refer cannot get a shard key that is NULL, or that its column rounds", table.Name).
					WithHint("Give the key as the column stores it.")
			}
		default:
			_, err = s.carry(ctx, m, tables, m.Locations().Arrays(2), &bounds)
		}
	}
	if err == nil {
		return s.branches.OnBegun("SET LOCAL " + fence.MoveSetting + " = ''")
	}
	return s.stmt.Withhold(s.moving.given, err)
}

// MissedRows implements execute.Moves.
func (s *statement) MissedRows(ctx context.Context, trails []router.Trail, wrote bool, states *execute.RelocationStates) (bool, error) {
	return s.locate.StepsMissedRows(ctx, s.Template, trails, wrote, states)
}

// followers returns the tables whose rows go with a new shard key by ON UPDATE CASCADE, nil if the rows cannot move in that way.
func (s *statement) followers(b *branch.Branch, table *topology.Table, moves []execute.Move) ([]globalindex.Child, error) {
	// A copy with the new key would pass for a row.
	meetsCopies := func(m execute.Move) bool {
		return m.From != m.To && (s.stmt.HasCopies(m.From) || s.stmt.HasCopies(m.To))
	}
	schema := s.stmt.Snap.Schema
	if slices.ContainsFunc(moves, meetsCopies) || table.Colocation != nil || !keyReferred(schema, table) {
		return nil, nil
	}
	list := globalindex.Followers(schema, table)
	var may []string
	for i, g := range list {
		if !travels(schema, g.Table, list[:i]) {
			return nil, nil
		}
		if s.canRecreateCounterparts(g) {
			continue
		}
		oid := "pg_catalog.to_regclass(" + topology.Literal(g.Table.SQL()) + ")::pg_catalog.oid"
		may = append(may, "NOT pg_catalog.row_security_active("+oid+")")
		for _, right := range []string{"SELECT", "INSERT", "UPDATE", "DELETE"} {
			may = append(may, "pg_catalog.has_table_privilege("+oid+", '"+right+"')")
		}
	}
	rows, err := b.Run("SELECT " + strings.Join(may, " AND "))
	if err != nil || rows[0][0] == "f" { // NULL: a table is gone, as lockMoved will find
		return nil, err
	}
	return list, s.lockMoved(b, table, list)
}

// keyReferred reports whether a foreign key leads to the shard key of a table.
func keyReferred(schema *topology.Schema, table *topology.Table) bool {
	leads := func(f topology.ForeignKey) bool {
		return schema.ParentOf(&f) == table && slices.Contains(f.To, table.KeyColumn())
	}
	for _, t := range schema.Tables {
		if slices.ContainsFunc(t.ForeignKeys, leads) {
			return true
		}
	}
	return false
}

// travels reports whether rows of t can be deleted on one shard and inserted on another one without side effects, after the rows of the tables in before.
// Their foreign keys must hold on both shards.
func travels(schema *topology.Schema, t *topology.Table, before []globalindex.Child) bool {
	if t.Triggers || t.Parent != (topology.TableName{}) || len(t.Parts) > 0 && !t.Partitioned {
		return false
	}
	stays := func(f topology.ForeignKey) bool {
		parent := schema.ParentOf(&f)
		return parent == nil || schema.Strays(t, &f) || parent.Kind.ByKey() && (parent != t || len(before) == 0) &&
			!slices.ContainsFunc(before, func(g globalindex.Child) bool { return g.Table == parent })
	}
	return !slices.ContainsFunc(schema.WithParts(t), func(t *topology.Table) bool { return slices.ContainsFunc(t.ForeignKeys, stays) })
}

// shardsOfMoves returns the old and the new shards of some rows, in the order of the map.
func shardsOfMoves(moves []execute.Move) (shards []topology.ShardID) {
	for _, m := range moves {
		shards = append(shards, m.From, m.To)
	}
	slices.Sort(shards)
	return slices.Compact(shards)
}

// passFences has the fences of the shards in moves let rows pass that the shard does not own. A write of no row shows first that the map of the
// session is not stale. Triggers still report entries and keys.
func (s *statement) passFences(ctx context.Context, table *topology.Table, moves []execute.Move) error {
	for _, shard := range shardsOfMoves(moves) {
		b, err := s.branches.Use(ctx, shard)
		if err != nil {
			return err
		}
		b.Writes(router.Keys{})
		b.Ask(s.cluster.Schema.Statement("DELETE FROM ONLY "+table.SQL()+" WHERE false"), lane.BindNothing)
		if err := b.Receive(); err != nil {
			return err
		}
	}
	return s.branches.OnBegun("SET LOCAL " + fence.MoveSetting + " = 'keys'")
}

// hindrancesSQL finds what may make INSERT and DELETE of a row differ from an UPDATE of its shard key: the table's
// foreign keys, row level security, and child tables. For a foreign key the last column names the column of the other
// table that corresponds to the shard key. $1 is the table, $2 its shard key.
const hindrancesSQL = `WITH t AS (SELECT $1::pg_catalog.regclass::pg_catalog.oid AS root),
	tree AS (SELECT root AS id FROM t UNION SELECT relid FROM t, pg_catalog.pg_partition_tree(root))
SELECT CASE WHEN out THEN 'to' WHEN c.confupdtype IN ('a', 'r') AND c.confdeltype IN ('a', 'r') THEN 'from' ELSE 'acting' END, c.conname, n.nspname, o.relname,
	(SELECT far.attname FROM ROWS FROM (pg_catalog.unnest(c.conkey), pg_catalog.unnest(c.confkey)) AS k(l, r)
		JOIN pg_catalog.pg_attribute near ON near.attrelid = CASE WHEN out THEN c.conrelid ELSE c.confrelid END` +
	` AND near.attnum = CASE WHEN out THEN l ELSE r END
		JOIN pg_catalog.pg_attribute far ON far.attrelid = o.oid AND far.attnum = CASE WHEN out THEN r ELSE l END
		WHERE near.attname = $2)
FROM pg_catalog.pg_constraint c
	CROSS JOIN LATERAL (VALUES (true), (false)) AS way(out)
	JOIN pg_catalog.pg_class o ON o.oid = CASE WHEN out THEN c.confrelid ELSE c.conrelid END
	JOIN pg_catalog.pg_namespace n ON n.oid = o.relnamespace
WHERE c.contype = 'f' AND c.conparentid = 0 AND n.nspname <> '` + topology.IndexSchema +
	`' AND CASE WHEN out THEN c.conrelid ELSE c.confrelid END IN (SELECT id FROM tree)
UNION ALL SELECT 'row level security', '', '', '', '' FROM t WHERE pg_catalog.row_security_active(root)
UNION ALL SELECT 'child tables', '', '', '', '' FROM t` +
	` WHERE EXISTS (SELECT FROM pg_catalog.pg_inherits i, pg_catalog.pg_class p WHERE i.inhparent = p.oid AND p.oid = root AND p.relkind = 'r')`

// checkMovable gives an error if moving rows of a table to another shard may have another effect than an UPDATE on a single
// PostgreSQL server.
func (s *statement) checkMovable(b *branch.Branch, table *topology.Table) error {
	refuse := func(why string) error {
		return wire.Errorf(wire.CodeFeatureNotSupported, "a row of \"%s\" cannot change its shard: %s", table.Name, why).
			WithHint("Delete the row and insert it with its new key.")
	}
	if table.Triggers {
		return refuse("the table has triggers or rules for what happens to it")
	}
	if err := s.lockMoved(b, table, globalindex.Children(s.stmt.Snap.Schema, table)); err != nil {
		return err
	}
	if err := s.checkChildren(b, table); err != nil {
		return err
	}
	bind, err := (&wire.Bind{}).With(nil, nil, [][]byte{[]byte(table.SQL()), []byte(table.KeyColumn())}, lane.PlainResult)
	if err != nil {
		return err
	}
	b.Ask(&backend.Statement{SQL: hindrancesSQL, Types: []byte{0, 0, 0, wire.OIDText, 0, 0, 0, wire.OIDText}}, bind)
	if err := b.Receive(); err != nil {
		return err
	}
	for _, row := range b.Rows {
		kind, key, column := row[0], row[1], row[4]
		other := s.stmt.Snap.Schema.Tables[topology.TableName{Schema: row[2], Name: row[3]}]
		together := other != nil && other.Kind.ByKey() && column == other.KeyColumn()
		switch {
		case key == "":
			return refuse("the table has " + kind)
		case kind == "to" && (together || other != nil && other.Kind.Replicated() || colocatedWith(table, other)), kind == "from" && together,
			kind != "to" && colocatedWith(other, table):
		default:
			return refuse("foreign key \"" + key + "\" might not hold or act there")
		}
	}
	return nil
}
