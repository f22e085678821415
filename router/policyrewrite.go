package router

import (
	"cmp"
	"crypto/sha256"
	"encoding/hex"
	"slices"
	"strconv"
	"strings"

	pg "github.com/pganalyze/pg_query_go/v6"
	"google.golang.org/protobuf/proto"

	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// Policy implements ddl.Analysis.
func (a *definer) Policy(v *pg.RangeVar, conditions ...*pg.Node) (changed bool) {
	table, _ := a.table(v)
	for _, n := range conditions {
		w := &policyWriter{rowWork: a.rowWork(), of: table}
		if table == nil || n == nil || a.env.Bound || w.stays(n) {
			continue
		}
		stored := transformed(proto.Clone(n).(*pg.Node), w.part)
		if !w.stays(withoutPolicyValues(stored, nil)) {
			a.refuse(alone("the policy", "Ask for the caller's rows in a part that does not depend on the row: team_id IN (SELECT my_teams()). Or: "+hintAlone))
			continue
		}
		written := around("COALESCE(true, '"+writtenLabel+"'::pg_catalog.text IS NULL, $1)", &pg.Node{Node: n.Node})
		n.Node = pg.MakeBoolExprNode(pg.BoolExprType_AND_EXPR, append(conjuncts(stored), written), 0).Node
		changed, a.cacheable = true, false
	}
	return changed
}

// around returns an expression with parts in the place of its parameters.
func around(sql string, parts ...*pg.Node) *pg.Node {
	return transformed(exprOf("%s", sql), func(n *pg.Node) (*pg.Node, bool) {
		if p := n.GetParamRef(); p != nil {
			return parts[p.Number-1], true
		}
		return n, false
	})
}

// policyWriter makes a PolicyValue of each part of a condition that needs other shards, and does not depend on the row.
type policyWriter struct {
	rowWork
	of *topology.Table
}

func (w *policyWriter) stays(n *pg.Node) bool {
	sql, ok := sqltree.Deparse(sqltree.Selecting(n))
	return !ok || w.staysWith(w.of, strings.TrimPrefix(sql, "SELECT "), "")
}

func (w *policyWriter) part(n *pg.Node) (*pg.Node, bool) {
	link := n.GetSubLink()
	switch {
	case link == nil && n.GetFuncCall() == nil:
		return n, false
	case w.stays(n):
	case w.isValue(n):
		return around("(SELECT $1)", w.policyValueOf(n)), true
	case link == nil:
		return n, false
	case link.Testexpr != nil && link.Testexpr.GetRowExpr() == nil && w.isValue(link.Subselect):
		link.Subselect = w.listOf(link.Subselect)
	case link.SubLinkType == pg.SubLinkType_EXISTS_SUBLINK:
		return cmp.Or(w.existsAsList(proto.Clone(link.Subselect).(*pg.Node)), n), true
	}
	return n, true
}

// policyValueOf returns the call that replaces an expression. The expression stays in it, but is not computed:
// so PostgreSQL gives the value its type, and follows the names in it.
func (w *policyWriter) policyValueOf(n *pg.Node) *pg.Node {
	sql, _ := sqltree.Deparse(sqltree.Selecting(n))
	name := sha256.Sum256([]byte(strings.Join(append([]string{sql, w.sql, strconv.FormatUint(w.schema.Version, 10)}, w.env.SearchPath...), "\x00")))
	return around(topology.IndexSchema+"."+policyValueFunction+"('"+hex.EncodeToString(name[:12])+"', (SELECT $1 WHERE false))", n)
}

// listOf returns the query that replaces one with one column.
func (w *policyWriter) listOf(query *pg.Node) *pg.Node {
	array := around("ARRAY(SELECT)")
	array.GetSubLink().Subselect = query
	return sqltree.Selecting(around("pg_catalog.unnest($1)", w.policyValueOf(array)))
}

// existsAsList writes EXISTS (SELECT … WHERE inner = column AND rest) as column IN (SELECT inner … WHERE rest). It returns nil if the query has another form.
func (w *policyWriter) existsAsList(query *pg.Node) *pg.Node {
	s := query.GetSelectStmt()
	computes := func(n *pg.Node) bool { return n.GetFuncCall() != nil || jsonAggregates(n) || isSubLink(n) }
	if !proto.Equal(s, &pg.SelectStmt{TargetList: s.TargetList, FromClause: s.FromClause, WhereClause: s.WhereClause, Op: s.Op, LimitOption: s.LimitOption}) ||
		slices.ContainsFunc(s.TargetList, func(n *pg.Node) bool { return sqltree.Contains(n, computes) }) {
		return nil
	}
	for _, n := range conjuncts(s.WhereClause) {
		e := n.GetAExpr()
		if e.GetKind() != pg.A_Expr_Kind_AEXPR_OP || w.operator(e.Name) != "=" {
			continue
		}
		for _, sides := range [][2]*pg.Node{{e.Lexpr, e.Rexpr}, {e.Rexpr, e.Lexpr}} {
			if _, certain := w.ofRow(sides[0], query); !certain {
				continue
			}
			if n.Node, s.TargetList = exprOf("true").Node, sqltree.Selecting(sides[1]).GetSelectStmt().TargetList; !w.isValue(query) {
				return nil
			}
			among := around("$1 IN (SELECT)", sides[0])
			among.GetSubLink().Subselect = w.listOf(query)
			return around("COALESCE($1, false)", among)
		}
	}
	return nil
}

// isValue reports whether n depends on the caller and not on the row. Any other query would read whole tables for each statement.
func (w *policyWriter) isValue(n *pg.Node) (asks bool) {
	if sqltree.Contains(n, func(ref *pg.Node) bool { maybe, _ := w.ofRow(ref, n); return maybe }) {
		return false
	}
	if n.GetSelectStmt() == nil {
		n = sqltree.Selecting(n)
	}
	sql, _ := sqltree.Deparse(n)
	newReach(w.schema, w.env, func(c *lexed) {
		for i := range c.tokens {
			asks = asks || c.word(i) == "current_setting" || c.word(i) == "session_user" || slices.Contains(roleWords, c.word(i))
		}
	}).statement(sql, false)
	return asks
}

// ofRow reports whether a node within a part of the condition names the policy's row or one of its columns.
func (w *policyWriter) ofRow(ref, within *pg.Node) (maybe, certain bool) {
	names := sqltree.Names(ref.GetColumnRef().GetFields())
	has := func(t *topology.Table) bool {
		return len(names) == 1 && t != nil && slices.ContainsFunc(t.Columns, func(c topology.Column) bool { return c.Name == names[0] })
	}
	named := len(names) > 0 && names[max(len(names)-2, 0)] == w.of.Name
	if !named && !has(w.of) {
		return false, false
	}
	hidden, unknown := false, false
	item := func(n *pg.Node) {
		if v := n.GetRangeVar(); v != nil {
			t, _ := w.table(v)
			hidden = hidden || has(t) || named && cmp.Or(v.Alias.GetAliasname(), v.Relname) == w.of.Name
			unknown = unknown || t == nil || len(v.Alias.GetColnames()) > 0
		}
		unknown = unknown || n.GetRangeSubselect() != nil || n.GetRangeFunction() != nil || n.GetRangeTableFunc() != nil ||
			n.GetJsonTable() != nil || n.GetJoinExpr().GetAlias() != nil
	}
	sqltree.Walk(within, func(query *pg.Node) {
		for _, from := range query.GetSelectStmt().GetFromClause() {
			if sqltree.Contains(query, func(n *pg.Node) bool { return n == ref }) {
				sqltree.Walk(from, item)
			}
		}
	})
	return !hidden, !hidden && !unknown
}
