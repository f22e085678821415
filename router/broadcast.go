package router

import (
	"cmp"
	"slices"
	"strings"
	"sync"

	"google.golang.org/protobuf/proto"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// In FROM hits h JOIN pages p ON p.id = h.page, hits may be too large to be gathered.
// So another form of the Gather keeps hits on its shards, with the tables that follow its shard key, and gathers only pages.
// Its Text is planned as a statement by itself, in which the gathered rows are like a reference table.
//
//	scans ──► rows ──► to all shards (broadcast), or each to the shard of one column (repartition) ──► Text, as a nested statement
//
// Which form is cheapest depends on the sizes of the tables. Package execute decides that, by the estimates of a shard.

// keptTriesMax bounds the tables for which such a form is planned.
const keptTriesMax = 8

// offerBroadcasts sets Gather.Broadcasts. Few statements need these forms, so the text is analysed again for them.
func (a *placer) offerBroadcasts(f *Gather) {
	if a.t.Traits.Temporary || a.t.Traits.Single || !slices.ContainsFunc(f.Scans, (*Scan).Scatters) || strings.Contains(a.sql, ownPrefix) {
		return
	}
	env, schema, sql := *a.env, a.schema, a.sql // the plan must not keep the analysis
	f.Broadcasts = sync.OnceValue(func() (forms []*Gather) {
		origin := newAnalysis(nil, &env, sql, nil)
		origin.schema = schema
		b, n := origin.inner(sql)
		if b == nil || n.GetSelectStmt() == nil || b.isVolatile(n) {
			return nil
		}
		b.statement(n)
		tries, kept := 0, map[int32]bool{} // by their locations
		sqltree.Walk(n, func(n *pg.Node) {
			v := n.GetRangeVar()
			if table, _ := b.table(v); table == nil || !table.Kind.ByKey() || kept[v.Location] || tries == keptTriesMax {
				return
			}
			tries++
			if g := b.gatherExactly(v); g.why == "" {
				forms = append(forms, g.f)
				for v := range g.kept {
					kept[v.Location] = true
				}
			}
		})
		if g := b.gatherExactly(&pg.RangeVar{}); g.why == "" {
			forms = append(forms, g.f)
		}
		return forms
	})
	if f.raw != nil {
		f.raw.Broadcasts = f.Broadcasts
	}
}

// keep sets gatherer.kept: the table in top that stands for root, and those that follow its shard key. It returns the node of that key.
// A root without a name keeps none.
func (g *gatherer) keep(top *pg.SelectStmt, root *pg.RangeVar) (key *node) {
	if root == nil {
		return nil
	}
	g.spreads, g.kept = true, map[*pg.RangeVar]bool{}
	if root.Relname == "" {
		return nil
	}
	keys := map[*pg.RangeVar]*node{}
	sqltree.WalkMessage(top.ProtoReflect(), func(n *pg.Node) {
		v := n.GetRangeVar()
		table, _ := g.a.table(v)
		if read := g.readings.all(v); table != nil && table.Kind.ByKey() && len(read) == 1 && table.Key < len(read[0].columns) {
			own := read[0].columns[table.Key].node
			if own == nil || own.relation == nil || own.relation.table != table { // a query of WITH has that name
				return
			}
			if keys[v] = own; v.Location == root.Location {
				key = own
			}
		}
	})
	for v, own := range keys {
		if reached(own)[key] {
			_, pruned := g.pruned[v]
			g.kept[v], g.f.Exceeds = true, g.f.Exceeds || pruned // which checks the privileges for *
		}
	}
	if key == nil {
		g.refuse("its table cannot be kept")
	}
	return key
}

// hasKept reports whether a query reads a table that is not gathered.
func (g *gatherer) hasKept(s *pg.SelectStmt) bool {
	return g.kept != nil && sqltree.Contains(&pg.Node{Node: &pg.Node_SelectStmt{SelectStmt: s}}, func(n *pg.Node) bool { return g.kept[n.GetRangeVar()] })
}

// broadcastTo completes a form that keeps the tables which follow a shard key. key is nil if it keeps none.
func (g *gatherer) broadcastTo(key *node) {
	g.f.Keeps, g.f.replans = true, true
	if key != nil && key.relation.table.Colocation == nil {
		g.partitionBy(key)
	}
	if key == nil && !g.shardSource() || key != nil && !g.runsFromTables() {
		g.refuse("one shard would get all rows")
	}
}

// runsFromTables is runsOnShards for the text of the Gather, with all sources in tables.
func (g *gatherer) runsFromTables() bool {
	text := g.f.Text
	for i := range g.f.Scans {
		text = text.InTable(i, g.f.TableName(topology.RowsTablePrefix, i))
	}
	return g.runsOnShards(&text)
}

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
	if !g.write(&pg.Node{Node: &pg.Node_SelectStmt{SelectStmt: g.f.tree}}) || !g.runsOnShards(&g.f.Text) {
		return nil
	}
	return g.f
}

// runsOnShards reports whether each shard can do its part of a text whose sources are broadcast.
func (g *gatherer) runsOnShards(text *Text) bool {
	b, n := g.a.inner(text.Fill(g.columns, nil))
	if b == nil {
		return false
	}
	b.statement(n)
	t := b.t
	return (t.Kind == Keyed || t.Kind == Scatter && (t.Routing.Combine || t.Refusal.Reason == nil)) && (!g.f.Keeps || t.Routing.Combine && !b.mayBeRefused()) &&
		!t.gathersApart() && !t.Traits.Write && t.Refusal.Draws == nil
}

// mayBeRefused reports whether a statement's final step groups by a column that depends on a primary key, and that may have no equality, as JSON.
// A shard's error would end the transaction, so the form without a broadcast could not take over.
func (a *placer) mayBeRefused() bool {
	return a.last != nil && a.t.across.gather != nil && slices.ContainsFunc(a.dependents(a.last.s, a.last.scope.ctes, true), func(n *pg.Node) bool {
		c, _ := a.last.scope.resolve(n)
		return c.node == nil
	})
}

// columnsOf gives the columns of a scan as far as the plan of a statement depends on them. rows are those of its query. ok is false where they are not known.
func (in *Scan) columnsOf(rows rowset) (columns []Column, ok bool) {
	number := Column{Name: noName, OID: 20, Type: "pg_catalog.int8"} // every aggregate accepts this type
	if in.Gives != GivesRows && in.Gives != givesWhole {
		return slices.Repeat([]Column{number}, len(selectOf(in.pull).TargetList)), true
	}
	for _, c := range rows.columns {
		of := Column{Name: cmp.Or(c.name, noName), Type: "pg_catalog.text"}
		if c.node != nil {
			of.Type = c.node.keyType.Type()
		}
		columns = append(columns, of)
	}
	return append(columns, slices.Repeat([]Column{number}, in.hidden)...), !rows.open && len(columns) > 0
}
