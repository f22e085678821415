package interpret

import (
	"cmp"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"shardproxy/router/script"
	"shardproxy/topology"
	"shardproxy/wire"
)

// call is one run of a routine.
type call struct {
	Session
	*script.Routine
	title     string    // the routine in the context of an error
	conflicts string    // Routine.Conflicts, or the session's setting
	collation collation // the collation of the arguments; PostgreSQL gives it to all variables
	types     map[*script.Variable]*dataType

	returns *dataType
	outputs []*variable
	rows    []value
	bytes   int
	value   value // of RETURN

	line     int // of the current statement
	found    *variable
	count    int64       // ROW_COUNT
	caught   *wire.Error // within a handler
	attempts int         // how many blocks with handlers are open
	turns    int         // the iterations of all loops so far
	snapshot bool        // see noteSnapshot

	cache *cache // see known
}

// cache keeps results that are valid until the schema or a setting changes.
type cache struct {
	changes  int // Session.Changes when it was made
	spelling *spelling
	types    map[string]*dataType
	local    map[*script.Query]bool  // see isLocal
	columns  map[*script.Query][]int // see columnsIn
	fields   map[*script.Ref]string  // see checkFields
	results  map[typedQuery][]column // see columnsFor
}

// typedQuery is a query with the types of its variables.
type typedQuery struct {
	query *script.Query
	types string
}

// known returns the cache, which is empty after a change.
func (c *call) known() *cache {
	if c.cache == nil || c.cache.changes != c.Changes() {
		c.cache = &cache{
			changes: c.Changes(), types: map[string]*dataType{}, local: map[*script.Query]bool{},
			columns: map[*script.Query][]int{}, fields: map[*script.Ref]string{}, results: map[typedQuery][]column{},
		}
	}
	return c.cache
}

// Run runs the routine of a statement. It returns the query that gives the statement's rows, "" if the statement has none.
func Run(s Session, of *script.Call) (string, error) {
	c := &call{Session: s, Routine: of.Routine, title: of.Routine.Name, types: map[*script.Variable]*dataType{}}
	c.conflicts = cmp.Or(c.Conflicts, "error")
	err := c.run(of.Arguments)
	if e := new(wire.Error); errors.As(err, &e) {
		e.Position = 0
	}
	if err != nil {
		return "", err
	}
	return c.withResult(of)
}

func (c *call) run(arguments []string) error {
	owner, caller, err := c.authorize()
	if err != nil {
		return err
	}
	given, err := c.arguments(arguments)
	if err != nil {
		return err
	}
	in, err := c.bind(given)
	if err != nil || c.Strict && slices.ContainsFunc(given, func(v value) bool { return v.text == Null }) {
		return err
	}
	body := func() error { return c.with(c.Settings, func() error { return c.body(in) }) }
	if !c.Definer {
		return body()
	}
	return c.AsDefiner(owner, caller, body)
}

const rightsQuery = `SELECT p.oid::pg_catalog.regprocedure, pg_catalog.has_function_privilege(p.oid, 'EXECUTE'),
	NULLIF(pg_catalog.pg_get_userbyid(p.proowner), current_user),
	pg_catalog.pg_has_role(session_user, p.proowner,
		CASE WHEN pg_catalog.current_setting('server_version_num')::pg_catalog.int4 < 160000 THEN 'MEMBER' ELSE 'SET' END),
	pg_catalog.current_setting('role') FROM pg_catalog.pg_proc p WHERE p.oid = %s::pg_catalog.regprocedure`

// authorize checks that the role may call the routine. It returns the arguments for Session.AsDefiner.
func (c *call) authorize() (owner, caller string, err error) {
	if c.Signature == "" { // PostgreSQL checks the privilege for the language, and the syntax
		_, err := c.Ask(c.AnyShard(), "DO "+topology.Literal(c.Unreached))
		return "", "", err
	}
	rows, err := c.ask(fmt.Sprintf(rightsQuery, topology.Literal(c.Signature)))
	if err != nil {
		return "", "", err
	} else if len(rows) == 0 {
		return "", "", errNewer(c.Name)
	}
	c.title, owner, caller = rows[0][0], rows[0][2], rows[0][4]
	switch allowed, member := rows[0][1] == "t", rows[0][3] == "t"; {
	case !allowed && c.Procedure:
		err = raised(wire.CodeInsufficientPrivilege, "permission denied for procedure %s", c.Name)
	case !allowed:
		err = raised(wire.CodeInsufficientPrivilege, "permission denied for function %s", c.Name)
	case c.Definer && owner != "" && !member:
		err = refusal(`SECURITY DEFINER as role "`+owner+`", which the client cannot take,`,
			"Keep the routine to one shard key. Or let it belong to a role of which the client's user is a member; NOINHERIT is enough.")
	}
	return owner, caller, err
}

// with calls run under some settings. After an error the rollback restores them.
func (c *call) with(settings []script.Setting, run func() error) error {
	if len(settings) == 0 {
		return run()
	}
	name := topology.Literal(settings[0].Name)
	before, err := c.ask("SELECT pg_catalog.current_setting(" + name + ", true)")
	if err == nil {
		_, err = c.Run(settings[0].SetLocal)
	}
	if err == nil {
		err = c.with(settings[1:], run)
	}
	if err == nil {
		_, err = c.Run("SELECT pg_catalog.set_config(" + name + ", " + topology.Literal(before[0][0]) + ", true)")
	}
	return err
}

// arguments computes the values of the IN parameters.
func (c *call) arguments(list []string) ([]value, error) {
	if len(list) == 0 {
		return nil, nil
	}
	var params []column
	want := wanted{values: true, simple: true}
	list = slices.Clone(list)
	for i, p := range slices.DeleteFunc(slices.Clone(c.Params), func(p script.Param) bool { return !p.In }) {
		t, err := c.typeNamed(p.Type)
		if err != nil {
			return nil, c.own(err)
		}
		if t.needs&needsShape == 0 { // else a cast may cut a text that is too long for a domain or a field
			list[i] = cast(list[i], t.name)
		}
		params, want.exact = append(params, column{of: t}), want.exact || t.isText() && c.Collates
	}
	a, err := c.query(&script.Query{SQL: "SELECT " + strings.Join(list, ", "), Command: "SELECT"}, numbered(nil), want)
	if err != nil {
		return nil, err
	}
	for _, given := range a.columns {
		if c.collation = cmp.Or(c.collation, given.of.collation); given.of.name == "pg_catalog.name" {
			c.collation = cmp.Or(c.collation, collation{name: `pg_catalog."C"`})
		}
	}
	return a.values[0], c.convertRows(a.values, params)
}

// withInputCollation returns the type of a parameter or variable that is declared as t.
func (c *call) withInputCollation(t *dataType) *dataType {
	if c.collation.name == "" || !t.isText() {
		return t
	}
	return t.with(t.declared, c.collation)
}

// bind returns the scope of the parameters, and finds the type of the result.
func (c *call) bind(given []value) (in *scope, err error) {
	var outputs []column
	in, number := new(scope).inner(c.Name), 0
	for _, p := range c.Params {
		t, err := c.typeNamed(p.Type)
		if err != nil {
			return nil, c.own(err)
		}
		v := &variable{value: null(t), name: cmp.Or(p.Name, parameter(number))}
		if p.In {
			v.value, given = given[0], given[1:]
		}
		if v.of = c.withInputCollation(t); p.In || !c.InSQL {
			in.variables[v.name], in.variables[parameter(number)] = v, v
			number++
		}
		if p.Out {
			c.outputs = append(c.outputs, v)
			outputs = append(outputs, column{cmp.Or(p.Name, "column"+strconv.Itoa(len(c.outputs))), t})
		}
	}
	if c.returns, err = c.typeNamed(c.Returns); c.Returns == script.Record {
		c.returns = recordOf(outputs)
	}
	return in, c.own(err)
}

func (c *call) body(in *scope) error {
	if err := c.checkStrings(c.Source); err != nil {
		return err
	} else if c.InSQL {
		return c.bodyInSQL(in)
	}
	conflicts, err := c.setting("plpgsql.variable_conflict")
	if err != nil {
		return err
	}
	if c.Conflicts == "" && (conflicts == "use_column" || conflicts == "use_variable") {
		c.conflicts = conflicts
	}
	c.found = in.add("found", value{text: "f", of: boolType})
	if err := c.resolve(c.Body, in); err != nil {
		return err
	}
	switch err := c.list(c.Body, in); {
	case isFailure(err):
		return err
	case c.SetOf:
		return nil
	case c.value.of != nil:
		return c.giveValue(c.value, recordMismatch)
	case c.Returns == script.Void:
		return c.give(value{of: voidType})
	case c.outputs == nil:
		e := raised("2F005", "control reached end of function without RETURN")
		e.Where = "PL/pgSQL function " + c.title
		return e
	}
	return c.giveOutputs()
}

// bodyInSQL runs the statements of a routine in SQL. The last one gives the result.
func (c *call) bodyInSQL(in *scope) error {
	for i, s := range c.Body {
		want := wanted{values: i == len(c.Body)-1 && c.Returns != script.Void}
		want.exact = c.returns.needs&needsShape != 0 // so that rows of that type need no conversion
		if want.values && !c.SetOf {
			want.first = 1
		}
		a, err := c.query(s.Query, in, want)
		if err == nil && want.values {
			err = c.giveRows(a, queryMismatch)
		}
		if err != nil {
			addContext(err, fmt.Sprintf(`SQL function "%s" statement %d`, c.Name, i+1))
			return err
		}
	}
	return nil
}
