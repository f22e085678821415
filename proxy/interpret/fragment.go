package interpret

import (
	"fmt"
	"maps"
	"slices"
	"strings"

	"shardproxy/router/script"
	"shardproxy/topology"
	"shardproxy/wire"
)

// fragment is PL/pgSQL that uses no table. One shard runs it in a DO block, which declares its variables with their real names, types and values.
type fragment struct {
	code  string
	in    *scope
	sets  []*variable // the variables that the fragment may change
	whole bool        // code is a statement of the routine, as it is written
}

func newFragment(in *scope) *fragment { return &fragment{in: in.inner("")} }

// given returns the name of a new variable with a value.
func (f *fragment) given(v value) string { return topology.Identifier(f.add(v).name) }

// result returns the name of a new variable, which is added to sets.
func (f *fragment) result(of *dataType) string {
	v := f.add(null(of))
	f.sets = append(f.sets, v)
	return topology.Identifier(v.name)
}

func (f *fragment) add(v value) *variable {
	return f.in.add(fmt.Sprint("value ", len(f.in.variables)), v)
}

// maySet adds the variable with which some names begin to sets.
func (f *fragment) maySet(names []string) {
	if v, _ := f.in.find(names); v != nil && !slices.Contains(f.sets, v) {
		f.sets = append(f.sets, v)
	}
}

// compute runs a fragment, and takes over what it has assigned. As in PL/pgSQL, an error does not undo the assignments before it.
func (c *call) compute(f *fragment) error {
	block, err := c.blockOf(f)
	if err != nil {
		return err
	}
	texts, failed := c.exchange(block)
	if texts == nil { // the error is not one of the code
		return c.own(failed)
	}
	columns := make([]column, len(f.sets))
	for i, v := range f.sets {
		columns[i].of = v.of
	}
	if failed != nil && slices.ContainsFunc(columns, func(c column) bool { return c.of.needs&needsNames != 0 }) { // no shard answers before the rollback
		columns = nil
	}
	rows, err := c.valuesOf(columns, [][]string{texts[:len(columns)]})
	if err != nil {
		return err
	}
	for i, v := range f.sets {
		if columns != nil {
			v.value = rows[0][i]
		} else if v.text != texts[i] {
			v.text, v.spelled = texts[i], c.known().spelling
		}
	}
	if e, ok := failed.(*wire.Error); ok && f.whole {
		c.retitle(e)
		return located{e}
	} else if ok {
		e.Where = e.Where[:max(0, strings.LastIndexByte(e.Where, '\n'))]
	}
	return failed
}

// blockOf returns the body of the DO for a fragment. Each variable is declared in a block of its own. Within these, aliases rebuild the routine's scopes.
func (c *call) blockOf(f *fragment) (string, error) {
	if _, err := c.spelling(); err != nil { // no shard reports the settings after an error
		return "", err
	}
	used := slices.Clone(f.sets)
	alias := func(v *variable) string {
		if !slices.Contains(used, v) {
			used = append(used, v)
		}
		return fmt.Sprintf(`"variable %d"`, slices.Index(used, v))
	}
	names, whole := script.Names(f.code), map[*variable]bool{}
	code := strings.Repeat("\n", max(0, c.line-1)) + f.code
	for s := f.in; s != nil; s = s.outer {
		head := "DECLARE "
		for _, name := range slices.Sorted(maps.Keys(s.variables)) {
			if alone, named := names[name]; named {
				v := s.variables[name]
				head, whole[v] = head+topology.Identifier(name)+" ALIAS FOR "+alias(v)+"; ", whole[v] || alone
			}
		}
		if s.label != "" {
			head = "<<" + topology.Identifier(s.label) + ">> " + head
		}
		code = head + "BEGIN " + code + " END;"
	}
	var b strings.Builder
	var results []string
	fmt.Fprintf(&b, `#variable_conflict %s DECLARE "own found" ALIAS FOR found; BEGIN `, c.conflicts)
	for i, v := range used {
		held := v.value
		if i >= len(f.sets) && !whole[v] {
			held = held.only(names)
		}
		held, err := c.current(held)
		if err != nil {
			return "", err
		}
		if i < len(f.sets) {
			v.value, results = held, append(results, alias(v))
		}
		if v == c.found {
			fmt.Fprintf(&b, `DECLARE %s ALIAS FOR "own found"; BEGIN "own found" := %s; `, alias(v), held.sql())
		} else {
			fmt.Fprintf(&b, "DECLARE %s := %s; %s ALIAS FOR %s; BEGIN ", v.declaration(), held.sql(), alias(v), topology.Identifier(v.name))
		}
	}
	fmt.Fprintf(&b, "BEGIN %s EXCEPTION WHEN OTHERS OR assert_failure OR query_canceled THEN %s RAISE; END; %[2]s", code, export(results...))
	return b.String() + strings.Repeat(" END;", len(used)+1), nil
}

// only returns a row whose fields are NULL, except those with some names. The others may be large, or impossible to read.
func (v value) only(names map[string]bool) value {
	if v.of.fields == nil || v.of.kind == domainKind || v.text == Null {
		return v
	}
	fields := v.fields()
	for i, f := range v.of.fields {
		if _, named := names[f.name]; !named {
			fields[i].text = Null
		}
	}
	return rowOf(v.of, fields)
}

const (
	codeExport = "SP064"
	pieceMax   = 200_000 // characters in one notice, of which the session reads 1 MB
)

// export returns PL/pgSQL that sends some values to exchange. A message of level INFO passes any client_min_messages, and an error cannot take it back.
func export(expressions ...string) string {
	return fmt.Sprintf(`DECLARE "all" pg_catalog.text := ROW(%s); BEGIN FOR "at" IN 1..pg_catalog.length("all") BY %d LOOP `+
		`RAISE INFO USING ERRCODE = '%s', MESSAGE = pg_catalog.substr("all", "at", %[2]d); END LOOP; END;`,
		strings.Join(expressions, ", "), pieceMax, codeExport)
}

// exchange runs a block, and returns the values of its export, nil if that was not reached. The client gets the other notices.
func (c *call) exchange(block string) ([]string, error) {
	notices, err := c.Compute("DO " + topology.Literal(block))
	var row strings.Builder
	for _, n := range notices {
		if n.Code == codeExport && !strings.Contains(n.Where, "\n") {
			row.WriteString(n.Message)
		} else {
			c.retitle(n)
			c.Notify(n)
		}
	}
	if e, ok := err.(*wire.Error); err != nil && (!ok || c.Caused(e)) { // the export may be incomplete
		return nil, err
	}
	return script.RowFields(row.String(), Null), err
}

// retitle puts the routine in the place of the DO block in the context of a message.
func (c *call) retitle(e *wire.Error) {
	last := strings.LastIndexByte(e.Where, '\n') + 1
	e.Where = e.Where[:last] + strings.Replace(e.Where[last:], "inline_code_block", c.title, 1)
}

// isLocal reports whether an expression can be a part of a fragment. A missing one can.
func (c *call) isLocal(q *script.Query) bool {
	if q == nil || q.Bare {
		return true
	}
	local, known := c.known().local[q]
	if !known {
		local = len(q.Relations) == 0 && c.IsLocal(q.SQL)
		c.known().local[q] = local
	}
	return local
}

// takesWhole reports whether a fragment can run a whole statement, and notes its targets in f. labels name the fragment's loops around the statement.
// A RAISE stays out of a loop, so that its notice comes at once.
func (c *call) takesWhole(f *fragment, s *script.Stmt, labels []string) bool {
	body := s.Body
	for _, b := range s.Branches {
		body = slices.Concat(body, b.Body)
	}
	fits := false
	switch s.Verb {
	case script.Assign, script.Assert, script.If, script.Case:
		fits = true
	case script.While, script.ForInteger, script.ForEach:
		fits, labels = true, append(slices.Clip(labels), "", s.Label)
		if !slices.Contains(f.sets, c.found) {
			f.sets = append(f.sets, c.found)
		}
	case script.Exit, script.Continue:
		fits = slices.Contains(labels, s.Label)
	case script.Raise:
		fits = labels == nil && !reraises(s)
	}
	for _, target := range s.Into {
		f.maySet(target)
		fits = fits && !reshapes(f.in.find(target))
	}
	return fits && !slices.ContainsFunc(s.Queries(), func(q *script.Query) bool { return !c.fitsFragment(q, f.in) }) &&
		!slices.ContainsFunc(body, func(s *script.Stmt) bool { return !c.takesWhole(f, s, labels) })
}

// fitsFragment is isLocal, for the values that the variables have now.
func (c *call) fitsFragment(q *script.Query, in *scope) bool {
	pseudo := func(ref script.Ref) bool {
		v, rest := in.find(ref.Names)
		if v == nil {
			return false
		}
		read, err := c.read(v, rest)
		return err == nil && read.of.kind == pseudoKind && read.text != Null
	}
	return c.isLocal(q) && !slices.ContainsFunc(q.Refs, pseudo) && c.checkFields(q, in) == nil
}
