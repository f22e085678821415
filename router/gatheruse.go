package router

import (
	"iter"
	"slices"

	pg "github.com/pganalyze/pg_query_go/v6"
)

// scanUse is one place at which the statement reads the rows of a scan.
type scanUse struct {
	reading                 // has the columns of query
	scan    int             // its number
	query   *pg.SelectStmt  // of the scan
	either  map[int]*either // by the numbers of its columns
}

// noteUses notes the uses of the scan that was added last. An unread scan gets a use without columns, so it is not narrowed.
func (g *gatherer) noteUses(query *pg.SelectStmt, list []reading) {
	if len(list) == 0 {
		list = []reading{{}}
	}
	for _, r := range list {
		g.uses = append(g.uses, scanUse{r, g.f.sources[len(g.f.sources)-1], query, nil})
	}
}

// hasOtherUse reports whether the statement also reads the scan of use at another place.
func (g *gatherer) hasOtherUse(use scanUse) bool {
	return slices.ContainsFunc(g.uses, func(other scanUse) bool { return other.scan == use.scan && !slices.Equal(other.columns, use.columns) })
}

// scanColumn is a column of a scanUse.
type scanColumn struct {
	readColumn
	at ColumnRef
}

// scanColumns has the columns of all uses, by their nodes.
type scanColumns map[*node]scanColumn

func (g *gatherer) scanColumns() scanColumns {
	columns := scanColumns{}
	for _, use := range g.uses {
		for i, c := range use.columns {
			if c.node != nil {
				columns[c.node] = scanColumn{c, ColumnRef{use.scan, i}}
			}
		}
	}
	return columns
}

// followed yields the nodes that c follows, the nearest first. It leaves out the conditions inside a scan, which speak of other rows than the scan gives.
func (columns scanColumns) followed(c readColumn) iter.Seq[*node] {
	return func(yield func(*node) bool) {
		seen := map[*node]bool{c.node: true}
		for next := slices.Clone(c.outer()); len(next) > 0; next = next[1:] {
			n := next[0]
			if seen[n] {
				continue
			}
			if seen[n] = true; !yield(n) {
				return
			}
			if of, gathered := columns[n]; gathered {
				next = append(next, of.outer()...)
			} else {
				next = append(next, n.follows...)
			}
		}
	}
}
