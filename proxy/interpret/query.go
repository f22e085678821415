package interpret

import (
	"cmp"
	"errors"
	"slices"
	"strconv"
	"strings"

	"shardproxy/router/script"
	"shardproxy/router/sqltext"
	"shardproxy/wire"
)

// wanted says what the caller of query needs of a result.
type wanted struct {
	values bool // not only the count
	first  int  // so many rows; 0: all
	exact  bool // see describe
	simple bool // it is an expression without tables, which the context of an error does not quote
}

// answer is the result of query.
type answer struct {
	*Result
	query   *script.Query
	columns []column
	values  [][]value
}

// first returns the first row, or nil.
func (a *answer) first() []value {
	if len(a.values) == 0 {
		return nil
	}
	return append([]value{}, a.values[0]...)
}

// prepare checks that a statement may run, and fills it.
func (c *call) prepare(q *script.Query, in *scope) (f filled, err error) {
	switch {
	case q.Controls:
		return f, refusal("COPY, SELECT INTO a table, or a statement about the transaction", "Send that statement by itself.")
	case slices.ContainsFunc(c.Settings, func(s script.Setting) bool { return strings.EqualFold(s.Name, q.Sets) }):
		return f, refusal("SET of a parameter that has a SET clause", "Leave one of them out.")
	case c.ReadOnly && (q.Command != "SELECT" || q.Writes || q.Locks):
		return f, refusal("a write, lock or utility statement in a non-volatile function", "Declare the function VOLATILE, as PostgreSQL requires too.")
	}
	if err := cmp.Or(c.checkFields(q, in), c.checkUnused(q.Alters)); err != nil {
		return f, err
	}
	kept, err := c.columnsIn(q, in)
	if err != nil {
		return f, err
	}
	return c.fill(q, in, kept)
}

// query runs a statement.
func (c *call) query(q *script.Query, in *scope, want wanted) (*answer, error) {
	f, err := c.prepare(q, in)
	if err != nil {
		return nil, err
	}
	sql, run := f.sql, c.Run
	if want.first > 0 && q.Unlimited {
		sql += "\nLIMIT " + strconv.Itoa(want.first)
	}
	if q.Invokes != nil && in.outer != nil && !c.InSQL && c.checkEnd(script.Commit) == nil {
		run = c.RunEnding
	}
	a := &answer{query: q}
	if a.Result, err = run(sql); err != nil {
		return nil, c.within(q, sql, want, err)
	}
	if want.values && a.Fields != nil {
		if a.columns = knownColumns(a.Fields); a.columns == nil || want.exact {
			a.columns, err = c.columnsFor(q, in, f, want.exact)
		}
		if err == nil && len(a.columns) != len(a.Fields) {
			err = refusal("a query that changes its own columns", "Change the schema in a statement of its own.")
		}
		if err == nil {
			a.values, err = c.valuesOf(a.columns, a.Rows)
		}
	}
	return a, cmp.Or(c.own(err), c.noteSnapshot(a.Result), c.checkRereads(a.Written))
}

// within gives the error of a statement its context. sql is the text that has run.
func (c *call) within(q *script.Query, sql string, want wanted, err error) error {
	e, ok := errors.AsType[*wire.Error](err)
	if !ok {
		return err
	}
	if e.Code == wire.CodeFeatureNotSupported && len(q.Relations) > 0 && e.Routine != RaiseRoutine { // the planner's rewriting may be the cause
		e.Routine = ""
	}
	if e.Position > 0 && sql == q.SQL {
		e.InternalPosition, e.InternalQuery = e.Position, sql
	} else if !c.InSQL && !want.simple {
		addContext(err, `SQL statement "`+q.SQL+`"`)
	}
	return err
}

// columnsFor is describe, once for each query of the routine.
func (c *call) columnsFor(q *script.Query, in *scope, f filled, exact bool) ([]column, error) {
	key := typedQuery{q, f.types}
	if columns, known := c.known().results[key]; known {
		return columns, nil
	}
	columns, err := c.describe(f.sql, exact)
	if err == nil && in.outer != nil && q.Command != "" {
		c.known().results[key] = columns
	}
	return columns, err
}

// noteSnapshot refuses the second snapshot of a STABLE function. In PostgreSQL all its queries have the snapshot of the call.
func (c *call) noteSnapshot(r *Result) error {
	if r.Snapshot && c.snapshot && c.ReadOnly {
		return refusal("a second query of a STABLE function in READ COMMITTED", "Call it in REPEATABLE READ, or declare it VOLATILE.")
	}
	c.snapshot = c.snapshot || r.Snapshot
	return nil
}

// queriesOf returns the query of a statement, or those of its EXECUTE, with the scope of their variables.
func (c *call) queriesOf(s *script.Stmt, in *scope) (list []*script.Query, _ *scope, err error) {
	if !s.Dynamic {
		return []*script.Query{s.Query}, in, nil
	}
	built, err := c.evaluate(s.Query, in, false)
	if err == nil && !built.of.isText() {
		built, err = c.convert(built, textType)
	}
	if err != nil {
		return nil, nil, err
	} else if built.text == Null {
		return nil, nil, raised(codeNullNotAllowed, "query string argument of EXECUTE is null")
	}
	if err := c.checkStrings(built.text); err != nil {
		return nil, nil, err
	}
	using := make([]value, len(s.Args))
	for i, arg := range s.Args {
		if using[i], err = c.evaluate(arg, in, false); err != nil {
			return nil, nil, err
		}
		if t := using[i].of; t.declared != t.name || t.collation.name != "" {
			using[i].of = t.with(t.name, collation{})
		}
	}
	for _, span := range sqltext.Split(built.text, true, nil) {
		q := script.ReadQuery(built.text[span.Start:span.End])
		if list = append(list, q); q == nil {
			return nil, nil, cmp.Or(c.parse(built.text[span.Start:span.End]), errUnread())
		}
	}
	return list, numbered(using), nil
}

// evaluate computes an expression. exact is as for describe.
func (c *call) evaluate(q *script.Query, in *scope, exact bool) (value, error) {
	if v, rest := bare(q, in); v != nil {
		read, err := c.read(v, rest)
		return read, cmp.Or(err, c.checkFields(q, in))
	}
	if q.Skips && c.fitsFragment(q, in) { // with constants, PostgreSQL would also compute a part that it skips
		f, err := c.prepare(q, in)
		if err != nil {
			return value{}, err
		}
		columns, err := c.columnsFor(q, in, f, exact)
		if err != nil {
			return value{}, err
		} else if len(columns) == 1 && columns[0].of.kind != pseudoKind {
			return c.evaluateAs(columns[0].of, q, in)
		}
	}
	a, err := c.query(q, in, wanted{values: true, exact: exact, simple: len(q.Relations) == 0})
	switch {
	case err != nil:
		return value{}, err
	case len(a.columns) != 1:
		return value{}, raised(wire.CodeSyntaxError, "query returned %d columns", len(a.columns))
	case len(a.values) > 1:
		return value{}, raised("21000", "query returned more than one row")
	case len(a.values) == 0:
		return null(a.columns[0].of), nil
	}
	return a.values[0][0], nil
}

// bare returns the variable of an expression that is only a variable or a field, or nil.
func bare(q *script.Query, in *scope) (*variable, []string) {
	if q.Bare {
		if v, rest := in.find(q.Refs[0].Names); len(rest) == 0 || len(rest) == 1 && rest[0] != "*" {
			return v, rest
		}
	}
	return nil, nil
}

// evaluateAs computes an expression, and converts it as PL/pgSQL converts a condition, a bound or a default.
func (c *call) evaluateAs(of *dataType, q *script.Query, in *scope) (value, error) {
	if v, _ := bare(q, in); v == nil && c.fitsFragment(q, in) {
		f := newFragment(in)
		f.code = `DECLARE "own value" ` + of.declared + " := " + q.Expression() + "; BEGIN " + f.result(of) + ` := "own value"; END;`
		err := c.compute(f)
		return f.sets[0].value, err
	}
	v, err := c.evaluate(q, in, of.kind == domainKind)
	if err != nil {
		return v, err
	}
	return c.convert(v, of)
}

// holds computes a condition. A missing one is true.
func (c *call) holds(q *script.Query, in *scope) (bool, error) {
	if q == nil {
		return true, nil
	}
	v, err := c.evaluateAs(boolType, q, in)
	return err == nil && v.text == "t", err
}
