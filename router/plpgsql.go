package router

import (
	"encoding/json"
	"maps"
	"regexp"
	"slices"
	"strings"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/sqltext"
	"shardproxy/router/sqltree"
)

// The parser gives the body of a function in PL/pgSQL as JSON: see plpgsqlToJSON in libpg_query. Each node is an object with one member, whose name is the
// node's kind and whose value has the node's fields. Fields that are zero are missing, as is the default of a variable of type record.

// plBody reads such a tree.
type plBody struct {
	datums []any
	names  map[string]int // how many variables have a name
	defers bool           // it is that of a table's trigger, whose statements the proxy can run
	event  string         // see readTrigger
	unseen string
}

const qualifiedName = `(?:[\w$]+|"(?:[^"]|"")+")(?:\s*\.\s*(?:[\w$]+|"(?:[^"]|"")+"))?`

var (
	// rowTypes are types of variables that the parser does not know to be rows.
	rowTypes = regexp.MustCompile(`(?i)` + qualifiedName + `\s*%\s*ROWTYPE\b`)

	// recordDefault is the declaration of a record with a value.
	recordValue   = regexp.MustCompile(`(?i)\brecord\s*(?::=|=|DEFAULT\b)[^;]*;`)
	bodyBegin     = regexp.MustCompile(`(?i)\bBEGIN\b`)
	recordDefault = regexp.MustCompile(`(?i)\brecord\s*(?::=|=|DEFAULT\b)`)
)

const maxBlocks = 2_000 // in a body: the parser recurses over those that are within each other

// plpgsql reads a body in PL/pgSQL. definition is the whole statement.
func (r *routine) plpgsql(definition, body string) {
	if sqltext.Guard(body, true, sqltext.MaxTokensCeiling) != nil || strings.Count(strings.ToLower(body), "end") > maxBlocks {
		r.unseen = "its body is too complex"
		return
	}
	definition = rowTypes.ReplaceAllString(definition, "record")
	if r.trigger {
		definition = withoutValues(definition)
	}
	switch {
	case recordDefault.MatchString(definition):
		r.unseen = "it declares a record with a value"
		return
	case strings.Contains(strings.ToLower(definition), "use_variable"):
		r.unseen = "a name in it may stand for a variable in place of a column"
		return
	}
	text, err := parseWithRows(definition)
	var tree []map[string]map[string]any
	if err != nil || json.Unmarshal([]byte(text), &tree) != nil || len(tree) != 1 {
		r.unseen = "its body cannot be read"
		if err != nil {
			r.unseen += " (" + err.Error() + ")"
		}
		return
	}
	f := tree[0]["PLpgSQL_function"]
	b := &plBody{names: map[string]int{}, defers: r.trigger && r.event == "", event: r.event}
	b.datums, _ = f["datums"].([]any)
	for _, d := range b.datums {
		for _, fields := range plNode(d) {
			if name, _ := fields["refname"].(string); name != "" {
				b.names[name]++
			}
		}
	}
	r.values, r.steps, r.unseen = b.declared(), b.steps(f["action"]), b.unseen
	r.readDeclarations(body)
	for name, n := range b.names {
		if d, ok := r.declared[name]; ok && (n > 1 || d.aliasOf != nil) { // loops and cursors declare variables too
			r.declare(name, declaration{})
		}
		r.variables = append(r.variables, name)
	}
}

// unknownField is the parser's error for an assignment to a field of a variable that it does not know to be a row.
var unknownField = regexp.MustCompile(`^"([\w$]+)\.[^"]+" is not a known variable`)

// parseWithRows parses a definition. The parser has no catalog, so each variable of a composite type at which it stops is declared a record.
func parseWithRows(definition string) (string, error) {
	for {
		text, err := pg.ParsePlPgSqlToJSON(definition)
		if err == nil {
			return text, nil
		}
		field := unknownField.FindStringSubmatch(err.Error())
		if field == nil {
			return "", err
		}
		name := `"?` + regexp.QuoteMeta(field[1]) + `"?\s+(` + qualifiedName + `)\s*`
		declared := regexp.MustCompile(`(?i)(?:\bDECLARE\s|[;\n])\s*`+name+`;|\A[^\n]*?[( ]`+name+`[,)]`).FindAllStringSubmatchIndex(definition, -1)
		before := definition
		for _, m := range declared { // a variable, or a parameter in the first line
			if start, end := max(m[2], m[4]), max(m[3], m[5]); definition[start:end] != "record" {
				definition = definition[:start] + "record" + definition[end:]
				break
			}
		}
		if definition == before {
			return "", err
		}
	}
}

// withoutValues leaves out the values with which a body declares its records, if these are plain.
func withoutValues(definition string) string {
	begin := bodyBegin.FindStringIndex(definition)
	if begin == nil {
		return definition
	}
	return recordValue.ReplaceAllStringFunc(definition[:begin[0]], func(text string) string {
		if value := strings.ReplaceAll(strings.ToLower(text), "coalesce(", ""); strings.Contains(value, "(") { // it may call a function
			return text
		}
		return "record;"
	}) + definition[begin[0]:]
}

// plNode gives the fields of a node by its kind.
func plNode(n any) map[string]map[string]any {
	members, _ := n.(map[string]any)
	nodes := make(map[string]map[string]any, len(members))
	for kind, fields := range members {
		if fields, ok := fields.(map[string]any); ok && strings.HasPrefix(kind, "PLpgSQL_") {
			nodes[kind] = fields
		}
	}
	return nodes
}

// plText gives the text of an expression or query.
func plText(n any) string {
	text, _ := plNode(n)["PLpgSQL_expr"]["query"].(string)
	return text
}

// declared gives the steps that set variables where they are declared.
func (b *plBody) declared() (steps []step) {
	for _, d := range b.datums {
		for _, fields := range plNode(d) {
			s := step{ordered: fields["cursor_explicit_expr"] != nil}
			b.expressions(fields, &s)
			if name, _ := fields["refname"].(string); fields["default_val"] != nil {
				s.into, s.sets = []string{name}, []string{name}
			}
			if len(s.queries) > 0 {
				steps = append(steps, s)
			}
		}
	}
	return steps
}

// steps reads a statement. A block that is certain to run from its beginning to its end is no step of its own.
func (b *plBody) steps(n any) []step {
	block := plNode(n)["PLpgSQL_stmt_block"]
	s := b.step(n)
	if block != nil && block["label"] == nil && block["exceptions"] == nil && len(s.lists) == 1 {
		return s.lists[0]
	}
	return []step{s}
}

// step reads a statement.
func (b *plBody) step(n any) step {
	s := step{}
	for kind, fields := range plNode(n) {
		switch kind {
		case "PLpgSQL_stmt_if":
			if b.event != "" {
				b.dropOtherEvents(fields)
			}
		case "PLpgSQL_stmt_commit", "PLpgSQL_stmt_rollback":
			s.ends = true
		case "PLpgSQL_stmt_loop", "PLpgSQL_stmt_while", "PLpgSQL_stmt_fori", "PLpgSQL_stmt_fors", "PLpgSQL_stmt_forc", "PLpgSQL_stmt_foreach_a":
			s.repeats = true
		case "PLpgSQL_stmt_dynexecute", "PLpgSQL_stmt_dynfors":
			fields["dynquery"], s.repeats = fields["query"], kind == "PLpgSQL_stmt_dynfors"
			delete(fields, "query")
		}
		b.assigned(kind, fields, &s.sets)
		if fields["into"] == nil {
			s.said = saidBy(kind, fields)
		}
		b.expressions(fields, &s)
		s.ordered = s.repeats || kind == "PLpgSQL_stmt_open" || fields["into"] != nil && fields["strict"] == nil
		target := fields["target"]
		if target == nil {
			target = fields["var"]
		}
		switch kind {
		case "PLpgSQL_stmt_assign":
			s.into = []string{b.name(fields["varno"])}
		case "PLpgSQL_stmt_execsql", "PLpgSQL_stmt_fors":
			b.assigned("", map[string]any{"target": target}, &s.into)
		case "PLpgSQL_stmt_while": // the condition also sees what the body has changed
			s.queries, s.lists = nil, [][]step{append([]step{{queries: s.queries}}, slices.Concat(s.lists...)...)}
		case "PLpgSQL_stmt_block":
			s.catches = handlersOf(fields["exceptions"])
		}
	}
	return s
}

// handlersOf reads the conditions of an EXCEPTION clause, which may be nil.
func handlersOf(clause any) (all catches) {
	handlers, _ := plNode(clause)["PLpgSQL_exception_block"]["exc_list"].([]any)
	for _, handler := range handlers {
		conditions, _ := plNode(handler)["PLpgSQL_exception"]["conditions"].([]any)
		for _, condition := range conditions {
			name, _ := plNode(condition)["PLpgSQL_condition"]["condname"].(string)
			all |= caughtBy(name)
		}
	}
	return all
}

// expressions takes the queries and lists of statements in the fields of a node, except for those that are in such a list.
func (b *plBody) expressions(fields map[string]any, s *step) {
	for _, name := range slices.Sorted(maps.Keys(fields)) {
		switch v := fields[name].(type) {
		case map[string]any:
			if e, ok := v["PLpgSQL_expr"].(map[string]any); ok {
				b.expression(e, name == "dynquery", s)
			} else {
				b.expressions(v, s)
			}
		case []any:
			b.list(v, s)
		}
	}
}

func (b *plBody) list(nodes []any, s *step) {
	var steps []step
	for _, n := range nodes {
		for kind := range plNode(n) {
			if strings.HasPrefix(kind, "PLpgSQL_stmt_") {
				steps = append(steps, b.steps(n)...)
			} else {
				b.expressions(map[string]any{"": n}, s)
			}
		}
	}
	if steps != nil {
		s.lists = append(s.lists, steps)
	}
}

// expression takes a query, or an expression as the query that PL/pgSQL makes of it.
func (b *plBody) expression(e map[string]any, dynamic bool, s *step) {
	text, _ := e["query"].(string)
	mode, _ := e["parseMode"].(float64)
	switch {
	case mode == 2: // an expression
		text = "SELECT " + text
	case mode > 2: // an assignment
		target, value := assignment(text)
		if strings.Contains(target, "[") {
			b.take("SELECT "+target, s)
		}
		text = "SELECT " + value
	}
	if !dynamic {
		b.take(text, s)
		return
	}
	targets := sqltree.One(text).GetSelectStmt().GetTargetList()
	if len(targets) != 1 || targets[0].GetResTarget().GetVal().GetAConst().GetSval() == nil {
		if s.built = b.defers; s.built {
			b.take(text, s)
		} else {
			b.refuse("it builds the SQL that it runs (EXECUTE)")
		}
		return
	}
	s.hidden = true
	b.take(targets[0].GetResTarget().GetVal().GetAConst().GetSval().GetSval(), s)
}

func (b *plBody) take(sql string, s *step) {
	n := sqltree.One(sql)
	if n == nil {
		b.refuse("a statement in it cannot be read")
		return
	}
	s.queries = append(s.queries, n)
}

func (b *plBody) refuse(why string) {
	if b.unseen == "" {
		b.unseen = why
	}
}

// assignment cuts target := value, or target = value.
func assignment(text string) (target, value string) {
	lx := sqltext.Lexer{SQL: text, StdStrings: true}
	depth := 0
	for tok := lx.Next(); tok != sqltext.TokEnd; tok = lx.Next() {
		switch word := text[lx.Start:lx.Pos]; {
		case word == "(" || word == "[":
			depth++
		case word == ")" || word == "]":
			depth--
		case depth == 0 && (word == ":=" || word == "="):
			return text[:lx.Start], text[lx.Pos:]
		case depth == 0 && word == ":" && strings.HasPrefix(text[lx.Pos:], "="):
			return text[:lx.Start], text[lx.Pos+1:]
		}
	}
	return text, "NULL"
}

// fieldMark is a character that no name has.
const fieldMark = "\x00"

// name gives the variable with a number, which is missing for 0. A field has the name of its record and fieldMark in front.
func (b *plBody) name(number any) string {
	i, _ := number.(float64)
	if int(i) >= len(b.datums) {
		return ""
	}
	for kind, fields := range plNode(b.datums[int(i)]) {
		if kind == "PLpgSQL_recfield" {
			field, _ := fields["fieldname"].(string)
			return b.name(fields["recparentno"]) + fieldMark + field
		}
		name, _ := fields["refname"].(string)
		return name
	}
	return ""
}

// assigned adds the variables that a node may change, with all that is in it.
func (b *plBody) assigned(kind string, fields map[string]any, to *[]string) {
	add := func(name string) { *to = append(*to, name) }
	switch kind {
	case "PLpgSQL_stmt_assign", "PLpgSQL_stmt_foreach_a":
		add(b.name(fields["varno"]))
	case "PLpgSQL_stmt_case":
		add(b.name(fields["t_varno"]))
	case "PLpgSQL_diag_item":
		add(b.name(fields["target"]))
	case "PLpgSQL_rec", "PLpgSQL_var":
		name, _ := fields["refname"].(string)
		add(name)
		return
	case "PLpgSQL_row":
		list, _ := fields["fields"].([]any)
		for _, field := range list {
			if field, ok := field.(map[string]any); ok {
				add(b.name(field["varno"]))
			}
		}
		return
	}
	for _, name := range slices.Sorted(maps.Keys(fields)) {
		list, _ := fields[name].([]any)
		if list == nil {
			list = []any{fields[name]}
		}
		for _, n := range list {
			for kind, fields := range plNode(n) {
				b.assigned(kind, fields, to)
			}
		}
	}
}
