package interpret

import (
	"errors"
	"slices"
	"strconv"
	"strings"

	"shardproxy/router/script"
	"shardproxy/wire"
)

const (
	codeNullNotAllowed   = "22004"
	codeUndefinedColumn  = "42703"
	codeUndefinedTable   = "42P01"
	codeDatatypeMismatch = "42804"
	codeInvalidCursor    = "42P11"
)

const savepoint = "SAVEPOINT shardproxy_attempt"

// attempt calls run behind a savepoint. If run fails with an error that a handler may catch, its work is undone, and that error is the first result.
func (c *call) attempt(run func() error) (caught *wire.Error, err error) {
	if _, err := c.Run(savepoint); err != nil {
		return nil, c.own(err)
	}
	c.attempts++
	changes := c.Changes()
	ended := run()
	c.attempts--
	if isFailure(ended) {
		if !errors.As(ended, &caught) || c.Caused(caught) {
			return nil, ended
		}
		if _, err := c.Run("ROLLBACK TO " + savepoint); err != nil {
			return nil, ended
		}
		if ended = nil; c.Changes() != changes { // these are undone
			c.cache = nil
		}
	}
	if _, err := c.Run("RELEASE " + savepoint); err != nil {
		return nil, c.own(err)
	}
	return caught, ended
}

// handling runs the statements of a block, and the handler of their error.
func (c *call) handling(s *script.Stmt, in *scope) error {
	if s.Branches == nil {
		return c.list(s.Body, in)
	}
	caught, err := c.attempt(func() error { return c.list(s.Body, in) })
	cancels := func(b script.Branch) bool { return slices.Contains(b.Conditions, "query_canceled") }
	if e, ok := errors.AsType[*wire.Error](err); ok && e.Code == wire.CodeQueryCanceled && slices.ContainsFunc(s.Branches, cancels) {
		return refusal("a handler for a cancel", "Handle the error 57014 in the client.").WithDetail("%s", e.Message)
	} else if caught == nil {
		return err
	}
	test := "BEGIN RAISE SQLSTATE '" + caught.Code + "'; EXCEPTION"
	for i, handler := range slices.Concat(s.Branches, []script.Branch{{Errors: "SQLSTATE '" + caught.Code + "'"}}) {
		test += " WHEN " + handler.Errors + " THEN " + export(strconv.Itoa(i))
	}
	chosen, err := c.exchange(test + " END")
	if err != nil {
		return c.own(err)
	}
	i, err := strconv.Atoi(chosen[0])
	if err != nil || i >= len(s.Branches) {
		return located{caught}
	}
	in.add("sqlstate", value{text: caught.Code, of: textType})
	in.add("sqlerrm", value{text: caught.Message, of: textType})
	defer func(outer *wire.Error) { c.caught = outer }(c.caught)
	c.caught = caught
	return c.list(s.Branches[i].Body, in)
}

func reraises(s *script.Stmt) bool {
	return len(s.Words) == 1 && strings.EqualFold(s.Words[0], "raise")
}

func (c *call) raise(s *script.Stmt, in *scope) error {
	if reraises(s) && c.caught != nil {
		return located{c.caught}
	}
	return c.report(s.Words, s.Args, in)
}

func (c *call) assert(s *script.Stmt, in *scope) error {
	if checks, err := c.setting("plpgsql.check_asserts"); err != nil || slices.Contains([]string{"off", "false", "no", "0"}, checks) {
		return err
	}
	if holds, err := c.holds(s.Query, in); holds || err != nil {
		return err
	}
	return c.report([]string{"ASSERT false" + strings.Repeat(", ", len(s.Args)), ""}, s.Args, in)
}

// report has a shard run a RAISE or ASSERT, with the values of some expressions between its words.
func (c *call) report(words []string, args []*script.Query, in *scope) error {
	f := newFragment(nil)
	for i, arg := range args {
		v, err := c.evaluate(arg, in, false)
		if err != nil {
			return err
		}
		f.code += words[i] + f.given(v.printable(textType))
	}
	f.code += words[len(args)] + ";"
	return c.compute(f)
}

func (c *call) diagnose(s *script.Stmt, in *scope) error {
	items := map[string]string{"row_count": strconv.FormatInt(c.count, 10)}
	if e := c.caught; e != nil {
		items = map[string]string{
			"row_count": items["row_count"], "returned_sqlstate": e.Code, "message_text": e.Message,
			"pg_exception_detail": e.Detail, "pg_exception_hint": e.Hint,
			"pg_exception_context": e.Where, "column_name": e.Column, "constraint_name": e.Constraint, "pg_datatype_name": e.DataType,
			"table_name": e.Table, "schema_name": e.Schema,
		}
	}
	for i, item := range s.Words {
		text, known := items[item]
		if !known {
			return refusal("GET DIAGNOSTICS of "+strings.ToUpper(item)+" in this place", "Leave that item out.")
		}
		v := value{text: text, of: textType}
		if item == "row_count" {
			v.of = bigintType
		}
		if err := c.assign(s.Into[i], v, in); err != nil {
			return err
		}
	}
	return nil
}

// addContext adds a line to the context of an error.
func addContext(err error, line string) {
	if e, ok := err.(*wire.Error); ok {
		e.Where = strings.TrimPrefix(e.Where+"\n"+line, "\n")
	}
}
