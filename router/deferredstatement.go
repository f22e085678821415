package router

import (
	"cmp"
	"fmt"
	"slices"
	"strconv"
	"strings"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/script"
	"shardproxy/router/sqltext"
	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// A trigger of a user fires on the shard of its row. A statement in its function may be for rows of other shards, or for a reference table, which all shards
// must write. The shard cannot run it. So the function is changed there, by Refusal.Triggers:
// in place of such a statement it gives the proxy a deferred statement, which is the statement's text with the values of the variables.
// The proxy runs deferred statements behind the client's statement, in the same transaction.
//
//	UPDATE posts SET likes = likes + 1 WHERE id = NEW.post_id
//	PERFORM shardproxy_index.tell('shardproxy:run:ROW', …, format('UPDATE posts SET likes = likes + 1 WHERE id = (%L::%s)', NEW.post_id, 'bigint'))

// firing is a trigger's function with the table on which it fires.
type firing struct {
	table, function topology.TableName
	by              string // the trigger's condition; or see fireBehind and compute
}

func firingOf(table *topology.Table, t *topology.Trigger) firing {
	return firing{table: table.TableName, function: t.Function, by: t.When}
}

// passingOf stands for a trigger that an UPDATE does not fire: see passesOver.
func passingOf(table *topology.Table, t *topology.Trigger) firing {
	return firing{table: table.TableName, function: t.Function, by: "not " + t.Narrowed}
}

// triggering reads the triggers that a statement fires.
type triggering struct{ *reader }

func (a *reader) triggering() triggering { return triggering{a} }

// fire reads the triggers of users that a write may fire. set are the columns of an UPDATE, if they are known.
func (a triggering) fire(table *topology.Table, by topology.TriggerEvents, set ...string) {
	if a.schema.Levels.Adopting { // the functions of triggers must go on working for direct sessions
		return
	}
	var list []topology.Trigger
	for _, part := range a.schema.WithParts(table) { // since PostgreSQL 15 its partitions have the triggers of a partitioned table as their own
		fired, _ := part.Fired(by)
		list = append(list, slices.DeleteFunc(fired, func(t topology.Trigger) bool { return part != table && !t.Each })...)
	}
	for i := range list {
		t := &list[i]
		fn := a.schema.Routine(t.Function)
		of := firingOf(table, t)
		if _, done := a.fired[of]; fn == nil || done || a.setsRowOnly(t) {
			continue
		}
		if by == topology.OnUpdate && passesOver(table, t, set) {
			a.fired[passingOf(table, t)] = true
			continue
		}
		a.fired[of] = true
		a.fireOne(table, t, fn)
	}
}

// fireBehind reads the triggers of tables that foreign keys change, where rows of table are deleted or some of its columns are set.
func (a triggering) fireBehind(table *topology.Table, deleted bool, set []string) {
	of := firing{table: table.TableName, by: strings.Join(set, ",")}
	if _, done := a.fired[of]; done || !deleted && len(set) == 0 || !a.schema.Fires() {
		return
	}
	a.fired[of] = true
	parents := a.schema.KeyParents()
	for _, child := range a.schema.Tables {
		for i := range child.ForeignKeys {
			f := &child.ForeignKeys[i]
			parent := a.schema.ParentOf(f)
			if parent != nil && parent.HoldsKeys() {
				parent = parents[parent.Name]
			}
			if parent != table {
				continue
			}
			if deleted && f.Cascades {
				a.fire(child, topology.OnDelete)
				a.fireBehind(child, true, nil)
			}
			if deleted && f.Resets || slices.ContainsFunc(f.To, func(c string) bool { return slices.Contains(set, c) }) {
				a.fire(child, topology.OnUpdate)
				a.fireBehind(child, false, f.Columns)
			}
		}
	}
}

// readFunction reads the function of a trigger for the rows of a table.
func (a triggering) readFunction(table *topology.Table, t *topology.Trigger, r *routine) *triggerReader {
	b := &triggerReader{
		bodyReader: &bodyReader{r: r, level: &level{}, scalar: map[string]output{}, record: map[string][]output{}},
		outer:      a.reader, of: table, trigger: t,
	}
	if r.unseen != "" {
		b.refuse(r.unseen, "Write it in a simpler way.")
	} else {
		b.read()
	}
	return b
}

func (a triggering) fireOne(table *topology.Table, t *topology.Trigger, fn *topology.Routine) {
	if t.Language != "plpgsql" { // it can only be trusted
		if a.fired[firingOf(table, t)] = false; runsQueries.MatchString(t.Source) && !table.Kind.OnFirstShard() {
			a.refuse(&Error{
				Code:    codeNotSupported,
				Message: "a trigger of table " + quoteName(table.Name) + " runs SQL from " + t.Language + ", which the proxy cannot read",
				Hint:    "Write the trigger in PL/pgSQL, or make single tables of all tables that it uses.",
			})
		}
		return
	}
	r := readRoutine(fn.Definition)
	if table.Kind.OnFirstShard() && r.unseen != "" && a.trusts(r) {
		return
	}
	b := a.readFunction(table, t, r)
	order := &a.t.Effects.order
	order.matters, order.whole = order.matters || b.ordered, order.whole || a.needsWholeInsert(table) || !t.Before && slices.Contains(b.reads, table)
	for _, t := range b.reads { // also in front of the deferred statement: the function runs for each row, and deferred statements behind all of them
		if slices.Contains(b.wrote, t) {
			b.refuse("it uses "+quoteName(t.Name)+", which it also writes on other shards", "Leave one of the two to the client.")
		}
	}
	switch {
	case len(b.deferred) == 0:
	case t.Late:
		b.refuse("it is deferred to the end of the transaction", "Make it a trigger that is not deferred.")
	case len(t.Passed) > 0:
		b.refuse("it has names for the rows of the statement, which are those of one shard", "Make it a trigger FOR EACH ROW.")
	case t.Deep || callsFunction(r.tree, "pg_trigger_depth"):
		b.refuse("it asks how many triggers have led to it", "Leave pg_trigger_depth() out, and have the trigger look at the row.")
	case callsFunction(r.tree, "set_config"):
		b.refuse("it changes settings, which the statements that run on other shards would not have", "Leave set_config() out of it.")
	case readsRowCount(r.tree):
		b.refuse("it asks how many rows a statement has changed", "Leave FOUND and GET DIAGNOSTICS out of it.")
	}
	a.t.Effects.Reports = a.t.Effects.Reports || len(b.deferred) > 0 || fn.Sending != ""
	a.t.Effects.Catches = a.t.Effects.Catches || len(b.deferred) > 0 && slices.ContainsFunc(r.tree.All(), hasHandler)
	changed := b.sending(fn)
	if b.why != nil {
		if table.Kind.Replicated() && len(b.deferred) > 0 && !b.sharded && !b.builds {
			b.why.Hint += " Or keep this table and those that the trigger writes on the first shard: run shardctl table add --single before they are made."
		}
		a.refuse(b.why)
	} else if changed != "" {
		a.deferred = append(a.deferred, changed)
		a.cacheable = false
	}
}

// sending returns the block that rewrites the function on the shards, "" if they already have that body.
func (b *triggerReader) sending(fn *topology.Routine) (block string) {
	_, now, _, _ := topology.CutBody(fn.Sending)
	body, adds := b.rewritten(fn, append(b.deferred, b.sentBefore(now)...))
	if !adds {
		return ""
	}
	return b.replacing(fn, body, "true")
}

// rewritten returns the body that the shards need to defer some statements, "" if there is none. adds says that they do not defer all of these yet.
func (b *triggerReader) rewritten(fn *topology.Routine, deferred []*script.Stmt) (body string, adds bool) {
	_, written, _, _ := topology.CutBody(fn.Definition)
	if len(deferred) == 0 {
		return written, false
	}
	run, all := written, b.r.tree.All()
	for _, s := range deferred {
		text, ok := b.deferredStatement(s)
		if !ok || !strings.Contains(run, s.Text+";") && !strings.Contains(run, text) {
			b.refuse("a statement in it cannot be written anew", "Write it in a simpler way.")
			return "", false
		}
		text = tellRole + text
		adds = adds || !strings.Contains(fn.Sending, text)
		for _, other := range all { // sentBefore could not tell equal statements apart
			if other.Verb == s.Verb && other.Into == nil && slices.Equal(reportedValues(other), reportedValues(s)) {
				run = strings.ReplaceAll(run, other.Text+";", text+";")
			}
		}
	}
	return topology.WithDeferred(written, run), adds
}

// replacing returns the block that gives a function another body, if it is still as the schema has it, and its row p of pg_proc satisfies a condition.
func (b *triggerReader) replacing(fn *topology.Routine, body, condition string) string {
	head, had, tail, _ := topology.CutBody(cmp.Or(fn.Sending, fn.Definition))
	return fmt.Sprintf("BEGIN IF (SELECT p.prosrc FROM pg_catalog.pg_proc p WHERE p.oid = %s::pg_catalog.regprocedure AND %s)"+
		" OPERATOR(pg_catalog.=) %s THEN EXECUTE %s; END IF; END",
		topology.Literal(b.trigger.Function.SQL()+"()"), condition, topology.Literal(had), topology.Literal(head+body+tail))
}

// sentBefore returns the statements that the stored body already defers, for a trigger of another table.
func (b *triggerReader) sentBefore(now string) (list []*script.Stmt) {
	if now == "" {
		return nil
	}
	var visit func(steps []step)
	visit = func(steps []step) {
		for i := range steps {
			if s := steps[i].deferrable; s != nil && !slices.Contains(b.deferred, s) {
				if text, ok := b.deferredStatement(s); ok && strings.Contains(now, text) {
					list = append(list, s)
				}
			}
			for _, list := range steps[i].lists {
				visit(list)
			}
		}
	}
	visit(b.r.steps)
	return list
}

// deferredStatement writes the statement by which the body gives the proxy a deferred statement.
func (b *triggerReader) deferredStatement(s *script.Stmt) (text string, ok bool) {
	values := reportedValues(s)
	if !s.Dynamic {
		if values[0], ok = b.filled(s.Verbatim); !ok {
			return "", false
		}
	}
	return "PERFORM shardproxy_index.tell(pg_catalog.concat('" + string(topology.DeferredPrefix) +
		"', TG_LEVEL), false, ARRAY[ROW(" + strings.Join(values, ", ") + ")::pg_catalog.text])", true
}

// reportedValues returns the text of a statement, followed by an expression for each parameter of EXECUTE.
func reportedValues(s *script.Stmt) []string {
	values := []string{s.Verbatim}
	for _, param := range s.Args {
		values = append(values, "pg_catalog.format('%L::%s', "+typed(param.Expression())+")")
	}
	return values
}

// typed gives the arguments of format() for a value and its type.
func typed(value string) string {
	return value + ", pg_catalog.format_type(pg_catalog.pg_typeof(" + value + "), -1)"
}

// filled gives an expression for the text of a statement with the values of the variables in it.
func (b *triggerReader) filled(sql string) (expression string, ok bool) {
	n := sqltree.One(sql)
	if n == nil || b.r.conflicts == "use_column" {
		return "", false
	}
	var edits []valueEdit
	given := map[*pg.ColumnRef]bool{} // to functions, which take NEW.* for NEW
	sqltree.Walk(n, func(n *pg.Node) {
		for _, arg := range n.GetFuncCall().GetArgs() {
			given[arg.GetColumnRef()] = true
		}
		if ref := n.GetColumnRef(); ref != nil && b.isVariable(sqltree.Names(ref.Fields)[0]) {
			e := valueOf(sql, ref)
			if given[ref] {
				e.text = strings.TrimSuffix(e.text, ".*")
			}
			edits = append(edits, e)
		}
		if b.r.paths {
			edits = append(edits, b.placeName(n.GetRangeVar())...)
		}
	})
	if target, _ := writes(n); b.r.paths {
		edits = append(edits, b.placeName(target)...)
	}
	slices.SortFunc(edits, func(x, y valueEdit) int { return x.start - y.start })
	var template, values strings.Builder
	at := 0
	for _, e := range slices.Compact(edits) { // the tree of SET (a, b) = … has the value once for each column
		template.WriteString(strings.ReplaceAll(sql[at:e.start], "%", "%%") + e.text)
		if at = e.end; e.value != "" {
			values.WriteString(", " + typed(e.value))
		}
	}
	template.WriteString(strings.ReplaceAll(sql[at:], "%", "%%"))
	return "pg_catalog.format(" + topology.Literal(template.String()) + values.String() + ")", true
}

// valueEdit puts text in the place of a stretch of SQL. value is the variable whose value and type the text takes, "" for none.
type valueEdit struct {
	start, end  int
	text, value string
}

// valueOf makes the edit for a variable.
func valueOf(sql string, ref *pg.ColumnRef) valueEdit {
	lx := sqltext.Lexer{SQL: sql, StdStrings: true, Pos: int(ref.Location)}
	e := valueEdit{start: int(ref.Location), text: "(%L::%s)"}
	for _, field := range ref.Fields {
		if lx.Next(); e.end > 0 { // the point before it
			lx.Next()
		}
		if e.end = lx.Pos; field.GetAStar() != nil {
			e.text += ".*"
			continue
		}
		e.value = sql[e.start:e.end]
	}
	if strings.EqualFold(e.value, "tg_relid") { // a number of the shard's own
		e.value += "::pg_catalog.regclass"
	}
	return e
}

func (b *triggerReader) isVariable(name string) bool {
	return b.r.variables[name] > 0 || triggerVariables[name]
}

// triggerVariables are those that PL/pgSQL gives to the function of a trigger, besides NEW and OLD.
var triggerVariables = wordSet("tg_name tg_when tg_level tg_op tg_relid tg_relname tg_table_name tg_table_schema tg_nargs tg_argv")

// placeName makes the edit that puts its schema in front of a table's name: the proxy does not have the function's search path.
func (b *triggerReader) placeName(v *pg.RangeVar) []valueEdit {
	if v == nil || v.Schemaname != "" {
		return nil
	}
	table, _ := b.table(v)
	if table == nil {
		return nil
	}
	return []valueEdit{{start: int(v.Location), end: int(v.Location), text: strings.ReplaceAll(identifier(table.Schema), "%", "%%") + "."}}
}

// DeferredText gives the SQL of a deferred statement. A shard reports it as the text of a row: the statement, and the values of its parameters as SQL.
func DeferredText(reported []byte) string {
	values := script.RowFields(string(reported), "")
	if len(values) < 2 {
		return strings.Join(values, "")
	}
	var sql strings.Builder
	at := 0
	lx := sqltext.Lexer{SQL: values[0], StdStrings: true}
	for tok := lx.Next(); tok != sqltext.TokEnd; tok = lx.Next() {
		if n, err := strconv.Atoi(lx.SQL[min(lx.Start+1, lx.Pos):lx.Pos]); tok == sqltext.TokParam && err == nil && n < len(values) {
			sql.WriteString(lx.SQL[at:lx.Start] + "(" + values[n] + ")")
			at = lx.Pos
		}
	}
	return sql.String() + lx.SQL[at:]
}
