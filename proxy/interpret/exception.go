package interpret

import (
	"errors"
	"slices"
	"strconv"
	"strings"

	"shardproxy/router/script"
	"shardproxy/topology"
	"shardproxy/wire"
)

const (
	codeNullNotAllowed  = "22004"
	codeUndefinedColumn = "42703"
	codeUndefinedTable  = "42P01"
)

// uncaught are the classes of errors that the proxy may cause where PostgreSQL has none. A handler must not take them for the routine's own.
var uncaught = []string{"08", "0A", "40", "53", "54", "57", "XX"}

const savepoint = "SAVEPOINT shardproxy_attempt"

// attempt calls run behind a savepoint. If run fails with an error that a handler may catch, its work is undone, and that error is the first result.
func (c *call) attempt(run func() error) (caught *wire.Error, err error) {
	if _, err := c.Run(savepoint, false); err != nil {
		return nil, err
	}
	c.attempts++
	ended := run()
	c.attempts--
	if _, jumps := ended.(jump); ended != nil && ended != errReturn && !jumps {
		if !errors.As(ended, &caught) || slices.Contains(uncaught, caught.Code[:2]) && caught.Routine != "exec_stmt_raise" {
			return nil, ended
		}
		if _, err := c.Run("ROLLBACK TO "+savepoint, false); err != nil {
			return nil, ended
		}
		ended = nil
	}
	if _, err := c.Run("RELEASE "+savepoint, false); err != nil {
		return nil, err
	}
	return caught, ended
}

// handling runs the statements of a block, and the handler of their error.
func (c *call) handling(s *script.Stmt, in *scope) error {
	if s.Branches == nil {
		return c.list(s.Body, in)
	}
	caught, err := c.attempt(func() error { return c.list(s.Body, in) })
	if caught == nil {
		return err
	}
	const chosen = "shardproxy.handler"
	test := "BEGIN RAISE SQLSTATE '" + caught.Code + "'; EXCEPTION"
	for i, handler := range slices.Concat(s.Branches, []script.Branch{{Errors: "SQLSTATE '" + caught.Code + "'"}}) {
		test += " WHEN " + handler.Errors + " THEN SET LOCAL " + chosen + " = " + strconv.Itoa(i) + ";"
	}
	if _, err := c.Ask("DO " + topology.Literal(test+" END")); err != nil {
		return err
	}
	rows, err := c.Ask("SHOW " + chosen)
	if err != nil {
		return err
	}
	i, err := strconv.Atoi(rows[0][0])
	if err != nil || i >= len(s.Branches) {
		return located{caught}
	}
	in.add("sqlstate", value{text: caught.Code, of: script.Text})
	in.add("sqlerrm", value{text: caught.Message, of: script.Text})
	defer func(outer *wire.Error) { c.caught = outer }(c.caught)
	c.caught = caught
	return c.list(s.Branches[i].Body, in)
}

func (c *call) raise(s *script.Stmt, in *scope) error {
	text := s.Words[0]
	if strings.EqualFold(text, "raise") && c.caught != nil {
		return located{c.caught}
	}
	for i, arg := range s.Args {
		v, err := c.evaluate(arg, in)
		if err != nil {
			return err
		}
		text += v.sql() + s.Words[i+1]
	}
	return c.report(text)
}

func (c *call) assert(s *script.Stmt, in *scope) error {
	if holds, err := c.holds(s.Query, in); holds || err != nil {
		return err
	}
	if s.Args == nil {
		return c.report("ASSERT false")
	}
	message, err := c.evaluate(s.Args[0], in)
	if err != nil {
		return err
	}
	return c.report("ASSERT false, " + message.sql())
}

// report has a shard run a RAISE or ASSERT of constants.
func (c *call) report(statement string) error {
	_, err := c.Run("DO "+topology.Literal("BEGIN "+statement+"; END"), false)
	if e, ok := err.(*wire.Error); ok {
		e.Where = ""
	}
	return err
}

func (c *call) diagnose(s *script.Stmt, in *scope) error {
	items := map[string]string{"row_count": strconv.FormatInt(c.count, 10)}
	if e := c.caught; e != nil {
		items = map[string]string{
			"row_count": items["row_count"], "returned_sqlstate": e.Code, "message_text": e.Message, "pg_exception_detail": e.Detail, "pg_exception_hint": e.Hint,
			"pg_exception_context": e.Where, "column_name": e.Column, "constraint_name": e.Constraint, "pg_datatype_name": e.DataType, "table_name": e.Table, "schema_name": e.Schema,
		}
	}
	for i, item := range s.Words {
		text, known := items[item]
		if !known {
			return refusal("GET DIAGNOSTICS of "+strings.ToUpper(item)+" in this place", "Leave that item out.")
		}
		if err := c.assign(s.Into[i], value{text: text, of: script.Text}, in); err != nil {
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
