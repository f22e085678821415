package interpret

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"unicode/utf8"

	"shardproxy/router/script"
	"shardproxy/router/sqltext"
	"shardproxy/topology"
	"shardproxy/wire"
)

// WithParameters returns a statement with values in the place of its parameters.
func WithParameters(sql string, types []Column, texts []string) (string, error) {
	q := script.ReadQuery(sql)
	if q == nil {
		return "", errUnread()
	}
	in := new(scope).inner("")
	for i, text := range texts {
		in.add(parameter(i), value{text: text, of: types[i].Type})
	}
	sql, _, err := new(call).fill(q, in, nil)
	return sql, err
}

func errUnread() error {
	return refusal("syntax that the proxy does not know", "Send that statement by itself.")
}

func parameter(i int) string { return "$" + strconv.Itoa(i+1) }

// fill returns the text of q with values in the place of its variables. The Refs with the indexes in kept stay; at has their positions, as an error counts them.
func (c *call) fill(q *script.Query, in *scope, kept []int) (sql string, at []int, err error) {
	var b strings.Builder
	from := 0
	for i, ref := range q.Refs {
		b.WriteString(q.SQL[from:ref.Start])
		from = ref.Start
		if v, rest := in.find(ref.Names); slices.Contains(kept, i) {
			at = append(at, 1+utf8.RuneCountInString(b.String()))
		} else if v != nil {
			text, err := c.expression(ref, v, rest)
			if err != nil {
				return "", nil, err
			}
			b.WriteString(text)
			from = ref.End
		}
	}
	return b.String() + q.SQL[from:], at, nil
}

// expression returns the SQL that replaces a variable.
func (c *call) expression(ref script.Ref, v *variable, rest []string) (string, error) {
	name := ref.Names[len(ref.Names)-1]
	if name == "*" && ref.Expands {
		columns, row, _, err := c.field(v, name)
		for i, column := range columns {
			row[i] = headed(value{text: row[i], of: column.Type}, column.Name, ref.Heading)
		}
		return strings.Join(row, ", "), err
	}
	read, err := c.read(v, rest)
	return headed(read, name, ref.Heading), err
}

func headed(v value, name string, heading script.Heading) string {
	switch heading {
	case script.WholeColumn:
		return " " + v.sql() + " AS " + topology.Identifier(name)
	case script.WithinColumn:
		return "(SELECT " + v.sql() + " AS " + topology.Identifier(name) + ")"
	}
	return "(" + v.sql() + ")"
}

// columnsIn returns the indexes of the Refs that are columns, although a variable has their name. A shard parses the statement until it misses no name.
func (c *call) columnsIn(q *script.Query, in *scope) ([]int, error) {
	kept, known := c.columns[q]
	if known || c.Conflicts == "use_variable" {
		return kept, nil
	}
	for i, ref := range q.Refs {
		name := ref.Names[0]
		has := func(relation topology.TableName) bool { return c.MayHaveColumn(relation, name) }
		if v, _ := in.find(ref.Names); v != nil && name[0] != '$' && (q.MayName(name) || q.Opaque || len(ref.Names) == 1 && slices.ContainsFunc(q.Relations, has)) {
			kept = append(kept, i)
		}
	}
	for len(kept) > 0 {
		sql, at, err := c.fill(q, in, kept)
		if err != nil {
			return nil, err
		}
		missed, err := c.attempt(func() error { return c.Parse(sql) })
		if err != nil {
			return nil, err
		} else if missed == nil {
			break
		}
		i := slices.Index(at, missed.Position)
		if i < 0 || missed.Code != codeUndefinedColumn && missed.Code != codeUndefinedTable {
			return nil, missed
		}
		kept = slices.Delete(kept, i, i+1)
	}
	if len(kept) > 0 && c.Conflicts == "error" {
		e := wire.Errorf("42702", `column reference "%s" is ambiguous`, strings.Join(q.Refs[kept[0]].Names, "."))
		e.Detail = "It could refer to either a PL/pgSQL variable or a table column."
		return nil, e
	}
	if len(q.Refs) > 0 && in.outer != nil { // not of EXECUTE, which is read anew each time
		c.columns[q] = kept
	}
	return kept, nil
}

// The rows that a caller of query wants, if they are not the first few.
const (
	allRows = 0
	noRows  = -1
)

// query runs a statement.
func (c *call) query(q *script.Query, in *scope, rows int) (*Result, error) {
	switch {
	case q.Controls:
		return nil, refusal("COPY or a statement about the transaction", "Send that statement by itself.")
	case c.Definer && (q.Sets == "role" || q.Sets == "session_authorization"):
		return nil, wire.Errorf(wire.CodeInsufficientPrivilege, `cannot set parameter "%s" within security-definer function`, q.Sets)
	case slices.ContainsFunc(c.Settings, func(s script.Setting) bool { return strings.EqualFold(s.Name, q.Sets) }):
		return nil, refusal("SET of a parameter that has a SET clause", "Leave one of them out.")
	case c.ReadOnly && q.Command != "SELECT":
		return nil, wire.Errorf(wire.CodeFeatureNotSupported, "%s is not allowed in a non-volatile function", cmp.Or(q.Command, "this statement"))
	}
	kept, err := c.columnsIn(q, in)
	if err == nil {
		err = c.checkCollations(q, in)
	}
	if err != nil {
		return nil, err
	}
	sql, _, err := c.fill(q, in, kept)
	if err != nil {
		return nil, err
	}
	if rows > 0 && q.Unlimited && (len(q.Relations) > 0 || q.Opaque) {
		sql += "\nLIMIT " + strconv.Itoa(rows)
	}
	r, err := c.Run(sql, rows != noRows)
	if e := new(wire.Error); errors.As(err, &e) && e.Position > 0 && sql == q.SQL {
		e.InternalPosition, e.InternalQuery = e.Position, sql
	} else if err != nil && !c.InSQL {
		addContext(err, `SQL statement "`+q.SQL+`"`)
	}
	if err != nil {
		return nil, err
	}
	if q.Command == "" { // it may have changed the schema, or the search path
		clear(c.types)
		clear(c.facts)
		clear(c.columns)
	}
	for i := range r.Columns {
		r.Columns[i].Type = c.typeName(r.Columns[i].Type)
	}
	return r, c.noteSnapshot(r)
}

const collatedQuery = `SELECT 1 FROM pg_catalog.pg_type r JOIN pg_catalog.pg_attribute a ON a.attrelid = r.typrelid JOIN pg_catalog.pg_type t ON t.oid = a.atttypid
	WHERE a.attcollation <> t.typcollation AND r.oid >= 16384 AND r.oid = pg_catalog.to_regtype(%s)`

// checkCollations refuses a statement that may need the collation which a field or a %TYPE has from its column. A value keeps only its type.
func (c *call) checkCollations(q *script.Query, in *scope) error {
	inherits := func(ref script.Ref) bool {
		v, rest := in.find(ref.Names)
		if v == nil || v.Like == nil && len(rest) == 0 {
			return false
		}
		read, _ := c.read(v, rest) // fill reports the error
		return strings.Contains(read.of, "text") || strings.Contains(read.of, "char")
	}
	if q.Collates && slices.ContainsFunc(q.Refs, inherits) {
		for name := range c.sources {
			if found, err := c.exists(fmt.Sprintf(collatedQuery, topology.Literal(name))); found || err != nil {
				return cmp.Or(err, refusal("the order or case of a text from a table with a COLLATE clause", "Copy it into a variable of type text, and write COLLATE behind that."))
			}
		}
	}
	for _, r := range q.Relations {
		c.sources[strings.TrimPrefix(topology.Identifier(r.Schema)+".", `"".`)+topology.Identifier(r.Name)] = true
	}
	return nil
}

// noteSnapshot refuses the second snapshot of a STABLE function. In PostgreSQL all its queries have the snapshot of the call.
func (c *call) noteSnapshot(r *Result) error {
	if r.Snapshot && c.snapshot && c.ReadOnly {
		return refusal("a second query of a STABLE function in READ COMMITTED", "Call it in REPEATABLE READ, or declare it VOLATILE.")
	}
	c.snapshot = c.snapshot || r.Snapshot
	return nil
}

// rowsOf runs the query of a statement, which may be an EXECUTE.
func (c *call) rowsOf(s *script.Stmt, in *scope, rows int) (*Result, error) {
	if !s.Dynamic {
		return c.query(s.Query, in, rows)
	}
	text, err := c.evaluateAs(script.Text, s.Query, in)
	if err != nil {
		return nil, err
	} else if text == Null {
		return nil, wire.Errorf(codeNullNotAllowed, "query string argument of EXECUTE is null")
	}
	using := &scope{variables: map[string]*variable{}}
	for i, arg := range s.Args {
		v, err := c.evaluate(arg, in)
		if err != nil {
			return nil, err
		}
		using.add(parameter(i), v)
	}
	r := &Result{}
	for _, span := range sqltext.Split(text, true, nil) {
		q := script.ReadQuery(text[span.Start:span.End])
		if q == nil {
			return nil, cmp.Or(c.Parse(text[span.Start:span.End]), errUnread())
		}
		if r, err = c.query(q, using, min(rows, allRows)); err != nil {
			return nil, err
		}
	}
	return r, nil
}

// evaluate computes an expression.
func (c *call) evaluate(q *script.Query, in *scope) (value, error) {
	if q.Bare {
		if v, rest := in.find(q.Refs[0].Names); v != nil {
			return c.read(v, rest)
		}
	}
	r, err := c.query(q, in, allRows)
	switch {
	case err != nil:
		return value{}, err
	case len(r.Columns) != 1:
		return value{}, wire.Errorf(wire.CodeSyntaxError, "query returned %d columns", len(r.Columns))
	case len(r.Rows) > 1:
		return value{}, wire.Errorf("21000", "query returned more than one row")
	}
	return value{text: padded(r.first(), 1)[0], of: r.Columns[0].Type}, nil
}

func (c *call) evaluateAs(of string, q *script.Query, in *scope) (string, error) {
	v, err := c.evaluate(q, in)
	if err == nil {
		v, err = c.convert(v, of)
	}
	return v.text, err
}

// holds computes a condition. A missing one is true.
func (c *call) holds(q *script.Query, in *scope) (bool, error) {
	if q == nil {
		return true, nil
	}
	text, err := c.evaluateAs(script.Bool, q, in)
	return err == nil && text == "t", err
}
