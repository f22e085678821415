package router

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	pg "github.com/pganalyze/pg_query_go/v6"
	"google.golang.org/protobuf/proto"

	"shardproxy/router/sqltext"
	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// The SQL of the checks of a Try. It has a literalPlaceholder for each literal of the statement.

const (
	equals      = " OPERATOR(pg_catalog.=) "
	valuesAlias = ownPrefix + "v"
)

func allOf(conditions []string) string { return strings.Join(conditions, " AND ") }

func (a *tryPlanner) alias(r *relation) string {
	return ownPrefix + "t" + strconv.Itoa(slices.Index(a.sharded, r))
}

func (a *tryPlanner) column(r *relation, i int) string {
	return a.alias(r) + "." + identifier(r.table.Columns[i].Name)
}

func (a *tryPlanner) fromWhere(r *relation) string {
	only := ""
	if !r.spot.v.Inh {
		only = "ONLY "
	}
	return " FROM " + only + r.table.SQL() + " AS " + a.alias(r) + " WHERE "
}

// rowsOf returns FROM and WHERE of a query for the rows of a table with bounds.
func (a *tryPlanner) rowsOf(r *relation) string { return a.fromWhere(r) + a.bounds[r] }

// check adds the check that the shard has a row of r for all values that some of its columns may have. sets has their constants, or nil for a column that
// follows another table. finder finds such rows, or is nil. The result is false if the values are not known.
func (a *tryPlanner) check(r *relation, columns []int, sets []keySet, finder *Finder) bool {
	var source *relation
	var list, given []string
	var from string
	values := make([]string, len(columns))
	for k, set := range sets {
		if set != nil && !set.many() {
			values[k] = a.value(set[0])
			continue
		}
		name := "v" + strconv.Itoa(k)
		values[k] = valuesAlias + "." + name
		given = append(given, values[k]+" IS NOT NULL")
		if set != nil {
			if len(sets) > 1 {
				return false
			}
			list = append(list, "pg_catalog.unnest("+a.array(set)+") AS "+name)
			continue
		}
		of, i := a.source(r, columns[k])
		if of == nil || source != nil && (of != source || a.writesInWith()) {
			return false
		}
		source, from, list = of, a.rowsOf(of), append(list, a.column(of, i)+" AS "+name)
	}
	same := make([]string, len(columns))
	for k, i := range columns {
		same[k] = a.column(r, i) + equals + values[k]
	}
	check := "EXISTS (SELECT" + a.fromWhere(r) + allOf(same) + ")"
	// The parent may have no such child.
	if home := r.table.Colocation; home != nil && slices.Equal(columns, []int{r.table.Key}) && len(a.schema.Tables[home.Table].Parts) == 0 {
		check = fmt.Sprintf("(%s OR %s.has_row(%s, %s, %s, COALESCE(%s, NULL::%s)))", check, topology.IndexSchema,
			topology.Literal(home.Table.Schema), topology.Literal(home.Table.Name), topology.Literal(home.Column), values[0], r.table.KeyType.Type())
		a.allowsNoRow = true
	}
	if list != nil {
		check = "NOT EXISTS (SELECT FROM (SELECT DISTINCT " + strings.Join(list, ", ") + from + ") AS " +
			valuesAlias + " WHERE " + allOf(given) + " AND NOT " + check + ")"
	}
	if list == nil {
		a.byOneValue = append(a.byOneValue, r)
	}
	if finder != nil && source == nil && a.try.finder == nil && len(a.try.keys) == 0 {
		a.try.finder = &lookup{Finder: *finder, values: sets}
	}
	a.try.values = append(a.try.values, slices.DeleteFunc(slices.Clone(sets), func(s keySet) bool { return s == nil })...)
	a.checks, a.joins, a.many = append(a.checks, check), a.joins || source != nil, a.many || list != nil && source == nil
	return true
}

// checkChildren adds the check of byParent. set has the constants of the foreign key's column, or is nil if that follows another table.
func (a *tryPlanner) checkChildren(r *relation, f *topology.ForeignKey, column int, set keySet) bool {
	var keys string
	if set != nil {
		keys = a.array(set)
	} else if of, i := a.source(r, column); of != nil {
		keys = "ARRAY(SELECT DISTINCT " + a.column(of, i) + a.rowsOf(of) + ")"
	}
	check := a.schema.ChildrenHereSQL(r.table, f, keys)
	if keys == "" || check == "" {
		return false
	}
	a.checks, a.try.Children = append(a.checks, check), true
	if set == nil {
		return true
	}
	a.try.values = append(a.try.values, set)
	switch l := a.schema.ParentLocator(a.schema.ParentOf(f).Name); {
	case a.try.finder != nil || len(a.try.keys) > 0:
	case len(l.Entries) == 0:
		a.addKeys(set)
	case len(l.Entries) == 1:
		a.try.finder = &lookup{Finder: Finder{l.Entries[0], l.Of[0]}, values: []keySet{set}}
	}
	return true
}

// writesInWith reports whether the statement needs recheck, which looks at one column at a time.
func (a *tryPlanner) writesInWith() bool {
	return slices.ContainsFunc(a.writes, func(w tryWrite) bool { return w.nested })
}

// source returns a table with bounds, and its column, which column i of r follows. The table is nil if there is none.
func (a *tryPlanner) source(r *relation, i int) (*relation, int) {
	near := reached(r.columns[i].node)
	for _, o := range a.bounded {
		if at := slices.IndexFunc(o.columns, func(c output) bool { return near[c.node] }); at >= 0 && o != r {
			return o, at
		}
	}
	return nil, 0
}

// bound gives a proven table its bounds, and reports whether it could. They must limit a column by which the statement itself is likely to find the rows.
func (a *tryPlanner) bound(r *relation) bool {
	if !a.readable(r) {
		return false
	}
	leading := []int{r.table.Key}
	for _, u := range r.table.Uniques {
		leading = append(leading, r.table.ColumnIndex(u.Columns[0]))
	}
	for _, f := range r.table.ForeignKeys {
		leading = append(leading, r.table.ColumnIndex(f.Columns[0]))
	}
	var list []string
	limited, narrow := false, false
	for i, c := range r.columns {
		set := a.limits(c.node)
		switch {
		case set == nil:
			continue
		case set.many():
			list = append(list, a.column(r, i)+equals+"ANY ("+a.array(set)+")")
		default:
			list = append(list, a.column(r, i)+equals+a.value(set[0]))
		}
		a.try.values = append(a.try.values, set)
		limited = limited || slices.Contains(leading, i)
		narrow = narrow || i == r.table.Key || r.table.HasUnique([]string{r.table.Columns[i].Name})
	}
	for _, i := range leading {
		if narrow || i < 0 || r.columns[i].node == nil {
			continue
		}
		if of, at := a.source(r, i); of != nil {
			list, narrow = append(list, a.column(r, i)+equals+"ANY (SELECT "+a.column(of, at)+a.rowsOf(of)+")"), true
		}
	}
	if !limited && !narrow {
		return false
	}
	for _, c := range r.conditions {
		if sql := a.filter(r, c); sql != "" {
			list = append(list, "("+sql+")")
		}
	}
	a.bounds[r], a.bounded = allOf(list), append(a.bounded, r)
	return true
}

// limits returns the constants to which a column is limited, nil if there are none that a check can repeat. n may be nil.
func (a *tryPlanner) limits(n *node) keySet {
	if n == nil {
		return nil
	}
	if set := constantsOf(reached(n)); set != nil && a.spelled(set) {
		return set
	}
	return nil
}

// spelled reports whether all constants of a set stand in the statement's text, as one array or one by one.
func (a *tryPlanner) spelled(set keySet) bool {
	return !slices.ContainsFunc(set, func(s keySource) bool {
		switch {
		case s.isArray() && len(set) > 1:
			return true
		case s.origin == fromLiteral, s.origin == fromArrayLiteral:
			return a.lits[s.index].Kind == sqltext.Unicode
		}
		return s.origin != fromParam && s.origin != fromArrayParam
	})
}

func (s keySource) isArray() bool { return s.origin == fromArrayLiteral || s.origin == fromArrayParam }

func (a *tryPlanner) value(s keySource) string {
	sql := fmt.Sprintf(literalPlaceholder, s.index)
	if s.origin == fromParam || s.origin == fromArrayParam {
		sql = "$" + strconv.Itoa(int(s.index)+1)
	}
	if s.negative {
		sql = "(- " + sql + ")"
	}
	switch {
	case s.origin == fromArrayLiteral, s.origin == fromArrayParam && s.use.Converts:
		return sql + "::" + s.keyType.Type() + "[]"
	case s.use.Converts:
		return sql + "::" + s.keyType.Type()
	}
	return sql
}

// array returns the constants as an array. A NULL in it gives texts in quotes their type.
func (a *tryPlanner) array(set keySet) string {
	if set[0].isArray() {
		return a.value(set[0])
	}
	list := []string{"NULL::" + set[0].keyType.Type()}
	for _, s := range set {
		list = append(list, a.value(s))
	}
	return "ARRAY[" + strings.Join(list, ", ") + "]"
}

// filter returns a condition on r for its bounds. It is "" if the condition may cost much, may give something else the second time, or is among the facts.
func (a *tryPlanner) filter(r *relation, c *pg.Node) string {
	if e := c.GetAExpr(); e != nil && a.operator(e.Name) == "=" {
		if i := r.table.ColumnIndex(bareName(e.Lexpr)); i >= 0 && a.limits(r.columns[i].node) != nil {
			return ""
		}
	}
	if sqltree.Contains(c, func(n *pg.Node) bool {
		switch v := n.GetNode().(type) {
		case *pg.Node_ColumnRef:
			return r.table.ColumnIndex(bareName(n)) < 0
		case *pg.Node_BoolExpr, *pg.Node_NullTest, *pg.Node_BooleanTest, *pg.Node_List, *pg.Node_ParamRef:
			return false
		case *pg.Node_AExpr:
			return !slices.Contains([]string{"=", "<>", "<", ">", "<=", ">=", "BETWEEN"}, a.operator(v.AExpr.Name))
		case *pg.Node_TypeCast:
			return v.TypeCast.Arg.GetAConst() == nil && v.TypeCast.Arg.GetParamRef() == nil || a.varies(n)
		case *pg.Node_FuncCall:
			return true
		}
		return a.varies(n)
	}) {
		return ""
	}
	s := selectOf("SELECT")
	s.WhereClause = transformed(proto.Clone(c).(*pg.Node), func(n *pg.Node) (*pg.Node, bool) {
		if name := bareName(n); name != "" {
			return exprOf("%s.%s", a.alias(r), identifier(name)), true
		}
		if !isLiteral(n) {
			return n, false
		}
		i, _, _ := a.literalAt(n.GetAConst().Location)
		return exprOf(literalPlaceholder, i), true
	})
	sql, _ := deparse(s)
	return strings.TrimPrefix(sql, "SELECT WHERE ")
}
