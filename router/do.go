package router

import (
	"slices"
	"strings"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/ddl"
	"shardproxy/router/script"
	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// catalogFunctions are the beginnings of the names of functions that only look into the catalog.
var catalogFunctions = strings.Fields("to_reg pg_get_ has_ current_schema format pg_table_is_visible pg_type_is_visible")

// readBlock reads a DO as a routine.
func readBlock(s *pg.DoStmt) *routine {
	r := &routine{name: "DO"}
	for _, n := range s.Args {
		switch arg := n.GetDefElem(); {
		case arg.GetDefname() == "as":
			r.text = arg.Arg.GetString_().GetSval()
		case !strings.EqualFold(arg.GetArg().GetString_().GetSval(), "plpgsql"):
			r.unseen = "it is written in " + arg.GetArg().GetString_().GetSval()
		}
	}
	if r.unseen == "" {
		r.plpgsql(doOf(r.text), r.text)
	}
	return r
}

// doOf gives the DO with a body.
func doOf(body string) string { return "DO " + topology.Literal(body) }

// do reads DO. A block without DDL is placed like the call of a function. Each shard runs a whole block with DDL if it has variables or handlers, and does the
// same everywhere. Any other block is refused here, so that the proxy runs it: see scripted.
func (a *definer) do(s *pg.DoStmt) {
	a.cacheable = false // it depends on the text within
	r := readBlock(s)
	queries := r.queries()
	if r.unseen != "" || a.env.Bound || !slices.ContainsFunc(queries, ddl.IsDefinition) {
		a.runs(func(sc *scope) { a.body(r, nil, sc, true) })
		return
	}
	a.t.Routing.calls = true
	steps, err := script.Read(&pg.Node{Node: &pg.Node_DoStmt{DoStmt: s}})
	if err == nil && steps.Plain || commits(r.steps) || !a.onEachShard(r.text, queries) {
		a.refuse(&Error{
			Code: codeNotSupported, Message: "this DO block with DDL cannot be run on several shards",
			Hint: "Send its statements by themselves.",
		})
	}
}

// queries returns all statements and expressions of a routine.
func (r *routine) queries() (list []*pg.Node) {
	each(slices.Concat(r.values, r.steps), func(n *pg.Node) { list = append(list, n) })
	return list
}

func isWrite(n *pg.Node) bool {
	return n.GetInsertStmt() != nil || n.GetUpdateStmt() != nil || n.GetDeleteStmt() != nil || n.GetMergeStmt() != nil
}

// onEachShard reads the queries of a block that every shard runs as a whole. All shards have the same schema, so it does the same on each. The result is
// false if it might not, or if the proxy would have work to do between its statements.
func (a *definer) onEachShard(body string, queries []*pg.Node) bool {
	var ofTable *pg.Node
	schema := false
	for _, n := range queries {
		switch n.GetNode().(type) {
		case *pg.Node_CreateEnumStmt, *pg.Node_AlterEnumStmt, *pg.Node_CompositeTypeStmt, *pg.Node_CreateDomainStmt, *pg.Node_CreateSchemaStmt,
			*pg.Node_CreateExtensionStmt:
			a.definition(n)
			schema = true
		case *pg.Node_CreateStmt, *pg.Node_AlterTableStmt, *pg.Node_IndexStmt, *pg.Node_RenameStmt, *pg.Node_CreateTrigStmt:
			if ofTable != nil || n.GetIndexStmt().GetConcurrent() {
				return false
			}
			ofTable = n
		default:
			if !a.readsCatalog(n) {
				return false
			}
		}
	}
	if ofTable != nil {
		a.definition(ofTable)
	}
	t := a.t
	t.Traits.Schema = t.Traits.Schema || schema
	own := *t.DDL
	if changed, ok := replaceAlterTable(body, own.Instead); ok { // the conditions and handlers of the block still count
		t.DDL.Instead, own.Instead = doOf(changed), ""
	}
	return len(queries) == 1 || !own.Unconditional() && !t.Traits.Temporary
}

// replaceAlterTable puts a statement in the place of the ALTER TABLE in the body of a block. ok is false if there is none, or if the statement is "".
func replaceAlterTable(body, statement string) (changed string, ok bool) {
	scanned, err := pg.Scan(body)
	if err != nil || statement == "" {
		return "", false
	}
	tokens := scanned.Tokens
	for i := 1; i < len(tokens); i++ {
		if tokens[i-1].Token != pg.Token_ALTER || tokens[i].Token != pg.Token_TABLE {
			continue
		}
		if end := slices.IndexFunc(tokens[i:], func(t *pg.ScanToken) bool { return t.Token == pg.Token_ASCII_59 }); end >= 0 { // the semicolon
			return body[:tokens[i-1].Start] + statement + body[tokens[i+end].Start:], true
		}
	}
	return "", false
}

// commits reports whether steps have COMMIT or ROLLBACK.
func commits(steps []step) bool {
	return slices.ContainsFunc(steps, func(s step) bool { return s.ends || slices.ContainsFunc(s.lists, commits) })
}

// readsCatalog reports whether a statement is a query that reads nothing but the catalog.
func (a *catalog) readsCatalog(query *pg.Node) bool {
	return query.GetSelectStmt() != nil && !sqltree.Contains(query, func(n *pg.Node) bool {
		if v := n.GetRangeVar(); v != nil {
			return !strings.HasPrefix(v.Relname, "pg_") && v.Schemaname != "information_schema"
		}
		if call := n.GetFuncCall(); call != nil {
			name := sqltree.Last(sqltree.Names(call.Funcname))
			looks := hasAnyPrefix(name, catalogFunctions)
			return len(a.schema.Functions[name].Routines) > 0 || !looks && !a.settledEverywhere(n, false)
		}
		return isWrite(n)
	})
}
