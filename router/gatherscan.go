package router

import (
	"fmt"

	pg "github.com/pganalyze/pg_query_go/v6"
	"google.golang.org/protobuf/proto"

	"shardproxy/router/sqltree"
)

// part belongs to the analysis of a query that stands inside a statement and is read as a statement by itself.
type part struct {
	source  int             // its number in the final step
	outputs map[string]bool // the names that it gives to columns
	outer   bool            // it uses a column of the query around it
}

// column notes a reference to a column that is not the part's own: the part is then no statement by itself. Where that is not certain, the
// shard decides: it reports an unknown column.
func (p *part) column(c *pg.ColumnRef, sc *scope) {
	fields := sqltree.Names(c.Fields)
	if len(fields) == 0 || p.outer {
		return
	}
	name := fields[0]
	for ; sc != nil; sc = sc.parent {
		for _, it := range sc.items {
			for _, r := range it.relations {
				if r.name == name {
					return
				}
			}
		}
		if len(c.Fields) > 1 {
			continue
		}
		if _, _, found := sc.unqualified(name); found != notFound || p.outputs[name] {
			return
		}
	}
	p.outer = true
}

// answered returns the analysis of a query which shards can answer by themselves, nil where they cannot. one says that a single shard does.
func (g *gatherer) answered(s *pg.SelectStmt, operand bool) (p *analysis, one bool) {
	p = g.read(s)
	if p == nil || p.part.outer || p.last == nil || g.lock != nil && p.t.Kind != Keyed ||
		p.locks && (!g.f.Writes && g.lock == nil || operand || len(s.LockingClause) == 0) {
		return nil, false
	}
	t := p.t
	one = t.Kind == Keyed && len(t.Routing.keys) == 1 && !t.Routing.keys[0].many() || t.Kind == Any && t.Traits.Single ||
		t.Kind == Any && !t.Traits.First && (g.apart && t.Traits.Temporary || g.f.Writes)
	if !one && (t.Kind != Scatter && t.Kind != Keyed || !t.Routing.Combine) {
		return nil, false
	}
	return p, one
}

// part gives the query that stands in the final step for a query which shards can answer by themselves, nil where they cannot.
func (g *gatherer) part(s *pg.SelectStmt, operand bool) *pg.SelectStmt {
	p, one := g.answered(s, operand)
	if p == nil {
		return nil
	}
	t := p.t
	if t.Kind == Scatter && t.across.gather == nil && g.repeatsValues(s) {
		s.DistinctClause = selectOf("SELECT DISTINCT 1").DistinctClause
		if rows := g.partials(s); rows != nil {
			return rows
		}
		s.DistinctClause = nil
	}
	var f *Gather
	switch {
	case operand && typedOutside(s) || len(s.TargetList) == 0:
		if sqltree.Contains(s.LimitCount, isSubLink) || sqltree.Contains(s.LimitOffset, isSubLink) {
			return nil
		}
		f, _ = p.newFinalStepper().raw()
	case one:
		f, _ = p.newFinalStepper().whole(givesWhole)
	case t.across.gather == nil:
		f, _ = p.newFinalStepper().rows()
	case len(t.across.gather.Scans[0].averages) > 0 && !g.averages:
		f = t.across.gather.raw
	default:
		f = t.across.gather
	}
	return g.addPart(f, p, one)
}

// partials is part for a query with groups that the final step does not combine: it gets the rows as each shard gives them.
func (g *gatherer) partials(s *pg.SelectStmt) *pg.SelectStmt {
	p, one := g.answered(s, false)
	if p == nil {
		return nil
	}
	f, _ := p.newFinalStepper().whole(givesPartials)
	return g.addPart(f, p, one)
}

// addPart adds the scan of f, which may be nil. p and one are the results of answered.
func (g *gatherer) addPart(f *Gather, p *analysis, one bool) *pg.SelectStmt {
	if f == nil {
		return nil
	}
	// The shard's rows do not count elsewhere. A look-up may add shards: see Template.widen.
	if in, t := f.Scans[0], p.t; one && (!t.Routing.Combine || len(t.Routing.Indexes()) == 0) {
		in.hashes, in.owned, in.moving = nil, "", nil
	}
	return g.add(f, p)
}

// read analyses a query as a statement of its own. It returns nil where the query is none.
func (g *gatherer) read(s *pg.SelectStmt) *analysis {
	undo := g.demandPrivileges(s)
	sql, ok := deparse(s)
	undo()
	if !ok {
		return nil
	}
	inner, n := g.a.inner(sql)
	if inner == nil {
		return nil
	}
	p := &part{source: len(g.f.sources), outputs: map[string]bool{}}
	sqltree.WalkMessage(s.ProtoReflect(), func(n *pg.Node) {
		if t := n.GetResTarget(); t != nil {
			p.outputs[t.Name] = true
		}
	})
	inner.part = p
	inner.statement(n)
	return inner
}

// typedOutside reports whether the other operand of a set operation has a say in the type or collation of a column of s. That is so for
// literals and for COLLATE. These columns must stand in the final step as they are written.
func typedOutside(s *pg.SelectStmt) bool {
	for _, n := range s.TargetList {
		v := n.GetResTarget().GetVal()
		if c := v.GetAConst(); c != nil && (c.Isnull || c.GetSval() != nil) ||
			sqltree.Contains(v, func(n *pg.Node) bool { return n.GetCollateClause() != nil }) {
			return true
		}
	}
	return false
}

// whole makes the Gather of a query that each of its shards runs as it stands.
func (b *finalStepper) whole(gives string) (*Gather, string) {
	final := selectOf(fmt.Sprintf("SELECT "+targetsPlaceholder+" FROM "+sourcePlaceholder+" AS "+rowsAlias, b.source, b.source))
	return b.texts(&Scan{Gives: gives}, proto.Clone(b.s).(*pg.SelectStmt), final)
}
