package router

import (
	"slices"
	"strings"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/ddl"
)

// readBlock reads a DO as a routine.
func readBlock(s *pg.DoStmt) *routine {
	r := &routine{name: "DO", procedure: true}
	for _, n := range s.Args {
		switch arg := n.GetDefElem(); {
		case arg.GetDefname() == "as":
			r.text = arg.Arg.GetString_().GetSval()
		case !strings.EqualFold(arg.GetArg().GetString_().GetSval(), "plpgsql"):
			r.unseen = "it is written in " + arg.GetArg().GetString_().GetSval()
		}
	}
	if r.body = r.text; r.unseen == "" {
		r.plpgsql(nil)
	}
	return r
}

// do reads DO, which is placed like the call of a procedure. So the proxy runs a block with DDL:
// if each shard ran it, their rows could lead them into different branches and handlers.
func (a *definer) do(s *pg.DoStmt) {
	a.cacheable = false // the plan depends on the body, which is a literal
	r := readBlock(s)
	if r.unseen != "" || a.env.Bound || !slices.ContainsFunc(r.queries(), ddl.IsDefinition) {
		a.runs(func(sc *scope) { a.body(r, nil, sc, true) })
		return
	}
	a.t.Routing.calls = true
	a.refuse(&Error{Code: codeNotSupported, Message: "this DO block with DDL cannot be run on several shards", Hint: "Send its statements by themselves."})
}

// queries returns all statements and expressions of a routine.
func (r *routine) queries() (list []*pg.Node) {
	each(slices.Concat(r.values, r.steps), func(n *pg.Node) { list = append(list, n) })
	return list
}

func isWrite(n *pg.Node) bool {
	return n.GetInsertStmt() != nil || n.GetUpdateStmt() != nil || n.GetDeleteStmt() != nil || n.GetMergeStmt() != nil
}
