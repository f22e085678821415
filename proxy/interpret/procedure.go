package interpret

import (
	"fmt"
	"slices"

	"shardproxy/router/script"
	"shardproxy/wire"
)

// checkEnd returns the error if the routine cannot end the transaction here.
func (c *call) checkEnd(verb script.Verb) error {
	switch {
	case !c.Procedure || c.Definer || len(c.Settings) > 0:
		return ErrCannotEnd()
	case c.attempts > 0 && verb == script.Commit:
		return raised(wire.CodeInvalidTermination, "cannot commit while a subtransaction is active")
	case c.attempts > 0:
		return raised(wire.CodeInvalidTermination, "cannot roll back while a subtransaction is active")
	case slices.ContainsFunc(c.Loops().open, func(from *cursor) bool { return from.query.Writes || from.query.Command != "SELECT" }):
		return raised(wire.CodeObjectNotInPrerequisite, "cannot perform transaction commands inside a cursor loop that is not read-only")
	}
	return nil
}

const chainQuery = `SELECT pg_catalog.concat('SET TRANSACTION ISOLATION LEVEL ', pg_catalog.current_setting('transaction_isolation'),
	CASE pg_catalog.current_setting('transaction_read_only') WHEN 'on' THEN ' READ ONLY' ELSE ' READ WRITE' END,
	CASE pg_catalog.current_setting('transaction_deferrable') WHEN 'on' THEN ' DEFERRABLE' END)`

// end runs COMMIT and ROLLBACK.
func (c *call) end(s *script.Stmt) error {
	var modes [][]string
	err := c.checkEnd(s.Verb)
	if err == nil && s.Chain {
		modes, err = c.ask(chainQuery)
	}
	if err == nil {
		err = c.End(s.Verb == script.Commit)
	}
	if err != nil {
		return err
	}
	for _, from := range c.Loops().open {
		from.held = true
	}
	if s.Chain {
		_, err = c.Run(modes[0][0])
	}
	return err
}

// outputsQuery gives the places and names of the OUT parameters of the procedures that a CALL may mean, and the number of these procedures.
const outputsQuery = `SELECT DISTINCT a.place - 1, a.name, pg_catalog.count(*) OVER (PARTITION BY a.place, a.name) = p.procedures
	FROM (SELECT *, pg_catalog.count(*) OVER () AS procedures FROM pg_catalog.pg_proc WHERE prokind = 'p' AND proname = %s AND %s AND proargmodes && '{o,b}') p,
	ROWS FROM (pg_catalog.unnest(p.proargmodes), pg_catalog.unnest(p.proargnames)) WITH ORDINALITY a (mode, name, place) WHERE a.mode IN ('o', 'b') ORDER BY 1`

// takeOutputs sets the variables that a CALL has given for OUT parameters.
func (c *call) takeOutputs(a *answer, in *scope) error {
	call, schema := a.query.Invokes, "pg_catalog.pg_function_is_visible(oid)"
	last := len(call.Name) - 1
	if last > 0 {
		schema = "pronamespace = pg_catalog.to_regnamespace(" + literal(script.Quoted(call.Name[last-1:last])) + ")"
	}
	outputs, err := c.ask(fmt.Sprintf(outputsQuery, literal(call.Name[last]), schema))
	if err != nil {
		return err
	}
	var targets [][]string
	for _, output := range outputs {
		for i, arg := range call.Arguments {
			if arg.Variable == nil || arg.Parameter == "" && fmt.Sprint(i) != output[0] || arg.Parameter != "" && arg.Parameter != output[1] {
				continue
			}
			if v, _ := in.find(arg.Variable); v != nil && !v.constant && output[2] == "t" {
				targets = append(targets, arg.Variable)
			}
		}
	}
	if len(targets) != len(a.columns) {
		return refusal("this CALL with OUT parameters", "Give a variable for each of them, and let the procedure have a name of its own.")
	}
	return c.assignEach(targets, a.first(), in)
}
