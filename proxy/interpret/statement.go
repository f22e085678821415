package interpret

import (
	"errors"
	"fmt"
	"strconv"

	"shardproxy/router/script"
	"shardproxy/wire"
)

// errReturn ends the statements around a RETURN.
var errReturn = errors.New("RETURN")

// jump ends the statements around an EXIT or CONTINUE.
type jump struct{ *script.Stmt }

func (j jump) Error() string { return string(j.Verb) }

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
	switch s.Verb {
	case script.Block:
		return c.block(s, in.inner(s.Label))
	case script.Assign:
		v, err := c.evaluate(s.Query, in)
		if err != nil {
			return err
		}
		return c.assign(s.Into[0], v, in)
	case script.If, script.Case:
		return c.choose(s, in.inner(""))
	case script.While:
		return c.repeat(s, in, func(int) (bool, error) { return c.holds(s.Query, in) })
	case script.ForInteger:
		return c.forInteger(s, in.inner(s.Label))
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
		return c.returns(s, in)
	case script.Raise:
		return c.raise(s, in)
	case script.Assert:
		return c.assert(s, in)
	case script.Diagnose:
		return c.diagnose(s, in)
	case script.Commit, script.Rollback:
		if !c.Procedure || c.Definer || len(c.Settings) > 0 || c.attempts > 0 {
			return ErrCannotEnd()
		}
		return c.End(s.Verb == script.Commit)
	}
	return c.sql(s, in)
}

// ErrCannotEnd returns PostgreSQL's error for a COMMIT or ROLLBACK where none is allowed.
func ErrCannotEnd() error { return wire.Errorf("2D000", "invalid transaction termination") }

func (c *call) block(s *script.Stmt, in *scope) error {
	for _, d := range s.Variables {
		if err := c.declare(d, in); err != nil {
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
		v, err := c.evaluate(s.Query, in)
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
		return wire.Errorf("20000", "case not found").WithHint("CASE statement is missing ELSE part.")
	}
	return nil
}

// pauseEvery is the number of turns after which a loop asks a shard, though its body may not. Only then the session notices a cancel, and others get the processor.
const pauseEvery = 64

// repeat runs the body of a loop while next, which prepares a turn, says that there is one.
func (c *call) repeat(s *script.Stmt, in *scope, next func(turn int) (bool, error)) error {
	for turn := 0; ; turn++ {
		more, err := next(turn)
		if c.turns++; err == nil && c.turns%pauseEvery == 0 {
			_, err = c.Ask("SELECT")
		}
		if more && err == nil {
			err = c.list(s.Body, in)
		}
		ran := more || turn > 0
		j, jumps := err.(jump)
		if jumps && (j.Label == "" || j.Label == s.Label) {
			more, err = j.Verb == script.Continue, nil
		}
		if more && err == nil {
			continue
		}
		if s.Verb != script.While && (err == nil || jumps) {
			c.setFound(ran)
		}
		return err
	}
}

func (c *call) setFound(found bool) { c.found.text = strconv.FormatBool(found)[:1] }

func (c *call) forInteger(s *script.Stmt, in *scope) error {
	bounds := [3]int{2: 1}
	for i, what := range []string{"lower bound", "upper bound", "BY value"}[:min(len(s.Args), 3)] {
		text, err := c.evaluateAs(script.Int4, s.Args[i], in)
		if err != nil {
			return err
		}
		if bounds[i], err = strconv.Atoi(text); err != nil {
			return wire.Errorf(codeNullNotAllowed, "%s of FOR loop cannot be null", what)
		}
	}
	from, to, by := bounds[0], bounds[1], bounds[2]
	if by < 1 {
		return wire.Errorf(wire.CodeInvalidParameterValue, "BY value of FOR loop must be greater than zero")
	} else if s.Reverse {
		by = -by
	}
	return c.repeat(s, in, func(turn int) (bool, error) {
		at := from + turn*by
		in.add(s.Into[0][0], value{text: strconv.Itoa(at), of: script.Int4})
		return at == to || at > to == s.Reverse, nil
	})
}

func (c *call) forRows(s *script.Stmt, in *scope) error {
	r, err := c.rowsOf(s, in, allRows)
	if err == nil && r.Columns == nil {
		err = wire.Errorf("42P11", "cannot open a statement without rows as cursor")
	} else if err == nil && len(r.Rows) == 0 {
		err = c.assignRow(s.Into, r.Columns, nil, in)
	}
	if err != nil {
		return err
	}
	return c.repeat(s, in, func(turn int) (bool, error) {
		if turn == len(r.Rows) {
			return false, nil
		}
		return true, c.assignRow(s.Into, r.Columns, r.Rows[turn], in)
	})
}

func (c *call) forEach(s *script.Stmt, in *scope) error {
	array, err := c.evaluate(s.Query, in)
	if err != nil {
		return err
	} else if array.text == Null {
		return wire.Errorf(codeNullNotAllowed, "FOREACH expression must not be null")
	}
	r, err := c.Run("SELECT pg_catalog.unnest("+array.sql()+")", true)
	if err != nil {
		return err
	}
	return c.repeat(s, in, func(turn int) (bool, error) {
		if turn == len(r.Rows) {
			return false, nil
		}
		return true, c.assign(s.Into[0], value{text: r.Rows[turn][0], of: c.typeName(r.Columns[0].Type)}, in)
	})
}

// returns runs RETURN and RETURN NEXT.
func (c *call) returns(s *script.Stmt, in *scope) (err error) {
	if s.Verb == script.Return {
		if s.Query != nil {
			c.value, err = c.evaluate(s.Query, in)
		}
		if err != nil {
			return err
		}
		return errReturn
	}
	if s.Query == nil {
		return c.giveOutputs()
	}
	text, err := c.evaluateAs(c.Returns, s.Query, in)
	if err != nil {
		return err
	}
	return c.give(text)
}

// sql runs a statement of SQL, PERFORM, EXECUTE and RETURN QUERY.
func (c *call) sql(s *script.Stmt, in *scope) error {
	one, rows := s.Strict || !s.Dynamic && s.Query.Command != "SELECT", noRows
	switch {
	case s.Verb == script.ReturnQuery:
		rows = allRows
	case s.Strict:
		rows = 2
	case s.Into != nil:
		rows = 1
	}
	r, err := c.rowsOf(s, in, rows)
	if err != nil {
		return err
	}
	if c.count = r.Count; s.Verb != script.Execute && s.Query.Command != "" {
		c.setFound(r.Count > 0)
	}
	switch {
	case s.Verb == script.ReturnQuery:
		return c.giveRows(r)
	case s.Into == nil && (s.Verb != script.SQL || r.Columns == nil):
		return nil
	case s.Into == nil && s.Query.Command == "":
		return refusal("CALL with OUT parameters", "Make the procedure a function.")
	case s.Into == nil:
		return wire.Errorf(wire.CodeSyntaxError, "query has no destination for result data")
	case r.Columns == nil:
		return wire.Errorf(wire.CodeSyntaxError, "INTO used with a command that cannot return data")
	case s.Strict && len(r.Rows) == 0:
		return wire.Errorf("P0002", "query returned no rows")
	case one && len(r.Rows) > 1 && s.Query.Command != "":
		return wire.Errorf("P0003", "query returned more than one row").WithHint("Make sure the query returns a single row, or use LIMIT 1.")
	case !s.Dynamic:
		c.count = min(c.count, 1)
	}
	return c.assignRow(s.Into, r.Columns, r.first(), in)
}
