package router

import (
	"slices"
	"strings"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// PostgreSQL computes defaults, generated columns, CHECKs and policies on the shard of the row. A function in them may read other tables there.

// rowWork reads what a table computes for its rows: defaults, generated columns, CHECKs and policies.
type rowWork struct{ *reader }

func (a *reader) rowWork() rowWork { return rowWork{a} }

// compute refuses a write of a table if an expression of the table, which it has PostgreSQL compute, needs rows of other shards. unique is the column that
// gets its value, if no two rows may have the same: a function that looks for a free one there may miss one of another shard, which then is a unique violation.
func (a rowWork) compute(table *topology.Table, what, expression, unique, hint string) {
	of := firing{table: table.TableName, by: unique + " " + expression}
	stays, done := a.fired[of]
	if !done {
		a.fired[of] = true // the expression may write the table itself
		stays = a.staysWith(table, expression, unique)
		a.fired[of] = stays
	}
	if !stays {
		a.refuse(alone(what+" of table "+quoteName(table.Name), hint))
	}
}

// check reads what is computed for each row of a table that is new or changed.
func (a rowWork) check(table *topology.Table) {
	for _, c := range table.Checks {
		a.compute(table, "a constraint", c, "", hintAlone)
	}
	for i := range table.Columns {
		if c := &table.Columns[i]; c.Generated && c.Calls != "" {
			a.compute(table, "column "+quoteName(c.Name), c.Calls, "", hintAlone)
		}
	}
}

// filter reads the policies of a table that a statement uses. CREATE POLICY has checked them, but their functions may have been replaced since.
func (a rowWork) filter(table *topology.Table) {
	if table == a.computing {
		return
	}
	if len(table.Conditions) > 0 && !a.asOwner && !a.env.Bound {
		a.notePolicyValues(table, map[string]bool{})
	} else if a.asOwner && a.bodies > 0 && !a.inTrigger { // the owner may be the caller, and would then get the statement's values
		a.valuesInBody = a.valuesInBody || slices.ContainsFunc(table.Conditions, func(c string) bool { return strings.Contains(c, writtenLabel) })
	}
	for _, c := range table.Filters {
		a.compute(table, "a policy", a.uncast(table, c), "", hintAlone)
	}
}

// uncast takes the casts out of a stored expression that leave the value of a column as it is. PostgreSQL adds them to a varchar or a domain, and they would
// hide that shard keys are equal. It also takes out what no shard computes.
func (a *catalog) uncast(table *topology.Table, expression string) string {
	n, columns := withoutPolicyValues(sqltree.One("SELECT "+expression), nil), slices.Clone(table.Columns)
	sqltree.Walk(n, func(n *pg.Node) {
		if v := n.GetRangeVar(); v != nil {
			if read, _ := a.table(v); read != nil {
				columns = append(columns, read.Columns...)
			}
		}
	})
	bare := transformed(n, func(n *pg.Node) (*pg.Node, bool) {
		c := n.GetTypeCast()
		if c.GetArg().GetColumnRef() == nil || len(c.TypeName.Typmods) > 0 {
			return n, false
		}
		name, array := typeName(c.TypeName)
		to, column := keyTypeNamed(name), sqltree.Last(sqltree.Names(c.Arg.GetColumnRef().Fields))
		if array || to == topology.KeyNone ||
			slices.ContainsFunc(columns, func(c topology.Column) bool { return c.Name == column && topology.KeyTypeOf(c.Type) != to }) {
			return n, false
		}
		return c.Arg, true
	})
	if bare != nil {
		if sql, ok := sqltree.Deparse(bare); ok {
			return strings.TrimPrefix(sql, "SELECT ")
		}
	}
	return expression
}

// staysWith reports whether an expression that is computed for a row of table does the same on the shard of this row as on one PostgreSQL. See compute for
// unique.
func (a rowWork) staysWith(table *topology.Table, expression, unique string) bool {
	b, n := a.inner("SELECT FROM " + table.SQL() + " WHERE " + expression)
	if b == nil || table.IsTemporary() {
		return true
	}
	b.fired, b.computing = a.fired, table
	b.statement(n)
	if b.t.Traits.Single {
		return table.Kind.OnFirstShard() && len(b.copies)+len(b.sharded) == 0
	}
	if unique != "" && len(b.copies) == 0 && a.onlyLooksFor(table, unique, sqltree.One("SELECT "+expression), map[string]bool{}) {
		return true
	}
	t, own := b.t, 0
	if table.Kind.ByKey() {
		own = 1
	}
	return len(t.Refusal.Unknown) > 0 ||
		len(b.copies) == 0 && (len(b.sharded) <= own || t.Kind == Any || t.Kind == Scatter && t.Refusal.Reason == nil && !t.hasFinalStep())
}

// onlyLooksFor reports whether the functions that n calls read sharded tables only to find rows of one table that have some value in a column. seen has those
// that were looked at.
func (a *catalog) onlyLooksFor(table *topology.Table, column string, n *pg.Node, seen map[string]bool) bool {
	isColumn := func(n *pg.Node) bool { return sqltree.Last(sqltree.Names(n.GetColumnRef().GetFields())) == column }
	looks := func(n *pg.Node) bool {
		e := n.GetAExpr()
		return e != nil && e.Kind == pg.A_Expr_Kind_AEXPR_OP && sqltree.Last(sqltree.Names(e.Name)) == "=" && (isColumn(e.Lexpr) || isColumn(e.Rexpr))
	}
	only, looked := true, map[*pg.Node]bool{}
	sqltree.Walk(n, func(n *pg.Node) {
		if v := n.GetSelectStmt(); v != nil && len(v.FromClause) == 1 && slices.ContainsFunc(conjuncts(v.WhereClause), looks) {
			looked[v.FromClause[0]] = true
		}
		if v := n.GetRangeVar(); v != nil {
			read, _ := a.table(v)
			only = only && (read == nil || read.Kind.Replicated() || read == table && looked[n])
		}
		called := sqltree.Names(n.GetFuncCall().GetFuncname())
		for _, r := range a.routines(a.schema.Functions[sqltree.Last(called)], called) {
			if !seen[r.text] {
				seen[r.text] = true
				a.queries(r, func(n *pg.Node) { only = only && a.onlyLooksFor(table, column, n, seen) })
			}
		}
	})
	return only
}

const hintAlone = "Compare the shard keys of both tables in its query, or read a reference table."

func alone(what, hint string) *Error {
	return &Error{Code: codeNotSupported, Message: what + " would use the rows of one shard only", Hint: hint}
}
