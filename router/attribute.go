package router

import (
	"slices"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// PostgreSQL reads x.name and (x).name as the call name(x) if x has no such field. In doubt the analysis reads the call: that never leaves out a shard.

// columnCall reads p.name as a call, unless it is a column.
func (a *reader) columnCall(c *pg.ColumnRef, sc *scope) {
	if n := len(c.Fields); n > 1 {
		name := c.Fields[n-1].GetString_().GetSval()
		if _, known := a.schema.Functions[name]; known {
			row := pg.MakeColumnRefNode(c.Fields[n-2:n-1], -1)
			r := sc.relationNamed(row)
			if r == nil || !r.hasColumn(name) {
				a.attributeCall(name, row, r == nil && a.bodies == 0 || r != nil && r.scalar, sc)
			}
		}
	}
}

// fieldCalls reads each name in (x).name.name as a call, unless it is a field.
func (a *reader) fieldCalls(in *pg.A_Indirection, sc *scope) {
	for i, field := range in.Indirection {
		name := field.GetString_().GetSval()
		if _, known := a.schema.Functions[name]; !known {
			continue
		}
		_, isColumn := sc.resolve(in.Arg)
		switch r := sc.relationNamed(in.Arg); {
		case i > 0:
			a.attributeCall(name, &pg.Node{}, true, sc)
		case r == nil || isColumn:
			a.attributeCall(name, in.Arg, !a.givesRows(in.Arg.GetFuncCall()), sc)
		case !r.hasColumn(name):
			a.attributeCall(name, in.Arg, r.scalar, sc)
		}
	}
}

// attributeCall reads the call name(arg) if a function may take the argument. scalar says that arg may be something else than a row.
func (a *reader) attributeCall(name string, arg *pg.Node, scalar bool, sc *scope) {
	fn, call := a.schema.Functions[name], &pg.FuncCall{Funcname: []*pg.Node{pg.MakeStrNode(name)}, Args: []*pg.Node{arg}, Location: -1}
	takes := func(r *routine) bool {
		if _, ok := r.bind(call.Args); !ok {
			return false
		}
		if table := a.rowType(r.params[0].ArgType); table != nil {
			return table.ColumnIndex(name) < 0
		}
		of, _ := typeName(r.params[0].ArgType)
		return scalar || topology.BuiltinType(of) == 0
	}
	switch {
	case slices.ContainsFunc(a.routines(fn, []string{name}), takes):
		a.function(call, sc)
		a.attribute = name
	case scalar && fn.Builtin && fn.Volatility == topology.Volatile && !changesNothing(name):
		a.t.Traits.Write = true
		a.refuse(&Error{Code: codeNotSupported, Message: "function " + name + " cannot be called as a field", Hint: hintAttribute(name)})
	}
}

func hintAttribute(name string) string { return "Write " + name + "(x) for (x)." + name + "." }

// givesRows reports whether f is certain to give values with fields. f may be nil.
func (a *catalog) givesRows(f *pg.FuncCall) bool {
	name := sqltree.Names(f.GetFuncname())
	list := a.routines(a.schema.Functions[sqltree.Last(name)], name)
	return len(list) > 0 && !slices.ContainsFunc(list, func(r *routine) bool {
		names := sqltree.Names(r.returns.GetNames())
		return sqltree.Last(names) != "record" && a.rowType(r.returns) == nil
	})
}

// relationNamed returns the relation that n names, as p or p.*, or nil. A column may have the name too.
func (s *scope) relationNamed(n *pg.Node) *relation {
	fields := n.GetColumnRef().GetFields()
	if len(fields) != 1 && (len(fields) != 2 || fields[1].GetAStar() == nil) {
		return nil
	}
	for ; s != nil; s = s.parent {
		for _, it := range s.items {
			for _, r := range it.relations {
				if r.name == fields[0].GetString_().GetSval() {
					return r
				}
			}
		}
	}
	return nil
}

func (r *relation) hasColumn(name string) bool {
	return slices.ContainsFunc(r.columns, func(c output) bool { return c.name == name })
}
