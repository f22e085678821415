package router

import (
	"encoding/json"
	"slices"
	"strings"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/ddl"
	"shardproxy/router/sqltree"
)

// ScriptStep is a part of a DO block that the proxy runs itself. Its SQL is planned when its turn comes, by the schema that the steps before have left.
type ScriptStep struct {
	SQL        string       // "" for RETURN
	Then, Else []ScriptStep // of IF: SQL gives the boolean that chooses between them
	Line       int          // of a statement of SQL in the block, else 0
}

// scriptOf gives the steps of a DO block with these queries. It is false for a block with variables, loops or handlers.
func scriptOf(r *routine, queries []*pg.Node) ([]ScriptStep, bool) {
	readsFound := func(n *pg.Node) bool {
		return sqltree.Contains(n, func(n *pg.Node) bool { return bareName(n) == "found" })
	}
	if len(r.variables) > 1 || slices.ContainsFunc(queries, readsFound) { // every block has FOUND
		return nil, false
	}
	text, err := pg.ParsePlPgSqlToJSON(doOf(r.text))
	var tree []map[string]map[string]any
	if err != nil || json.Unmarshal([]byte(text), &tree) != nil || len(tree) != 1 {
		return nil, false
	}
	var w scriptWriter
	steps := w.list([]any{tree[0]["PLpgSQL_function"]["action"]})
	return steps, !w.failed
}

// scriptWriter turns statements of PL/pgSQL into the steps of a Script.
type scriptWriter struct {
	failed bool // it has met a statement that can be no step
}

func (w *scriptWriter) list(nodes any) (steps []ScriptStep) {
	list, _ := nodes.([]any)
	for _, n := range list {
		for kind, fields := range plNode(n) {
			steps = append(steps, w.statement(kind, fields)...)
		}
	}
	return steps
}

func (w *scriptWriter) statement(kind string, fields map[string]any) []ScriptStep {
	w.failed = w.failed || fields["exceptions"] != nil || fields["into"] != nil
	switch kind {
	case "PLpgSQL_stmt_block":
		return w.list(fields["body"])
	case "PLpgSQL_stmt_if":
		rest := w.list(fields["else_body"])
		others, _ := fields["elsif_list"].([]any)
		for _, n := range slices.Backward(others) {
			branch := plNode(n)["PLpgSQL_if_elsif"]
			rest = w.choice(branch["cond"], branch["stmts"], rest)
		}
		return w.choice(fields["cond"], fields["then_body"], rest)
	case "PLpgSQL_stmt_execsql":
		steps := w.sql(plText(fields["sqlstmt"]))
		line, _ := fields["lineno"].(float64)
		steps[0].Line = int(line)
		return steps
	case "PLpgSQL_stmt_dynexecute": // of a constant: see plBody.expression
		w.failed = w.failed || fields["params"] != nil
		constant := oneStatement("SELECT " + plText(fields["query"])).GetSelectStmt().GetTargetList()[0]
		return w.sql(constant.GetResTarget().GetVal().GetAConst().GetSval().GetSval())
	case "PLpgSQL_stmt_perform": // the parser has put SELECT in the place of PERFORM
		return blockOf("PERFORM" + plText(fields["expr"])[len("SELECT"):])
	case "PLpgSQL_stmt_raise":
		return w.raise(fields)
	case "PLpgSQL_stmt_return":
		return []ScriptStep{{}}
	}
	w.failed = true
	return nil
}

// plText gives the text of an expression or query.
func plText(n any) string {
	text, _ := plNode(n)["PLpgSQL_expr"]["query"].(string)
	return text
}

// blockOf gives the step that runs a statement of PL/pgSQL in a DO of its own.
func blockOf(statement string) []ScriptStep {
	return []ScriptStep{{SQL: doOf("BEGIN " + statement + "\n; END")}}
}

func (w *scriptWriter) choice(condition, then any, otherwise []ScriptStep) []ScriptStep {
	sql := "SELECT CAST((SELECT " + plText(condition) + "\n) AS pg_catalog.bool)"
	return []ScriptStep{{SQL: sql, Then: w.list(then), Else: otherwise}}
}

// sql gives the step of a statement of SQL, which must give no rows, and must leave the transaction alone.
func (w *scriptWriter) sql(text string) []ScriptStep {
	n := oneStatement(text)
	switch v := n.GetNode().(type) {
	case *pg.Node_InsertStmt, *pg.Node_UpdateStmt, *pg.Node_DeleteStmt, *pg.Node_MergeStmt:
		returned := slices.Concat(n.GetInsertStmt().GetReturningList(), n.GetUpdateStmt().GetReturningList(), n.GetDeleteStmt().GetReturningList(),
			n.GetMergeStmt().GetReturningList())
		w.failed = w.failed || len(returned) > 0
	case *pg.Node_VariableSetStmt:
		w.failed = w.failed || v.VariableSetStmt.Kind == pg.VariableSetKind_VAR_SET_MULTI
	case *pg.Node_LockStmt:
	default:
		w.failed = w.failed || !ddl.IsDefinition(n)
	}
	return []ScriptStep{{SQL: text}}
}

// The words of RAISE, by the parser's numbers.
var (
	raiseLevels  = map[float64]string{14: "DEBUG", 15: "LOG", 17: "INFO", 18: "NOTICE", 19: "WARNING", 21: "EXCEPTION"}
	raiseOptions = [...]string{"ERRCODE", "MESSAGE", "DETAIL", "HINT", "COLUMN", "CONSTRAINT", "DATATYPE", "TABLE", "SCHEMA"}
)

// raise writes a RAISE anew.
func (w *scriptWriter) raise(fields map[string]any) []ScriptStep {
	level, _ := fields["elog_level"].(float64)
	text := "RAISE " + raiseLevels[level]
	var using []string
	if name, ok := fields["condname"].(string); ok {
		using = append(using, "ERRCODE = "+stringConstant(name))
	}
	options, _ := fields["options"].([]any)
	for _, n := range options {
		option := plNode(n)["PLpgSQL_raise_option"]
		i, _ := option["opt_type"].(float64)
		using = append(using, raiseOptions[int(i)]+" = "+plText(option["expr"])+"\n")
	}
	if message, ok := fields["message"].(string); ok {
		text += " " + stringConstant(message)
	} else if using == nil { // it raises the error of a handler again
		w.failed = true
	}
	params, _ := fields["params"].([]any)
	for _, n := range params {
		text += ", " + plText(n) + "\n"
	}
	if using != nil {
		text += " USING " + strings.Join(using, ", ")
	}
	return blockOf(text)
}
