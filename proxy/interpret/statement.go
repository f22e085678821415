package interpret

import (
	"cmp"
	"errors"
	"fmt"
	"strings"

	"shardproxy/router/script"
	"shardproxy/wire"
)

// errReturn ends the statements around a RETURN.
var errReturn = errors.New("RETURN")

// jump ends the statements around an EXIT or CONTINUE.
type jump struct{ *script.Stmt }

func (j jump) Error() string { return string(j.Verb) }

// isFailure reports whether statements have ended by an error, and not by a RETURN or a jump.
func isFailure(err error) bool {
	_, jumps := err.(jump)
	return err != nil && err != errReturn && !jumps
}

// located is an error whose context names its statement.
type located struct{ error }

func (e located) Unwrap() error { return e.error }

func (c *call) list(list []*script.Stmt, in *scope) error {
	for _, s := range list {
		err := c.statement(s, in)
		if _, fresh := err.(*wire.Error); fresh {
			addContext(err, fmt.Sprintf("PL/pgSQL function %s line %d at %s", c.title, s.Line, s.Verb))
			return located{err}
		} else if err != nil {
			return err
		}
	}
	return nil
}

func (c *call) statement(s *script.Stmt, in *scope) error {
	c.line = s.Line
	if f := newFragment(in); c.takesWhole(f, s, nil) {
		f.code, f.whole = s.Text+";", true
		return c.compute(f)
	}
	switch s.Verb {
	case script.Block:
		return c.block(s, in.inner(s.Label))
	case script.Assign:
		return c.assignment(s, in)
	case script.If, script.Case:
		return c.choose(s, in.inner(""))
	case script.While:
		return c.repeat(s, in, func(int) (bool, error) { return c.holds(s.Query, in) })
	case script.ForInteger:
		return c.forInteger(s, in)
	case script.ForRows:
		return c.forRows(s, in)
	case script.ForEach:
		return c.forEach(s, in)
	case script.Exit, script.Continue:
		if leaves, err := c.holds(s.Query, in); !leaves {
			return err
		}
		return jump{s}
	case script.Return, script.ReturnNext:
		return c.returning(s, in)
	case script.Raise:
		return c.raise(s, in)
	case script.Assert:
		return c.assert(s, in)
	case script.Diagnose:
		return c.diagnose(s, in)
	case script.Commit, script.Rollback:
		return c.end(s)
	}
	return c.sql(s, in)
}

func (c *call) block(s *script.Stmt, in *scope) error {
	for i := range s.Variables {
		if err := c.declare(&s.Variables[i], in); err != nil {
			return err
		}
	}
	err := c.handling(s, in)
	if j, ok := err.(jump); ok && j.Label == s.Label && s.Label != "" {
		return nil
	}
	return err
}

func (c *call) choose(s *script.Stmt, in *scope) error {
	if s.Query != nil {
		v, err := c.evaluate(s.Query, in, false)
		if err != nil {
			return err
		}
		in.add(script.CaseValue, v)
	}
	for _, branch := range s.Branches {
		if chosen, err := c.holds(branch.When, in); err != nil {
			return err
		} else if chosen {
			return c.list(branch.Body, in)
		}
	}
	if s.Verb == script.Case {
		return raised("20000", "case not found").WithHint("CASE statement is missing ELSE part.")
	}
	return nil
}

// returning runs RETURN and RETURN NEXT.
func (c *call) returning(s *script.Stmt, in *scope) (err error) {
	var v value
	if s.Query != nil {
		if v, err = c.evaluate(s.Query, in, c.returns.kind == domainKind); err != nil {
			return err
		}
	}
	if s.Verb == script.Return {
		c.value = v
		return errReturn
	} else if s.Query == nil {
		return c.giveOutputs()
	}
	switch variable, rest := bare(s.Query, in); {
	case variable == nil || len(rest) > 0:
		return c.giveValue(v, recordMismatch)
	case !v.of.isRow() && len(c.returns.fields) > 1:
		return raised(codeDatatypeMismatch, "wrong result type supplied in RETURN NEXT")
	case !v.of.isRow() && c.returns.isRow():
		return refusal("RETURN NEXT of a single value for a row", "Write ROW(…) around it.")
	case !v.of.isRow():
		return c.giveValue(v, "")
	case v.of == anyRecord && v.text == Null:
		return errUnassigned(variable.name)
	case v.of == anyRecord:
		return errShapeless()
	}
	return c.giveRows(&answer{columns: v.of.fields, values: [][]value{v.fields()}}, "wrong record type supplied in RETURN NEXT")
}

// sql runs a statement of SQL, PERFORM, EXECUTE and RETURN QUERY.
func (c *call) sql(s *script.Stmt, in *scope) error {
	list, using, err := c.queriesOf(s, in)
	if err != nil {
		return err
	}
	returns, calls := s.Verb == script.ReturnQuery, s.Query.Invokes != nil
	want, surplus := wanted{values: returns || calls || s.Into != nil, exact: returns || needsExact(s.Into, in)}, ""
	if s.Into != nil && !s.Dynamic {
		if surplus, err = c.surplusLevel(s); surplus == "" {
			want.first = 1
		} else {
			want.first = 2
		}
	} else if returns && len(list) != 1 {
		return refusal("RETURN QUERY of no or several statements", "Give it one query.")
	}
	a := &answer{Result: &Result{}}
	for i := 0; i < len(list) && err == nil; i++ {
		a, err = c.query(list[i], using, want)
	}
	switch {
	case err != nil:
		return err
	case calls && a.Fields != nil:
		return c.takeOutputs(a, in)
	case calls:
		return nil
	case returns && a.Fields == nil:
		return raised(wire.CodeSyntaxError, "%s query does not return tuples", cmp.Or(a.query.Command, "this"))
	case returns:
		if err := c.giveRows(a, queryMismatch); err != nil {
			return err
		}
	}
	if c.count = max(a.Count, int64(len(a.Rows))); want.first > 0 && s.Query.Command == "SELECT" {
		c.count = min(c.count, int64(want.first))
	}
	if returns || !s.Dynamic && s.Query.Command != "" {
		c.setFound(c.count > 0)
	}
	if s.Into != nil {
		return c.into(s, a, surplus, in)
	} else if s.Verb != script.SQL || a.Fields == nil {
		return nil
	}
	e := raised(wire.CodeSyntaxError, "query has no destination for result data")
	if s.Query.Command == "SELECT" {
		e.Hint = "If you want to discard the results of a SELECT, use PERFORM instead."
	}
	return e
}

// surplusLevel returns the level of the message for a second row of a statement with INTO, or "".
func (c *call) surplusLevel(s *script.Stmt) (string, error) {
	if s.Strict || s.Query.Command != "SELECT" && s.Query.Command != "" {
		return "EXCEPTION", nil
	}
	for _, check := range [][2]string{{"plpgsql.extra_errors", "EXCEPTION"}, {"plpgsql.extra_warnings", "WARNING"}} {
		if list, err := c.setting(check[0]); err != nil || list == "all" || strings.Contains(list, "too_many_rows") {
			return check[1], err
		}
	}
	return "", nil
}

// into sets the targets of INTO. surplus is the result of surplusLevel.
func (c *call) into(s *script.Stmt, a *answer, surplus string, in *scope) (err error) {
	switch {
	case a.Fields == nil:
		return raised(wire.CodeSyntaxError, "INTO used with a command that cannot return data")
	case s.Strict && len(a.Rows) == 0:
		return raised("P0002", "query returned no rows")
	case len(a.Rows) < 2:
	case s.Strict && s.Dynamic:
		return raised("P0003", "query returned more than one row")
	case surplus != "":
		f := newFragment(nil)
		f.code = "RAISE " + surplus + " too_many_rows USING MESSAGE = 'query returned more than one row', " +
			"HINT = 'Make sure the query returns a single row, or use LIMIT 1.';"
		if err := c.compute(f); err != nil {
			return err
		}
	}
	return c.assignRow(s.Into, a.columns, a.first(), in)
}
