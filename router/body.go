package router

import (
	"maps"
	"slices"
	"strings"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// A call of a function or procedure of users is read as if the statements of its body stood in its place. Its parameters are columns there, of which the
// arguments tell the values. So the rows of the body's tables are placed in the same way as those of a sub-query.

// bodyReader reads the body of one call.
type bodyReader struct {
	*reader
	r      *routine
	level  *level
	scalar map[string]output   // variables of which something is known
	record map[string][]output // the same for variables that hold rows
	names  []string            // of each parameter: $n, and its own name
}

// call analyses the body of a called routine of users. It returns false if the schema lacks a definition that the name may mean.
func (a *reader) call(f *pg.FuncCall, fn topology.Function, sc *scope) bool {
	if len(fn.Routines) == 0 || fn.Others {
		return false
	}
	parts := sqltree.Names(f.Funcname)
	type candidate struct {
		r    *routine
		args []*pg.Node
	}
	var list []candidate
	for _, r := range a.routines(fn, parts) {
		if args, ok := r.bind(f.Args); ok {
			list = append(list, candidate{r, args})
		}
	}
	for _, c := range list { // PostgreSQL chooses by the types of the arguments, so the plan must fit every candidate
		a.body(c.r, c.args, sc, len(list) == 1)
	}
	if len(list) == 0 { // the shard has to say so
		a.t.Refusal.Unknown = append(a.t.Refusal.Unknown, strings.Join(parts, "."))
		a.t.Traits.Write = true
	}
	return true
}

// body reads the body of a routine. args are its arguments, which stand in sc.
func (a *reader) body(r *routine, args []*pg.Node, sc *scope, only bool) {
	a.t.Routing.calls = true
	var defaults []step // they are computed for the call, whatever the body does
	computes := func(n *pg.Node) bool { return n.GetFuncCall() != nil || n.GetSqlvalueFunction() != nil }
	for i, p := range r.params {
		if (i >= len(args) || args[i] == nil) && sqltree.Contains(p.Defexpr, computes) {
			defaults = append(defaults, step{queries: []*pg.Node{sqltree.Selecting(p.Defexpr)}, hidden: true})
		}
	}
	if r.immutable && !a.readsTables(r, map[string]bool{}) { // IMMUTABLE is trusted
		if defaults == nil {
			return
		}
		r.unseen, r.values, r.steps = "", nil, nil
	}
	r.values = append(defaults, r.values...)
	if r.unseen != "" {
		if a.ends = a.ends || a.mayCommit(r, a.env); !a.trusts(r) {
			a.unseenCode(r)
		}
		return
	}
	if !a.count() {
		return
	}
	b := a.newBodyReader(r, sc)
	for i, p := range r.params {
		names := []string{parameterName(r.numbers[i]), p.Name}
		b.names = append(b.names, names...)
		if i >= len(args) || args[i] == nil || p.Mode == pg.FunctionParameterMode_FUNC_PARAM_OUT {
			continue
		}
		value, columns := a.argument(args[i], p.ArgType, sc, only), a.rowArgument(args[i], p.ArgType, sc)
		for _, name := range slices.DeleteFunc(names, func(name string) bool { return r.declared[name].blurred }) {
			if b.scalar[name] = value; columns != nil {
				b.record[name] = columns
			}
		}
	}
	b.visit()
}

func (a *reader) newBodyReader(r *routine, sc *scope) *bodyReader {
	return &bodyReader{
		reader: a, r: r, level: &level{called: sc.level.top || sc.level.called, ordered: true}, scalar: map[string]output{}, record: map[string][]output{},
	}
}

// visit reads the body, and notes its sharded tables as those of the routine.
func (b *bodyReader) visit() {
	before := len(b.sharded)
	b.read()
	for _, table := range b.sharded[before:] {
		if b.visits = b.r.name; table.within == "" {
			table.within = b.r.name
		}
	}
}

// unseenCode refuses the call of a routine whose definition does not tell what it does.
func (a *findings) unseenCode(r *routine) {
	a.t.Traits.Write, a.t.Effects.Opaque = true, true
	a.primary(r.name + " may do what the proxy cannot see")
	a.refuse(&Error{
		Code: codeNotSupported, Message: r.name + " may read or change rows that the proxy cannot see: " + r.unseen,
		Hint: "Declare it IMMUTABLE if it reads no table. " + hintComment,
	})
}

// argument returns the known facts about a parameter's value. only says that the call has no other candidate, which could give the argument another type.
func (a *reader) argument(n *pg.Node, of *pg.TypeName, sc *scope, only bool) output {
	name, array := typeName(of)
	t := keyTypeNamed(name)
	if array || t == topology.KeyNone {
		return output{}
	}
	if only {
		a.noteParamType(n, t, false)
	}
	if s, ok := a.constant(n, t); ok {
		return output{node: &node{keyType: t, among: []keySet{{s}}}}
	}
	if ref, ok := sc.resolve(n); ok && ref.node != nil && ref.node.keyType == t {
		return output{node: ref.node, nulled: ref.nulled}
	}
	return output{}
}

// rowArgument is argument for a whole row. PostgreSQL converts the row of a sub-query by position.
func (a *reader) rowArgument(n *pg.Node, of *pg.TypeName, sc *scope) (columns []output) {
	row := sc.row(n.GetColumnRef())
	if table := a.rowType(of); row != nil && row.isTable() {
		for _, c := range row.columns {
			columns = append(columns, output{name: c.name, node: c.node, nulled: c.nulled})
		}
	} else if row != nil && row.table == nil && table != nil {
		columns = assignedRow(table, rowset{columns: row.columns, open: row.open})
	}
	return columns
}

// routines returns the routines of fn that a name can mean under the search path.
func (a *catalog) routines(fn topology.Function, name []string) (list []*routine) {
	schemas := a.path
	if len(name) > 1 {
		schemas = name[len(name)-2 : len(name)-1]
	}
	if len(schemas) == 1 && topology.IsTemporary(schemas[0]) {
		schemas = []string{topology.TemporarySchema}
	}
	for _, one := range fn.Routines {
		if slices.Contains(schemas, one.Schema) {
			list = append(list, readRoutine(one.Definition))
		}
	}
	return list
}

// readsTables reports whether the queries of a routine, or of those that it calls, name a table with rows. seen has the routines visited so far.
func (a *catalog) readsTables(r *routine, seen map[string]bool) bool {
	if seen[r.text] {
		return false
	}
	seen[r.text] = true
	found := false
	a.queries(r, func(n *pg.Node) {
		found = found || sqltree.Contains(n, func(n *pg.Node) bool {
			if v := n.GetRangeVar(); v != nil {
				table, _ := a.table(v)
				return table != nil
			}
			called := sqltree.Names(n.GetFuncCall().GetFuncname())
			return slices.ContainsFunc(a.routines(a.schema.Functions[sqltree.Last(called)], called), func(r *routine) bool { return a.readsTables(r, seen) })
		})
	})
	return found
}

// queries visits the queries of a routine, while names mean what they do in its body.
func (a *catalog) queries(r *routine, visit func(*pg.Node)) {
	path, callPath := a.path, a.callPath
	a.enter(r)
	each(slices.Concat(r.values, r.steps), visit)
	a.path, a.callPath = path, callPath
}

// read reads the body. Positions in its trees refer to the body, not to the client's statement.
func (b *bodyReader) read() {
	a, r := b.reader, b.r
	called := r.text + r.event                      // each event has its own steps
	if again, active := a.calling[called]; active { // recursion: one further reading covers all recursive calls
		*again = true
		return
	}
	path, callPath, part, cursor, parseOnly, refused := a.path, a.callPath, a.part, a.cursor, a.parseOnly, a.refusal
	a.enter(r)
	defer func(takes, asOwner bool) { a.takesSettings, a.asOwner = takes, asOwner }(a.takesSettings, a.asOwner)
	a.part, a.takesSettings, a.asOwner = nil, a.takesSettings && !r.sets, a.asOwner || r.definer
	defer func(was bool) { a.inTrigger = was }(a.inTrigger)
	a.inTrigger = a.inTrigger || r.event != ""
	a.ownSettings = a.ownSettings || r.sets
	a.viewDepth++
	a.bodies++
	again := false
	a.calling[called] = &again
	a.t.Routing.definer = a.t.Routing.definer || r.definer
	for _, name := range slices.Sorted(maps.Keys(r.declared)) {
		a.conversion(r.declared[name].of, b.scope())
	}
	a.conversion(r.returns, b.scope())
	b.findChanges()
	defer a.checkAccesses(len(a.accesses), false)
	b.declarations()
	b.run(r.steps)
	if again { // with any arguments, and from functions with other settings or rights
		a.takesSettings = false
		b.scalar, b.record = map[string]output{}, map[string][]output{}
		b.declarations()
		b.run(r.steps)
	}
	delete(a.calling, called)
	a.viewDepth--
	a.bodies--
	a.path, a.callPath, a.part, a.cursor, a.parseOnly = path, callPath, part, cursor, parseOnly
	if a.refusal != nil && refused == nil && a.refusal.Detail == "" && !strings.HasPrefix(a.refusal.Message, r.name) {
		within := *a.refusal
		within.Detail = upper(r.name) + " does this."
		a.refusal, a.t.Refusal.Reason = &within, &within
	}
}

// declarations reads the queries with which variables are declared, and those of cursors. Such a query may run after some steps,
// so it cannot rely on a variable that any step changes.
func (b *bodyReader) declarations() {
	known := maps.Clone(b.scalar)
	for i := range b.r.steps {
		b.forget(b.r.steps[i].sets)
	}
	b.run(b.r.values)
	maps.Copy(b.scalar, known)
}

// run reads steps in their order.
func (b *bodyReader) run(steps []step) {
	for i := range steps {
		s := &steps[i]
		if s.repeats {
			b.repeated++
		}
		var rows rowset
		for _, n := range s.queries {
			if rows = b.query(n, s.hidden); s.ordered {
				b.takesOrder(n)
			}
		}
		inner := len(b.accesses)
		b.forget(s.sets)
		b.set(s.into, rows)
		for j, list := range s.lists {
			b.protected(s, j, func() { b.run(list) })
			b.forget(s.sets)
		}
		if s.repeats {
			b.repeated--
			b.checkAccesses(inner, true)
		}
		b.ends = b.ends || s.ends
	}
}

// query reads a statement of the body. blind says that it does not see the variables.
func (b *bodyReader) query(n *pg.Node, blind bool) rowset {
	sc := &scope{items: []*item{{}}, level: b.level}
	if !blind {
		sc = b.scope()
	}
	n = transformed(n, func(n *pg.Node) (*pg.Node, bool) {
		if i := n.GetAIndirection(); i.GetArg().GetParamRef() != nil && len(i.Indirection) == 1 && i.Indirection[0].GetString_() != nil { // $1.name
			return pg.MakeColumnRefNode([]*pg.Node{parameter(i.Arg.GetParamRef()), i.Indirection[0]}, -1), true
		}
		if p := n.GetParamRef(); p != nil {
			return pg.MakeColumnRefNode([]*pg.Node{parameter(p)}, -1), true
		}
		return n, false
	})
	switch v := n.GetNode().(type) {
	case *pg.Node_SelectStmt, *pg.Node_InsertStmt, *pg.Node_UpdateStmt, *pg.Node_DeleteStmt, *pg.Node_MergeStmt:
		if selectInto(n) == nil {
			b.noteAccess(n)
			b.callers = append(b.callers, n)
			defer func() { b.callers = b.callers[:len(b.callers)-1] }()
			return b.reader.query(n, sc, nil, &level{called: b.level.called})
		}
	case *pg.Node_CallStmt:
		b.expression(&pg.Node{Node: &pg.Node_FuncCall{FuncCall: v.CallStmt.Funccall}}, sc)
		return rowset{}
	case *pg.Node_DoStmt:
		b.ends = b.ends || b.r.procedure && b.mayCommit(readBlock(v.DoStmt), b.env)
	case *pg.Node_NotifyStmt:
		b.first("NOTIFY")
		return rowset{}
	}
	if b.trusts(b.r) {
		return rowset{}
	}
	b.t.Traits.Write = true
	b.refuse(&Error{
		Code: codeNotSupported, Message: b.r.name + " runs another statement than SELECT, INSERT, UPDATE, DELETE and MERGE",
		Hint: "Send that statement by itself. " + hintComment,
	})
	return rowset{}
}

// parameter is the name of a parameter without one.
func parameter(p *pg.ParamRef) *pg.Node {
	return pg.MakeStrNode(parameterName(int(p.Number)))
}

// scope gives the variables as the columns around a query of the body.
func (b *bodyReader) scope() *scope {
	own := &relation{name: strings.Trim(b.r.name[strings.IndexByte(b.r.name, ' ')+1:], `"`), aliased: true, open: true}
	it := &item{relations: []*relation{own}}
	add := func(name string, value output) {
		value.name = name
		it.columns = append(it.columns, value)
	}
	for _, name := range slices.Sorted(slices.Values(b.names)) {
		if name != "" {
			add(name, b.scalar[name])
		}
	}
	for name, value := range b.scalar {
		if !slices.Contains(b.names, name) {
			add(name, value)
		}
	}
	own.columns = it.columns
	for name, columns := range b.record {
		it.relations = append(it.relations, &relation{name: name, aliased: true, columns: columns, open: true})
	}
	return &scope{items: []*item{it}, level: b.level}
}
