package router

import (
	"cmp"
	"slices"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/script"
	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// Questions about the body of a trigger that need no analysis of its queries.

func hasHandler(s *script.Stmt) bool { return s.Verb == script.Block && s.Branches != nil }

func callsFunction(tree *script.Stmt, name string) bool {
	return tree.Contains(func(n *pg.Node) bool { return sqltree.Last(sqltree.Names(n.GetFuncCall().GetFuncname())) == name })
}

// readsRowCount reports whether a body uses FOUND or GET DIAGNOSTICS.
func readsRowCount(tree *script.Stmt) bool {
	return tree.Contains(func(n *pg.Node) bool { return columnOf(n) == "found" }) || slices.ContainsFunc(tree.All(), func(s *script.Stmt) bool {
		return s.Verb == script.Diagnose || slices.ContainsFunc(s.Variables, func(v script.Variable) bool { return sqltree.Last(v.AliasFor) == "found" })
	})
}

// returnsNew reports whether a trigger function always returns the new row. With orNull it may also return NULL.
func returnsNew(body string, orNull bool) bool {
	tree, err := script.Outline(body)
	return err == nil && !slices.ContainsFunc(tree.All(), func(s *script.Stmt) bool {
		if s.Verb != script.Return || s.Query == nil {
			return s.Verb == script.Return
		}
		value := onlyValue(sqltree.One(s.Query.SQL))
		return bareName(value) != "new" && (!orNull || !value.GetAConst().GetIsnull())
	})
}

// assignedColumns returns the columns of NEW to which the body of a trigger may give another value.
func assignedColumns(body string, table *topology.Table) (columns []string) {
	var targets [][]string
	if tree, err := script.Parse(body); err == nil {
		targets = assignedNames(tree)
	} else if mentions(body, "new") { // it may be in another language
		targets = [][]string{{"new"}}
	}
	for _, c := range table.Columns {
		if slices.ContainsFunc(targets, func(name []string) bool {
			at := slices.Index(name, "new") // a label may stand before it
			return at >= 0 && (at == len(name)-1 || slices.Contains(name[at+1:], c.Name))
		}) {
			columns = append(columns, c.Name)
		}
	}
	return columns
}

// assignedNames returns the variables and fields that a body may change. Declarations and arguments of CALL count as changes.
func assignedNames(tree *script.Stmt) (names [][]string) {
	var aliases []script.Variable
	for _, s := range tree.All() {
		names = append(names, s.Into...)
		for _, v := range s.Variables {
			if v.AliasFor != nil {
				aliases = append(aliases, v)
			} else {
				names = append(names, []string{v.Name})
			}
		}
		if s.Verb == script.SQL && s.Query.Tree.GetCallStmt() != nil {
			sqltree.Walk(s.Query.Tree, func(n *pg.Node) {
				fields := sqltree.Names(n.GetColumnRef().GetFields())
				names = append(names, slices.DeleteFunc(fields, func(field string) bool { return field == "" })) // NEW.* is NEW
			})
		}
	}
	for _, alias := range slices.Backward(aliases) { // an alias may stand for an earlier one
		if slices.ContainsFunc(names, func(name []string) bool { return slices.Contains(name, alias.Name) }) {
			names = append(names, alias.AliasFor)
		}
	}
	return names
}

// maySet reports whether a BEFORE trigger of table may change a column.
func maySet(table *topology.Table, t *topology.Trigger, column string) bool {
	return t.Language != "plpgsql" || !returnsNew(t.Source, true) || slices.Contains(assignedColumns(t.Source, table), column)
}

// computingVerbs are the statements that only compute expressions.
var computingVerbs = []script.Verb{
	script.Block, script.Assign, script.If, script.Case, script.While, script.ForInteger, script.ForEach,
	script.Exit, script.Continue, script.Return, script.Raise, script.Assert, script.Diagnose,
}

// setsRowOnly reports whether a trigger only changes the row that is written.
func (a *catalog) setsRowOnly(t *topology.Trigger) bool {
	if t.Language != "plpgsql" || t.When != "" {
		return false
	}
	tree, err := script.Outline(t.Source)
	if err != nil || slices.ContainsFunc(tree.All(), func(s *script.Stmt) bool { return !slices.Contains(computingVerbs, s.Verb) }) {
		return false
	}
	tree, err = script.Parse(t.Source)
	return err == nil && !tree.Contains(a.reachesBeyondRow)
}

// reachesBeyondRow reports whether a node in an expression of a trigger may read or change more than variables.
func (a *catalog) reachesBeyondRow(n *pg.Node) bool {
	f := n.GetFuncCall()
	if f == nil || f.Funcformat == pg.CoercionForm_COERCE_SQL_SYNTAX { // such as AT TIME ZONE
		return isSubLink(n) || n.GetRangeVar() != nil || n.GetTypeCast() != nil && a.domainReaders(n.GetTypeCast().TypeName) != nil
	}
	name := sqltree.Last(sqltree.Names(f.Funcname))
	fn := a.schema.Functions[name]
	return !fn.Builtin || sequenceFunctions[name] || administrative[name] || hidden[name] || hasAnyPrefix(name, hiddenPrefixes) ||
		fn.Volatility == topology.Volatile && !harmless[name]
}

// functionWrites reports whether a function of users may write rows, or calls such a function. seen has the names that were looked at.
func (a *catalog) functionWrites(name string, seen map[string]bool) bool {
	if seen[name] {
		return false
	}
	seen[name] = true
	writes := func(called string) bool { return a.functionWrites(called, seen) }
	return slices.ContainsFunc(a.schema.Functions[name].Routines, func(one topology.Routine) bool {
		r := readRoutine(one.Definition)
		if r.tree == nil {
			return writesInText(one.Definition, writes)
		}
		return writesInText(r.textWithStrings(), writes) ||
			r.tree.Contains(func(n *pg.Node) bool {
				return isWrite(n) || writes(sqltree.Last(sqltree.Names(cmp.Or(n.GetFuncCall(), n.GetCallStmt().GetFunccall()).GetFuncname())))
			})
	})
}
