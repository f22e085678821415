package router

import (
	"slices"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/topology"
)

// PostgreSQL checks foreign keys at the end of the whole statement, and a shard at the end of each step. So parents are inserted before their children.

// stepQuery is a query of the WITH, or the statement itself, whose name is "".
type stepQuery struct {
	name  string
	query *pg.Node
}

// nextStep returns which of the remaining steps runs next. That is the first one, unless it may need the rows that another one inserts.
func (b *stepper) nextStep(left []stepQuery) int {
	for i, s := range left {
		isParent := func(other stepQuery) bool { return b.insertsParents(other.query, s.query) }
		if (i == 0 || !b.waits(s.query)) && !slices.ContainsFunc(left, isParent) {
			return i
		}
	}
	for _, other := range left {
		if b.insertsParents(other.query, left[0].query) && left[0].query.GetInsertStmt() != nil && other.query.GetInsertStmt().OnConflictClause == nil {
			b.refuse("it inserts rows of "+quoteName(b.targetOf(left[0].query).Name)+" before the rows that they may refer to",
				"Insert the referenced rows in the WITH, and take their keys from RETURNING.")
		}
	}
	return 0
}

// insertsParents reports whether the statement parent inserts rows that a shard needs to accept the rows of the statement child.
func (b *stepper) insertsParents(parent, child *pg.Node) bool {
	if parent.GetInsertStmt() == nil || child.GetDeleteStmt() != nil {
		return false
	}
	from, to := b.targetOf(child), b.targetOf(parent)
	return from != nil && to != nil && from != to && slices.ContainsFunc(from.ForeignKeys, func(f topology.ForeignKey) bool {
		sets := func(n *pg.Node) bool { return slices.Contains(f.Columns, n.GetResTarget().Name) }
		update := child.GetUpdateStmt()
		return !f.Late && b.schema.ParentOf(&f) == to && (update == nil || slices.ContainsFunc(update.TargetList, sets)) && !slices.Contains(b.reads(child), to)
	})
}

// targetOf returns the table that a statement writes, or nil.
func (b *stepper) targetOf(n *pg.Node) *topology.Table {
	target, _ := writes(n)
	if merge := n.GetMergeStmt(); merge != nil {
		target = merge.Relation
	}
	if target == nil {
		return nil
	}
	table, _ := b.writtenTable(target, fires(n))
	return table
}
