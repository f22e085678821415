package router

import (
	"slices"
	"strings"

	"shardproxy/router/script"
	"shardproxy/router/sqltext"
	"shardproxy/topology"
)

// reach finds all code that a statement may run on a shard: functions, views, policies, defaults, constraints and triggers, and the code that these run
// in turn. It follows names, not trees. So it also works where the analysis gives up or is not asked, as behind a routing comment. It may find too much.
// Package script takes the SQL out of a body in PL/pgSQL.
type reach struct {
	*catalog
	visit func(*lexed)

	unread   bool // some code builds its SQL, or is in another language
	cascades bool // foreign keys may carry an UPDATE or DELETE of a written table to tables with triggers
	changes  bool // some code has UPDATE, DELETE or TRUNCATE

	texts  map[string]bool
	bodies map[string]bool          // in PL/pgSQL; texts has their SQL
	tables map[*topology.Table]bool // true: it may be written
	byName map[string][]*topology.Table
}

// lexed is a text of SQL, or code that cannot be parsed, cut into tokens.
type lexed struct {
	top    bool // it is the statement itself
	parsed bool // it is a result of script.Stmt.PlainSQL, so it has no PL/pgSQL
	tokens []token
}

// token is a token of such a text. The text of a name is as PostgreSQL stores it; the text of a string is its value.
type token struct {
	kind sqltext.Token
	text string
}

func (t token) isName() bool { return t.kind == sqltext.TokWord || t.kind == sqltext.TokQuoted }

// word returns token i in lower case if it is a keyword, a name without quotes or punctuation, else "".
func (c *lexed) word(i int) string {
	if i < 0 || i >= len(c.tokens) || c.tokens[i].kind.Literal() || c.tokens[i].kind == sqltext.TokQuoted {
		return ""
	}
	return c.tokens[i].text
}

// begins reports whether token i is the first one of a statement in a body.
func (c *lexed) begins(i int) bool {
	return !c.top && (i == 0 || c.word(i-1) == ";" || !c.parsed && beforeStatements[c.word(i-1)])
}

// lex cuts a text into tokens. It leaves out numbers, and the strings of a statement other than DO: these may be many, and cannot be code.
func lex(text string, top bool) *lexed {
	c := &lexed{top: top}
	lx := sqltext.Lexer{SQL: text, StdStrings: true}
	for tok := lx.Next(); tok != sqltext.TokEnd; tok = lx.Next() {
		t := token{tok, text[lx.Start:lx.Pos]}
		switch {
		case tok == sqltext.TokWord:
			t.text = strings.ToLower(t.text)
		case tok == sqltext.TokQuoted:
			t.text = strings.ReplaceAll(t.text[1:len(t.text)-1], `""`, `"`)
		case tok.Literal() && (!top || c.word(0) == "do"):
			value, _ := Literal{Start: lx.Start, End: lx.Pos, Kind: sqltext.LiteralKind(tok)}.Text(text, nil)
			t.text = string(value)
		case top && t.text != "." && t.text != "(", top && t.text == "(" && c.word(len(c.tokens)-1) == "(":
			continue
		}
		c.tokens = append(c.tokens, t)
	}
	return c
}

func newReach(schema *topology.Schema, env *Env, visit func(*lexed)) *reach {
	return &reach{
		catalog: &catalog{schema: schema, temporaries: env.Temporaries, path: env.SearchPath}, visit: visit,
		texts: map[string]bool{}, bodies: map[string]bool{}, tables: map[*topology.Table]bool{},
	}
}

// statement visits a statement and the code that its names lead to. defines says that it changes the schema.
func (r *reach) statement(sql string, defines bool) {
	c := lex(sql, true)
	r.follow(c, defines)
	for _, t := range c.tokens {
		if t.kind.Literal() { // the body of DO
			r.plpgsql(t.text)
		}
	}
}

// unnamed visits the code that may run although no text names it: functions of casts, operators, domains and event triggers, and triggers behind foreign keys.
func (r *reach) unnamed(defines bool) {
	for _, name := range r.schema.Implicit {
		for _, one := range r.schema.Functions[name].Routines {
			if defines || !strings.Contains(one.Definition, "\n RETURNS event_trigger\n") {
				r.routine(one.Definition)
			}
		}
	}
	if !r.cascades || !r.changes {
		return
	}
	for _, table := range r.schema.Special() {
		if len(table.Fires) > 0 && (len(table.ForeignKeys) > 0 || table.Whole != nil) {
			r.use(table, true)
		}
	}
}

// body visits a text that is stored in the schema.
func (r *reach) body(text string) {
	if text != "" && !r.texts[text] {
		r.texts[text] = true
		r.follow(lex(text, false), false)
	}
}

// plpgsql visits the SQL in a body. If the body cannot be parsed, it visits all its words.
func (r *reach) plpgsql(body string) {
	if r.bodies[body] {
		return
	}
	r.bodies[body] = true
	tree, err := script.Outline(body)
	if err != nil {
		r.body(body)
		return
	}
	sql := tree.PlainSQL()
	c := lex(sql, false)
	c.parsed, r.texts[sql] = true, true
	r.follow(c, false)
}

// follow visits code, and then the functions and tables that it names. writesAll says that each of these tables may be written.
func (r *reach) follow(c *lexed, writesAll bool) {
	r.visit(c)
	builds, target := false, false
	for i, t := range c.tokens {
		switch word := c.word(i); {
		case word == "execute" && (c.begins(i) || !c.top && !c.parsed && beforeExecute[c.word(i-1)]):
			builds, r.unread = true, true
		case word == "into", word == "copy":
			target = true
		case word == "update", word == "delete":
			target, r.changes = true, true
		case word == "truncate":
			writesAll, r.changes = true, true
		case !t.isName(), word == "from", word == "only", c.word(i+1) == ".":
		default:
			schema := ""
			if i > 1 && c.word(i-1) == "." {
				schema = c.tokens[i-2].text
			}
			r.unread = r.unread || target && t.text == "pg_settings"
			for _, table := range r.named(schema, t.text, c.top) {
				r.use(table, target || writesAll)
			}
			if target = false; c.word(i+1) == "(" || schema != "" { // p.name may mean name(p)
				r.function(t.text, c.word(i+1) == "(")
			}
		}
	}
	for _, t := range c.tokens {
		if builds && t.kind.Literal() {
			r.body(t.text)
		}
	}
}

// named returns the tables and views that a name may mean. A function may have any search path.
func (r *reach) named(schema, name string, top bool) (list []*topology.Table) {
	if t := r.temporaries.Named(name); t != nil {
		list = append(list, t)
	}
	if schema == "" && !top {
		if r.byName == nil {
			r.byName = make(map[string][]*topology.Table, len(r.schema.Tables))
			for _, t := range r.schema.Tables {
				r.byName[t.Name] = append(r.byName[t.Name], t)
			}
		}
		return append(list, r.byName[name]...)
	}
	path := r.path
	if schema != "" {
		path = []string{schema}
	}
	for _, schema := range path {
		if t := r.schema.Tables[topology.TableName{Schema: schema, Name: name}]; t != nil {
			return append(list, t)
		}
	}
	return list
}

// use visits the code of a table or view that is read, or written.
func (r *reach) use(table *topology.Table, writes bool) {
	if written, seen := r.tables[table]; seen && (written || !writes) {
		return
	}
	r.tables[table] = writes
	if !table.Stored || writes {
		r.body(table.Definition)
	}
	for _, text := range table.Conditions {
		r.body(text)
	}
	if !writes {
		return
	}
	if table.Kind == topology.View && !table.Stored {
		r.follow(lex(table.Definition, false), true)
	}
	r.unread = r.unread || table.IsTemporary() && (table.Triggers || table.Kind == topology.View)
	r.cascades = r.cascades || len(r.schema.Acting[table.TableName]) > 0
	for _, text := range slices.Concat(table.Checks, table.OfSession) {
		r.body(text)
	}
	for i := range table.Columns {
		r.body(table.Columns[i].Calls)
	}
	for i := range table.Fires {
		r.trigger(&table.Fires[i])
	}
	for _, part := range table.Parts {
		if t := r.schema.Tables[part]; t != nil {
			r.use(t, true)
		}
	}
}

func (r *reach) trigger(t *topology.Trigger) {
	if _, when, ok := strings.Cut(t.Narrowed, " WHEN "); ok {
		r.body(when)
	}
	switch {
	case t.Language == "plpgsql":
		r.plpgsql(t.Source)
	case t.Language == "internal":
	case t.Language == "c" && r.schema.Routine(t.Function) == nil: // of an extension, such as moddatetime
	default: // also a rewrite rule
		r.unread = true
	}
}

// function visits the functions with a name. called is false where the name may also be that of a column.
func (r *reach) function(name string, called bool) {
	fn := r.schema.Functions[name]
	for _, one := range slices.Concat(fn.Routines, r.temporaries.Function(name).Routines) {
		r.routine(one.Definition)
	}
	for _, step := range fn.Steps {
		for _, one := range r.schema.Functions[step.Name].Routines {
			r.routine(one.Definition)
		}
	}
	ofExtension := fn.Others && !fn.Builtin && !fn.Aggregate && fn.Volatility == topology.Volatile && !changesNothing(name)
	r.unread = r.unread || called && (ofExtension || fn.Builtin && runsQuery(name))
}

// runsQuery reports whether a built-in function runs SQL that it is given as a text.
func runsQuery(name string) bool {
	return strings.Contains(name, "_to_xml") || name == "ts_stat" || name == "ts_rewrite"
}

// routine visits a function, given its CREATE FUNCTION.
func (r *reach) routine(definition string) {
	head, body, _, quoted := topology.CutBody(definition)
	switch {
	case !quoted && strings.Contains(definition, "\n LANGUAGE sql\n"): // BEGIN ATOMIC, RETURN
		r.body(definition)
	case strings.Contains(head, "\n LANGUAGE sql\n"), strings.Contains(head, "\n LANGUAGE plpgsql\n"):
		signature, _, _ := strings.Cut(head, "\n")
		if _, defaults, ok := strings.Cut(signature, " DEFAULT "); ok {
			r.body(defaults)
		}
		if strings.Contains(head, "\n LANGUAGE sql\n") {
			r.body(body)
		} else {
			r.plpgsql(body)
		}
	default:
		r.unread = r.unread || !strings.Contains(definition, "\n IMMUTABLE") && !strings.Contains(definition, "\n LANGUAGE internal\n")
	}
}
