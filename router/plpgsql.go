package router

import (
	"cmp"
	"errors"
	"slices"
	"strings"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/script"
	"shardproxy/router/sqltree"
)

// stepBuilder turns the tree of a body in PL/pgSQL into the steps and declarations of a routine.
type stepBuilder struct {
	*routine
	visible []binding // the innermost is last
	cursors []string  // the variables that the body declares as cursors
	opaque  string    // why no step of the body can be relied on
}

// binding is a name by which statements can assign to a variable.
type binding struct {
	label, name string // label is that of the block or loop that declares name
	variable    string // differs from name for an alias and for $n
}

// fieldSeparator stands between the names of a record and of its field. No name has this character.
const fieldSeparator = "\x00"

// plpgsql reads r.body. s is nil for DO.
func (r *routine) plpgsql(s *pg.CreateFunctionStmt) {
	var err error
	if r.tree, err = script.Parse(r.body); errors.Is(err, script.ErrTooComplex) {
		r.unseen = err.Error()
		return
	} else if err != nil {
		r.unseen = "its body cannot be read (" + err.Error() + ")"
		return
	}
	b, label := &stepBuilder{routine: r}, sqltree.Last(sqltree.Names(s.GetFuncname()))
	r.variables = map[string]int{}
	for i, n := range s.GetParameters() {
		name := cmp.Or(n.GetFunctionParameter().Name, parameterName(i+1))
		b.addVariables(label, name)
		b.visible = append(b.visible, binding{label, parameterName(i + 1), name})
	}
	if b.addVariables(label, "found"); r.trigger {
		b.addVariables(label, "new", "old")
	}
	r.steps = b.statement(r.tree)
	if r.conflicts = cmp.Or(r.tree.Conflicts, r.conflicts); r.conflicts == "use_variable" {
		b.opaque = cmp.Or(b.opaque, "a name in it may stand for a variable in place of a column")
	}
	if b.opaque != "" {
		r.unseen, r.values, r.steps = b.opaque, nil, nil
	}
	for name, count := range r.variables {
		if _, ok := r.declared[name]; ok && count > 1 { // loops and cursors declare variables too
			r.declare(name, declaration{})
		}
	}
}

func (b *stepBuilder) addVariables(label string, names ...string) {
	for _, name := range names {
		b.variables[name]++
		b.visible = append(b.visible, binding{label, name, name})
	}
}

// resolve returns the variable or field that a name means. If a.b may be both a field and a variable of a block, only the type of a could decide.
func (b *stepBuilder) resolve(name []string) string {
	var plain, labelled []string
	for _, v := range b.visible {
		if v.name == name[0] {
			plain = append([]string{v.variable}, name[1:]...)
		}
		if len(name) > 1 && v.label == name[0] && v.name == name[1] {
			labelled = append([]string{v.variable}, name[2:]...)
		}
	}
	if (plain == nil) == (labelled == nil) {
		b.opaque = cmp.Or(b.opaque, `its body cannot be read ("`+strings.Join(name, ".")+`" is not a known variable)`)
	}
	found := slices.Concat(plain, labelled)
	return strings.Join(found[:min(2, len(found))], fieldSeparator)
}

// declaration notes a variable of a block, and the step that computes its first value.
func (b *stepBuilder) declaration(block *script.Stmt, v *script.Variable) {
	b.declaresLate = b.declaresLate || block != b.tree || v.Cursor != nil
	b.declare(v.Name, declaration{of: declaredType(v), aliasOf: v.AliasFor})
	if v.Cursor != nil || strings.EqualFold(v.Written, "refcursor") {
		b.cursors = append(b.cursors, v.Name)
	}
	switch {
	case v.AliasFor != nil:
		b.variables[v.Name]++
		b.visible = append(b.visible, binding{block.Label, v.Name, b.resolve(v.AliasFor)})
		return
	case v.Cursor != nil:
		b.values = append(b.values, step{queries: treesOf(v.Cursor), ordered: true})
		for _, name := range v.CursorParams {
			b.variables[name]++
		}
	case v.Default == nil:
	case !v.RowType && v.Type != script.Record:
		b.values = append(b.values, step{queries: treesOf(v.Default), into: []string{v.Name}, sets: []string{v.Name}})
	case !b.trigger || block != b.tree || sqltree.Contains(v.Default.Tree, callsOrReads):
		b.opaque = "it declares a record with a value" // a trigger may begin with a plain one, such as coalesce(NEW, OLD)
	}
	b.addVariables(block.Label, v.Name)
}

func callsOrReads(n *pg.Node) bool {
	return n.GetFuncCall() != nil || isSubLink(n) || n.GetRangeVar() != nil
}

func (b *stepBuilder) list(list []*script.Stmt) (steps []step) {
	for _, from := range list {
		steps = append(steps, b.statement(from)...)
	}
	return steps
}

// statement returns the step of a statement. A block that is certain to run from its beginning to its end is no step of its own.
func (b *stepBuilder) statement(from *script.Stmt) []step {
	defer func(outer int) { b.visible = b.visible[:outer] }(len(b.visible))
	for i := range from.Variables {
		b.declaration(from, &from.Variables[i])
	}
	if from.Cursor != "" && !slices.Contains(b.cursors, b.resolve([]string{from.Cursor})) { // the caller's cursor may be on another shard
		b.opaque = cmp.Or(b.opaque, `its body cannot be read (variable "`+from.Cursor+`" must be of type cursor or refcursor)`)
	}
	if from.Verb == script.ForInteger || from.Verb == script.ForRows && from.Cursor != "" {
		b.addVariables(from.Label, from.Into[0][0])
	}
	s := b.head(from)
	s.lists = [][]step{b.list(from.Body)}
	switch {
	case from.Verb == script.Block && from.Branches != nil:
		b.addVariables(from.Label, "sqlstate", "sqlerrm")
	case from.Verb == script.Block && from.Label == "":
		return s.lists[0]
	case from.Verb == script.While && from.Query != nil: // the condition also sees what the body has changed
		s.queries, s.lists[0] = nil, slices.Insert(s.lists[0], 0, step{queries: s.queries})
	}
	b.addBranches(from, &s)
	s.lists = slices.DeleteFunc(s.lists, func(list []step) bool { return list == nil })
	return []step{s}
}

// head returns the step of a statement without its body and branches.
func (b *stepBuilder) head(from *script.Stmt) step {
	s := step{queries: append(treesOf(from.Query), treesOf(from.Args...)...)}
	for _, name := range from.Into {
		s.sets = append(s.sets, b.resolve(name))
	}
	switch from.Verb {
	case script.Commit, script.Rollback:
		s.ends = true
	case script.While, script.ForInteger, script.ForRows, script.ForEach:
		s.repeats, s.ordered = true, true
	case script.Open:
		s.ordered = true
	case script.Assign:
		if s.into = s.sets; onlyValue(from.Target.Tree).GetAIndirection() != nil { // its subscripts are computed too
			s.queries = treesOf(from.Target, from.Query)
		}
	case script.SQL, script.Perform, script.Execute:
		s.ordered = from.Into != nil && !from.Strict
		if n := from.Query.Tree; from.Into == nil && n.GetCallStmt() == nil && n.GetDoStmt() == nil {
			s.deferrable = from
		}
	}
	if from.Dynamic {
		b.dynamic(&s)
	} else if from.Verb == script.SQL || from.Verb == script.ForRows && from.Cursor == "" {
		s.into = s.sets
	}
	return s
}

// dynamic completes the step of an EXECUTE, whose first query computes the text to run.
func (b *stepBuilder) dynamic(s *step) {
	targets := s.queries[0].GetSelectStmt().GetTargetList()
	why := "it builds the SQL that it runs (EXECUTE)"
	if len(targets) == 1 && targets[0].GetResTarget().GetVal().GetAConst().GetSval() != nil {
		s.hidden, why = true, "a statement in it cannot be read"
		if s.queries[0] = sqltree.One(targets[0].GetResTarget().Val.GetAConst().GetSval().Sval); s.queries[0] != nil {
			return
		}
	} else if s.built = b.trigger && b.event == ""; s.built { // the trigger of a table can defer the statement
		return
	}
	b.unseen, s.queries = cmp.Or(b.unseen, why), s.queries[1:]
}

// addBranches adds the branches of IF and CASE, or the handlers of a block. It leaves out those that cannot run for the event of a view's trigger:
// one function often serves INSERT, UPDATE and DELETE.
func (b *stepBuilder) addBranches(from *script.Stmt, s *step) {
	var lists [][]step
	decided := false
	for _, branch := range from.Branches {
		s.queries = append(s.queries, treesOf(branch.When)...)
		for _, condition := range branch.Conditions {
			s.catches |= caughtBy(condition)
		}
		unseen, event := b.unseen, ""
		if b.event != "" && from.Verb == script.If && branch.When != nil {
			event = testedEvent(branch.When.Tree)
		}
		list := b.list(branch.Body) // its declarations count in any case
		if decided || event != "" && event != b.event {
			b.unseen, list = unseen, nil
		}
		lists, decided = append(lists, list), decided || event != "" && event == b.event
	}
	if last := len(lists) - 1; from.Verb == script.If { // ELSE, each ELSIF, THEN: checkAccesses depends on this order
		if from.Branches[last].When != nil {
			lists, last = append(lists, nil), last+1
		}
		lists[0], lists[last] = lists[last], lists[0]
	}
	s.lists = append(s.lists, lists...)
}

// treesOf returns the trees of the queries that are not nil.
func treesOf(queries ...*script.Query) (trees []*pg.Node) {
	for _, q := range queries {
		if q != nil {
			trees = append(trees, q.Tree)
		}
	}
	return trees
}
