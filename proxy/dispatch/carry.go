package dispatch

import (
	"context"
	"slices"
	"strings"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/branch"
	"shardproxy/proxy/execute"
	"shardproxy/proxy/lane"
	"shardproxy/proxy/rowbuf"
	"shardproxy/shard/globalindex"
	"shardproxy/topology"
	"shardproxy/wire"
)

// When a row gets the shard key of another shard, its co-located child rows move with it (topology.Colocation):
// a project takes its tracks along, and the tracks take their plays. The values of these rows do not change, so the proxy's triggers need not report them.

// carry moves rows of the tables in children from m.From to m.To. params are the parameters of the statements in children.
// The result is the number of rows of the first table.
func (s *statement) carry(ctx context.Context, m execute.Move, children []globalindex.Child, params [][]byte, bounds *rowbuf.Bounds) (first int, err error) {
	from, err := s.branches.Use(ctx, m.From)
	if err != nil {
		return 0, err
	}
	to, err := s.branches.Use(ctx, m.To)
	if err != nil {
		return 0, err
	}
	bind, err := (&wire.Bind{}).With(nil, nil, params, lane.PlainResult)
	if err != nil {
		return 0, wire.AsProtocol(err)
	}
	var deletes []string
	for i, g := range children {
		anew := false
		if s.canRecreateCounterparts(g) {
			may, err := from.Run("SELECT pg_catalog.has_table_privilege(" + topology.Literal(g.Table.SQL()) + ", 'DELETE')")
			if err != nil {
				return 0, err
			}
			anew = may[0][0] == "f"
		}
		if anew {
			g.Read = g.ReadKeys
		} else {
			deletes = append(deletes, g.Delete)
		}
		rows := &rowbuf.Buffer{Bounds: bounds, Gives: "rows of \"" + g.Table.Name + "\", which change their shard"}
		read := execute.Fragment{Shard: m.From, Prepared: &backend.Statement{SQL: g.Read}, Bind: bind, Restore: execute.NoPosition, Into: rows}
		if err := s.Collect(ctx, []execute.Fragment{read}); err != nil {
			return 0, err
		}
		if i == 0 {
			first = rows.Rows
		}
		if rows.Rows == 0 {
			continue
		}
		if anew {
			if err := s.recreateCounterparts(to, g.Keys, rows); err != nil {
				return 0, err
			}
			continue
		}
		came, err := (&wire.Bind{}).With(nil, nil, rows.Arrays(1), lane.PlainResult)
		if err != nil {
			return 0, wire.AsProtocol(err)
		}
		insert := globalindex.InsertText(g.Table)
		if g.Table.HasCounterparts() { // children that have come along have added theirs
			insert += " ON CONFLICT DO NOTHING"
		}
		to.Ask(s.cluster.Schema.Statement(insert), came)
		if err := to.Receive(); err != nil {
			return 0, err
		}
	}
	for _, sql := range slices.Backward(deletes) {
		from.Ask(s.cluster.Schema.Statement(sql), bind)
	}
	return first, from.Receive()
}

// canRecreateCounterparts reports whether the new shard can create the counterparts of g itself, in case the role may not move them:
// see globalindex.Child.Keys.
func (s *statement) canRecreateCounterparts(g globalindex.Child) bool {
	return g.Keys != "" && !s.params.Foreign
}

// recreateCounterparts has a shard create the counterparts of parent rows that have just arrived there. rows holds the keys of these parents.
func (s *statement) recreateCounterparts(b *branch.Branch, keys string, rows *rowbuf.Buffer) error {
	want := rows.Rows
	if err := b.Call(s.branches.Caller().FindKeys(keys, rows.Arrays(1)[0])); err != nil {
		return err
	}
	if err := b.Receive(); err != nil {
		return err
	}
	found := make(map[string]bool) // the shard gives a key once for each of its counterparts
	for _, row := range b.Rows {
		found[row[0]] = true
	}
	if len(found) == want {
		return nil
	}
	refusal := *execute.ErrMovingRights
	return &refusal
}

// colocatedWith reports whether a table has the rows that carry takes along with those of parent.
func colocatedWith(t, parent *topology.Table) bool {
	return t != nil && t.Colocation != nil && t.Colocation.Table == parent.TableName
}

// lockMoved keeps other transactions from changing which tables refer to parent and to the tables whose rows move with its rows.
// If the shard has other such tables than the schema of the statement, rows would stay behind: then the round runs again with a newer schema.
func (s *statement) lockMoved(b *branch.Branch, parent *topology.Table, with []globalindex.Child) error {
	schema, tables := s.stmt.Snap.Schema, []*topology.Table{parent}
	for _, g := range with {
		if g.Keys == "" { // nothing refers to a table of counterparts
			tables = append(tables, g.Table)
		}
	}
	var names, classes []string
	for _, t := range tables {
		names, classes = append(names, t.SQL()), append(classes, topology.Literal(t.SQL())+"::pg_catalog.regclass")
	}
	b.Execute("LOCK TABLE " + strings.Join(names, ", ") + " IN ROW EXCLUSIVE MODE")
	keys, err := b.Run("SELECT n.nspname, c.relname, k.conname FROM pg_catalog.pg_constraint k JOIN pg_catalog.pg_class c ON c.oid = k.conrelid" +
		" JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace WHERE k.contype = 'f' AND k.conparentid = 0 AND k.confrelid IN (" +
		strings.Join(classes, ", ") + ")")
	unknown := func(key []string) bool {
		t := schema.Tables[topology.TableName{Schema: key[0], Name: key[1]}]
		return t == nil || !slices.ContainsFunc(t.ForeignKeys, func(f topology.ForeignKey) bool {
			return f.Name == key[2] && slices.Contains(tables, schema.ParentOf(&f))
		})
	}
	if gone, ok := err.(*lane.ServerError); ok && gone.Code == wire.CodeUndefinedTable || err == nil && slices.ContainsFunc(keys, unknown) {
		return s.round.SchemaOutdated(parent)
	}
	return err
}

// checkChildren refuses to carry rows of tables with triggers, rules or row level security: some might stay behind, or something else might happen.
func (s *statement) checkChildren(b *branch.Branch, parent *topology.Table) error {
	for _, g := range globalindex.Children(s.stmt.Snap.Schema, parent) {
		rows, err := b.Run("SELECT pg_catalog.row_security_active(" + topology.Literal(g.Table.SQL()) + "::pg_catalog.regclass::pg_catalog.oid)")
		if err != nil {
			return err
		}
		if g.Table.Triggers || rows[0][0] == "t" {
			return wire.Errorf(wire.CodeFeatureNotSupported,
				"a row of \"%s\" cannot change its shard: rows of \"%s\" would go with it, which has triggers, rules or row level security",
				parent.Name, g.Table.Name).
				WithHint("Delete the rows and insert them with the new key.")
		}
	}
	return nil
}
