package interpret

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"

	"shardproxy/router/script"
	"shardproxy/wire"
)

// pauseEvery is the number of turns after which a loop asks a shard, though its body may not.
// Only then the session notices a cancel, and others get the processor.
const pauseEvery = 64

// repeat runs the body of a loop while next, which prepares a turn, says that there is one.
func (c *call) repeat(s *script.Stmt, in *scope, next func(turn int) (bool, error)) error {
	for turn := 0; ; turn++ {
		more, err := next(turn)
		if c.turns++; err == nil && c.turns%pauseEvery == 0 {
			_, err = c.ask("SELECT")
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
		bound, err := c.evaluateAs(intType, s.Args[i], in)
		if err != nil {
			return err
		}
		if bounds[i], err = strconv.Atoi(bound.text); err != nil {
			return raised(codeNullNotAllowed, "%s of FOR loop cannot be null", what)
		}
	}
	from, to, by := bounds[0], bounds[1], bounds[2]
	if by < 1 {
		return raised(wire.CodeInvalidParameterValue, "BY value of FOR loop must be greater than zero")
	} else if s.Reverse {
		by = -by
	}
	in = in.inner(s.Label)
	return c.repeat(s, in, func(turn int) (bool, error) {
		at := from + turn*by
		in.add(s.Into[0][0], value{text: strconv.Itoa(at), of: intType})
		return at == to || at > to == s.Reverse, nil
	})
}

func (c *call) forEach(s *script.Stmt, in *scope) error {
	array, err := c.evaluate(s.Query, in, false)
	if err == nil {
		array, err = c.readable(array)
	}
	switch target, rest := in.find(s.Into[0]); {
	case err != nil:
		return err
	case array.text == Null:
		return raised(codeNullNotAllowed, "FOREACH expression must not be null")
	case array.of.kind != arrayKind || target != nil && len(rest) == 0 && target.of.kind == arrayKind:
		return refusal("FOREACH over a value that is no array, or into an array,", "Cast the value to an array, and declare a variable for its elements.")
	}
	r, err := c.Run("SELECT pg_catalog.unnest(" + array.sql() + ")")
	if err != nil {
		return c.own(err)
	}
	rows, err := c.valuesOf([]column{{of: array.of.inner}}, r.Rows)
	if err != nil {
		return err
	}
	return c.repeat(s, in, func(turn int) (bool, error) {
		if turn == len(rows) {
			return false, nil
		}
		return true, c.assign(s.Into[0], rows[turn][0], in)
	})
}

// Loops has the loops over rows that are open in a routine and in its callers.
type Loops struct{ open []*cursor }

// cursor is the query of a FOR, with the scope of its variables.
type cursor struct {
	query *script.Query
	in    *scope
	held  bool // the transaction that has opened it has ended

	rereads []string // Result.Rereads, while PL/pgSQL would still compute rows
}

// newCursor returns the cursor of a declaration, which sees no later variable.
func newCursor(q *script.Query, in *scope) *cursor {
	return &cursor{query: q, in: &scope{in.label, maps.Clone(in.variables), in.outer}}
}

func (c *call) open(s *script.Stmt, in *scope) (*cursor, error) {
	if s.Cursor != "" {
		v, _ := in.find([]string{s.Cursor})
		if v == nil || v.cursor == nil || slices.Contains(c.Loops().open, v.cursor) {
			return nil, refusal("this use of a cursor", "Write its query in the FOR.")
		}
		v.cursor.held = false
		return v.cursor, nil
	}
	list, in, err := c.queriesOf(s, in)
	if err != nil {
		return nil, err
	} else if len(list) != 1 {
		return nil, raised(codeInvalidCursor, "cannot open multi-query plan as cursor")
	}
	return &cursor{query: list[0], in: in}, nil
}

func (c *call) forRows(s *script.Stmt, in *scope) error {
	from, err := c.open(s, in)
	if err != nil {
		return err
	}
	if s.Cursor != "" {
		in = in.inner(s.Label)
		in.add(s.Into[0][0], null(anyRecord))
	}
	c.Loops().open = append(c.Loops().open, from)
	defer func() { c.Loops().open = c.Loops().open[:len(c.Loops().open)-1] }()
	if q := from.query; !c.Procedure && s.Cursor == "" && q.Command == "SELECT" && len(q.Relations) == 0 && c.IsLocal(q.SQL) {
		return c.forFetched(s, from, in)
	}
	return c.forCollected(s, from, in)
}

// Within a transaction that it cannot end, PL/pgSQL fetches so many rows of a FOR at first, and then each time.
const fetchFirst, fetchNext = 10, 50

// forFetched runs a loop over a cursor of one shard, which computes no row sooner than PL/pgSQL would.
func (c *call) forFetched(s *script.Stmt, from *cursor, in *scope) error {
	f, err := c.prepare(from.query, from.in)
	if err != nil {
		return err
	}
	columns, err := c.columnsFor(from.query, from.in, f, needsExact(s.Into, in))
	if err != nil {
		return err
	}
	name := fmt.Sprintf("shardproxy_loop_%p", from) // a routine that this one calls needs another name
	if _, err := c.Run("DECLARE " + name + " NO SCROLL CURSOR FOR " + f.sql); err != nil {
		return err
	}
	var rows [][]value
	count := fetchFirst
	err = c.repeat(s, in, func(turn int) (bool, error) {
		if len(rows) == 0 {
			r, err := c.Run(fmt.Sprintf("FETCH %d FROM %s", count, name))
			if count = fetchNext; err == nil {
				rows, err = c.valuesOf(columns, r.Rows)
			}
			if err != nil {
				return false, err
			}
		}
		return c.nextRow(s, turn, columns, &rows, in)
	})
	if isFailure(err) { // the rollback closes it
		return err
	}
	_, failed := c.Run("CLOSE " + name)
	return cmp.Or(c.own(failed), err)
}

// forCollected runs a loop over a query that has run to its end. It refuses what would show that PL/pgSQL computes the rows while the loop runs.
func (c *call) forCollected(s *script.Stmt, from *cursor, in *scope) error {
	const hint = "Give the query a LIMIT or a condition, or compute that value in the loop."
	lazy := from.query.Command == "SELECT" && !from.query.Writes
	a, err := c.query(from.query, from.in, wanted{values: true, exact: needsExact(s.Into, in)})
	if e, ok := errors.AsType[*wire.Error](err); ok && lazy && e.Position == 0 && slices.Contains([]string{"21", "22", "23", "P0"}, e.Code[:2]) &&
		(c.attempts > 0 || mayLeave(s.Body)) {
		return refusal("an error in a row that the loop may not have reached", hint).WithDetail("%s: %s", e.Code, e.Message)
	} else if err != nil {
		return err
	} else if a.Fields == nil {
		return raised(codeInvalidCursor, "cannot open %s query as cursor", cmp.Or(from.query.Command, "this"))
	}
	rows := a.values
	fetched := func() bool {
		return !lazy || len(rows) == 0 || !c.Procedure && s.Cursor == "" && len(a.values) <= fetchFirst
	}
	err = c.repeat(s, in, func(turn int) (bool, error) {
		more, err := c.nextRow(s, turn, a.columns, &rows, in)
		if from.rereads = nil; !fetched() && from.query.CallsByRow {
			from.rereads = a.Rereads
		}
		return more, err
	})
	if !isFailure(err) && a.Acts && !fetched() && !from.held {
		return refusal("leaving a loop whose query has an effect for each row", hint)
	}
	return err
}

// checkRereads refuses a write that a function in the query of an open loop would see in PostgreSQL.
func (c *call) checkRereads(written []string) error {
	for _, from := range c.Loops().open {
		if !from.held && slices.ContainsFunc(written, func(table string) bool { return slices.Contains(from.rereads, table) }) {
			return refusal("a loop that writes a table which a volatile function in its query reads", "Declare that function STABLE, or call it in the loop.")
		}
	}
	return nil
}

// nextRow takes the first of some rows for a turn of a FOR.
func (c *call) nextRow(s *script.Stmt, turn int, columns []column, rows *[][]value, in *scope) (bool, error) {
	if len(*rows) > 0 {
		row := append([]value{}, (*rows)[0]...)
		*rows = (*rows)[1:]
		return true, c.assignRow(s.Into, columns, row, in)
	} else if turn == 0 {
		return false, c.assignRow(s.Into, columns, nil, in)
	}
	return false, nil
}

// mayLeave reports whether the body of a loop may end the loop without an error.
func mayLeave(body []*script.Stmt) bool {
	return slices.ContainsFunc(body, func(s *script.Stmt) bool {
		return s.Verb == script.Exit || s.Verb == script.Return || s.Verb == script.Continue && s.Label != "" || mayLeave(s.Body) ||
			slices.ContainsFunc(s.Branches, func(b script.Branch) bool { return mayLeave(b.Body) })
	})
}

// checkUnused returns PostgreSQL's error if a statement alters a table that a loop is reading.
func (c *call) checkUnused(a script.Alteration) error {
	if a.Tables == nil {
		return nil
	}
	var read, altered []string
	for _, from := range c.Loops().open {
		for _, r := range from.query.Relations {
			if !from.held && !from.query.Writes && from.query.Command == "SELECT" {
				read = append(read, "pg_catalog.to_regclass("+literal(script.RelationName(r.Schema, r.Name))+")")
			}
		}
	}
	if read == nil {
		return nil
	}
	for _, name := range a.Tables {
		altered = append(altered, "pg_catalog.to_regclass("+literal(name)+")")
	}
	rows, err := c.ask("SELECT relname FROM pg_catalog.pg_class WHERE oid IN (" + strings.Join(read, ", ") +
		") AND oid IN (" + strings.Join(altered, ", ") + ")")
	if len(rows) > 0 {
		return raised(wire.CodeObjectInUse, `cannot %s "%s" because it is being used by active queries in this session`, a.Command, rows[0][0])
	}
	return err
}
