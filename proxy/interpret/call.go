package interpret

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"

	"shardproxy/router/script"
	"shardproxy/topology"
	"shardproxy/wire"
)

// Session runs SQL in the transaction of the client's statement. The error of a statement is a *wire.Error, of which the client has not heard.
type Session interface {
	// Run runs a statement as if the client had sent it. typed asks for the types of its columns.
	Run(sql string, typed bool) (*Result, error)
	// Ask has one shard answer a query of its catalog. NULL is "".
	Ask(sql string) ([][]string, error)
	// Parse has one shard parse a statement.
	Parse(sql string) error
	// MayHaveColumn reports whether a relation has a column, or is not known.
	MayHaveColumn(relation topology.TableName, name string) bool
	// End ends the transaction, or fails if the client has begun it.
	End(commit bool) error
}

// Result is the answer to a statement.
type Result struct {
	Columns  []Column // nil if it is no statement with rows
	Rows     [][]string
	Count    int64
	Snapshot bool // it has read tables in a snapshot of its own
}

func (r *Result) first() []string {
	if len(r.Rows) == 0 {
		return nil
	}
	return r.Rows[0]
}

// BytesMax bounds the rows of one statement, and the result of a routine. They are held in memory, and the result becomes a part of a statement's text.
const BytesMax = 16 << 20

// ErrTooLarge returns the error for more than BytesMax.
func ErrTooLarge() error {
	return refusal(fmt.Sprintf("a result of more than %d MB", BytesMax>>20), "Work in batches, or send the query by itself.")
}

// call is one run of a routine.
type call struct {
	Session
	*script.Routine
	title string // the routine in the context of an error

	outputs []*variable
	result  []Column // those of the result, if that is a row
	rows    [][]string
	bytes   int
	value   value // of RETURN

	found    *variable
	count    int64       // ROW_COUNT
	caught   *wire.Error // within a handler
	attempts int         // how many blocks with handlers are open
	turns    int         // of all loops
	snapshot bool        // see noteSnapshot

	types     map[string]typeInfo
	typeNames map[string]string
	columns   map[*script.Query][]int // see columnsIn
	facts     map[string]bool         // see exists
	sources   map[string]bool         // the relations and types from which variables may have their collations
}

// Run runs the routine of a statement. It returns the query that gives the statement's rows, "" if the statement has none.
func Run(s Session, of *script.Call) (string, error) {
	c := &call{Session: s, Routine: of.Routine, title: of.Routine.Name, types: map[string]typeInfo{}, typeNames: map[string]string{}, columns: map[*script.Query][]int{}}
	c.facts, c.sources = map[string]bool{}, map[string]bool{}
	err := c.run(of.Arguments)
	if e := new(wire.Error); errors.As(err, &e) {
		e.Position = 0
	}
	if err != nil {
		return "", err
	}
	return c.answer(of), nil
}

func (c *call) run(arguments string) error {
	settings, err := c.authorize()
	if err != nil {
		return err
	}
	in, null, err := c.bind(arguments)
	if err != nil || null && c.Strict {
		return err
	}
	return c.with(settings, func() error { return c.body(in) })
}

// exists reports whether a query of the catalog has a row.
func (c *call) exists(query string) (bool, error) {
	if _, known := c.facts[query]; !known {
		rows, err := c.Ask(query)
		if err != nil {
			return false, err
		}
		c.facts[query] = len(rows) > 0
	}
	return c.facts[query], nil
}

const rightsQuery = `SELECT p.oid::pg_catalog.regprocedure, pg_catalog.has_function_privilege(p.oid, 'EXECUTE'), NULLIF(pg_catalog.pg_get_userbyid(p.proowner), current_user),
	pg_catalog.pg_has_role(session_user, p.proowner, CASE WHEN pg_catalog.current_setting('server_version_num')::pg_catalog.int4 < 160000 THEN 'MEMBER' ELSE 'SET' END)
	FROM pg_catalog.pg_proc p WHERE p.oid = %s::pg_catalog.regprocedure`

// authorize checks that the role may call the routine, and returns the settings under which the body runs.
func (c *call) authorize() ([]script.Setting, error) {
	if c.Signature == "" { // PostgreSQL checks the privilege for the language, and the syntax
		_, err := c.Ask("DO " + topology.Literal(c.Unreached))
		return nil, err
	}
	rows, err := c.Ask(fmt.Sprintf(rightsQuery, topology.Literal(c.Signature)))
	if err != nil {
		return nil, err
	} else if len(rows) == 0 {
		return nil, wire.Errorf(wire.CodeSerializationFailure, "%s is newer than the snapshot of the transaction", c.Name)
	}
	c.title = rows[0][0]
	switch allowed, owner, member := rows[0][1] == "t", rows[0][2], rows[0][3] == "t"; {
	case !allowed && c.Procedure:
		return nil, wire.Errorf(wire.CodeInsufficientPrivilege, "permission denied for procedure %s", c.Name)
	case !allowed:
		return nil, wire.Errorf(wire.CodeInsufficientPrivilege, "permission denied for function %s", c.Name)
	case !c.Definer || owner == "":
		return c.Settings, nil
	case !member:
		return nil, refusal(`SECURITY DEFINER as role "`+owner+`", which the client cannot take,`,
			"Keep the routine to one shard key. Or let it belong to a role of which the client's user is a member; NOINHERIT is enough.")
	default:
		return append([]script.Setting{{Name: "role", SetLocal: "SET LOCAL ROLE " + topology.Identifier(owner)}}, c.Settings...), nil
	}
}

// with calls run under some settings. After an error the rollback restores them.
func (c *call) with(settings []script.Setting, run func() error) error {
	if len(settings) == 0 {
		return run()
	}
	name := topology.Literal(settings[0].Name)
	before, err := c.Ask("SELECT pg_catalog.current_setting(" + name + ", true)")
	if err == nil {
		_, err = c.Run(settings[0].SetLocal, false)
	}
	if err == nil {
		err = c.with(settings[1:], run)
	}
	if err == nil {
		_, err = c.Run("SELECT pg_catalog.set_config("+name+", "+topology.Literal(before[0][0])+", true)", false)
	}
	return err
}

// bind computes the arguments, and returns the scope of the parameters. null says that an argument is NULL.
func (c *call) bind(arguments string) (in *scope, null bool, err error) {
	var given []string
	if slices.ContainsFunc(c.Params, func(p script.Param) bool { return p.In }) {
		r, err := c.Run(arguments, false)
		if err != nil {
			return nil, false, err
		}
		given, c.snapshot = r.first(), r.Snapshot
	}
	in, null = new(scope).inner(c.Name), slices.Contains(given, Null)
	number := 0
	for _, p := range c.Params {
		v := &variable{script.Variable{Name: p.Name, Type: p.Type}, value{text: Null, of: p.Type}}
		if p.In {
			v.text, given = given[0], given[1:]
		}
		if p.In || !c.InSQL {
			in.variables[p.Name], in.variables[parameter(number)] = v, v
			number++
		}
		if p.Out {
			c.outputs = append(c.outputs, v)
			c.result = append(c.result, Column{cmp.Or(p.Name, "column"+strconv.Itoa(len(c.outputs))), p.Type})
		}
	}
	if c.Returns != script.Record {
		c.result, _, err = c.expand(value{text: Null, of: c.Returns})
	}
	return in, null, err
}

func (c *call) body(in *scope) error {
	if c.InSQL {
		return c.bodyInSQL(in)
	}
	c.found = in.add("found", value{text: "f", of: script.Bool})
	switch err := c.list(c.Body, in); {
	case err != nil && err != errReturn:
		return err
	case c.SetOf:
		return nil
	case c.value.of != "":
		v, err := c.convert(c.value, c.Returns)
		return cmp.Or(err, c.give(v.text))
	case c.Returns == script.Void:
		return c.give("")
	case c.outputs == nil:
		return wire.Errorf("2F005", "control reached end of function without RETURN")
	}
	return c.giveOutputs()
}

// bodyInSQL runs the statements of a routine in SQL. The last one gives the result.
func (c *call) bodyInSQL(in *scope) error {
	for i, s := range c.Body {
		rows := noRows
		if last := i == len(c.Body)-1 && c.Returns != script.Void; last && c.SetOf {
			rows = allRows
		} else if last {
			rows = 1
		}
		r, err := c.query(s.Query, in, rows)
		if err == nil && rows != noRows {
			err = c.giveRows(r)
		}
		if err != nil {
			addContext(err, fmt.Sprintf(`SQL function "%s" statement %d`, c.Name, i+1))
			return err
		}
	}
	return nil
}
