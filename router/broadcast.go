package router

import (
	"google.golang.org/protobuf/proto"

	pg "github.com/pganalyze/pg_query_go/v6"
)

// spread makes the Gather of a SELECT by which the rows of its temporary tables are read first, and sent to the shards of its other tables. Its Text is
// then a statement that has to be planned by itself. That is much less than to gather those other tables, as temporary ones mostly name a few rows of
// them. It gives nil where each shard could not do its part in that way.
func (a *placer) spread() *Gather {
	g := newGatherer(a)
	g.apart, g.spreads = true, true
	top := proto.Clone(a.top).(*pg.SelectStmt)
	g.mention(top.ProtoReflect())
	if !g.readable(top.ProtoReflect()) {
		return nil
	}
	g.f.tree = g.query(top, nil, false)
	if g.why != "" || len(g.f.sources) == 0 {
		return nil
	}
	if !g.write(&pg.Node{Node: &pg.Node_SelectStmt{SelectStmt: g.f.tree}}) {
		return nil
	}
	b, n := a.inner(g.f.Fill(g.columns, nil))
	if b == nil {
		return nil
	}
	b.statement(n)
	if t := b.t; t.Kind != Scatter && t.Kind != Keyed || !t.Routing.Combine && t.Refusal.Reason != nil && t.Kind == Scatter || t.gathersApart() || t.Traits.Write || t.Refusal.Draws != nil {
		return nil
	}
	return g.f
}

// columnsOf gives the columns of an input as far as the plan of a statement depends on them. ok is false where they are not known.
func columnsOf(rows rowset) (columns []Column, ok bool) {
	for _, c := range rows.columns {
		of := Column{Name: c.name, Type: "pg_catalog.text"}
		if c.node != nil {
			of.Type = c.node.keyType.Type()
		}
		columns = append(columns, of)
	}
	return columns, !rows.open && len(columns) > 0
}
