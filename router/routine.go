package router

import (
	"cmp"
	"slices"
	"strings"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/script"
	"shardproxy/router/sqltext"
	"shardproxy/router/sqltree"
)

// routine is a function or procedure of users, or a DO block, as far as its text tells what it does.
type routine struct {
	text      string // the definition
	schema    string
	name      string // as messages call it
	params    []*pg.FunctionParameter
	returns   *pg.TypeName
	immutable bool
	stable    bool
	definer   bool           // SECURITY DEFINER
	sets      bool           // it has a SET for another setting than the search path
	trigger   bool           // it is the function of triggers
	event     string         // see readTrigger
	variables map[string]int // how many variables and aliases have each name
	path      []string       // its own search path
	paths     bool           // the routine sets search_path
	values    []step         // set variables where they are declared
	steps     []step
	unseen    string // why the body cannot be analysed; "" if it can

	procedure    bool // also true for DO
	body         string
	tree         *script.Stmt // of a body in PL/pgSQL that can be parsed
	conflicts    string       // as script.Routine.Conflicts, also from a SET clause
	numbers      []int        // of each of params: the n of its name $n
	declared     map[string]declaration
	declaresLate bool // a declaration may be computed after a step: that of a cursor, or in an inner block
}

// step is a part of a body: first its queries run, and then perhaps some of the lists of further steps, perhaps several times.
type step struct {
	queries []*pg.Node
	into    []string // the variables that take the columns of the last query, or the one that takes its row
	sets    []string // the variables that the step may change; findChanges adds those of its lists
	lists   [][]step
	ends    bool    // COMMIT or ROLLBACK
	ordered bool    // the order of its queries' rows matters
	repeats bool    // a loop
	hidden  bool    // its query is a text that EXECUTE runs: it does not see the variables
	built   bool    // it runs SQL that is put together at run time
	catches catches // the errors that the handlers of a block catch

	deferrable *script.Stmt // its statement, if that gives no value to the rest of the body: then the proxy may run it for a trigger
}

// each calls visit for all queries in steps.
func each(steps []step, visit func(*pg.Node)) {
	for i := range steps {
		for _, n := range steps[i].queries {
			visit(n)
		}
		for _, list := range steps[i].lists {
			each(list, visit)
		}
	}
}

// readRoutine reads a CREATE FUNCTION or CREATE PROCEDURE as PostgreSQL writes it.
func readRoutine(definition string) *routine { return readTrigger(definition, "") }

// readTrigger is readRoutine for a function that replaces the write of a view. event is the value of TG_OP.
func readTrigger(definition, event string) *routine {
	s := sqltree.One(definition).GetCreateFunctionStmt()
	if s == nil {
		return &routine{unseen: "its definition cannot be read"}
	}
	r := &routine{
		text: definition, name: "function " + quoteName(sqltree.Last(sqltree.Names(s.Funcname))),
		trigger: sqltree.Last(sqltree.Names(s.ReturnType.GetNames())) == "trigger",
	}
	r.event, r.returns = event, s.ReturnType
	if name := sqltree.Names(s.Funcname); len(name) > 1 {
		r.schema = name[0]
	}
	if r.procedure = s.IsProcedure; r.procedure {
		r.name = "procedure " + quoteName(sqltree.Last(sqltree.Names(s.Funcname)))
	}
	language, body := "sql", ""
	for _, n := range s.Options {
		switch d := n.GetDefElem(); d.Defname {
		case "language":
			language = strings.ToLower(d.Arg.GetString_().GetSval())
		case "as":
			body = sqltree.Names(d.Arg.GetList().GetItems())[0]
		case "volatility":
			r.immutable = d.Arg.GetString_().GetSval() == "immutable"
			r.stable = d.Arg.GetString_().GetSval() == "stable"
		case "security":
			r.definer = d.Arg.GetBoolean().GetBoolval()
		case "set":
			switch set := d.Arg.GetVariableSetStmt(); settingName(set.GetName()) {
			case "search_path":
				r.path, r.paths = settingValues(set.Args), true
			case "plpgsql.variable_conflict":
				r.sets, r.conflicts = true, strings.ToLower(sqltree.Last(settingValues(set.Args)))
			default:
				r.sets = true
			}
		}
	}
	r.body = body
	r.readParameters(s, language)
	switch {
	case slices.Contains(r.path, "$user"):
		r.unseen = `its search_path has "$user"`
	case language == "sql" && s.SqlBody != nil:
		r.path, r.paths = nil, true // all names in it have their schema
		for _, n := range script.Atomic(s.SqlBody) {
			r.steps = append(r.steps, step{queries: []*pg.Node{n}})
		}
	case language == "sql":
		r.sql(body)
	case language == "plpgsql":
		r.plpgsql(s)
	default:
		r.unseen = "it is written in " + language
	}
	return r
}

// readParameters reads the parameters. SQL numbers only those that take a value, and PL/pgSQL numbers all.
func (r *routine) readParameters(s *pg.CreateFunctionStmt, language string) {
	count := 0
	for _, n := range s.Parameters {
		p, number := n.GetFunctionParameter(), 0
		out := p.Mode == pg.FunctionParameterMode_FUNC_PARAM_OUT || p.Mode == pg.FunctionParameterMode_FUNC_PARAM_TABLE
		if !out || language != "sql" {
			count++
			number = count
			r.declare(cmp.Or(p.Name, parameterName(number)), declaration{of: p.ArgType})
		}
		if !out || r.procedure { // CALL gives it a place
			r.params, r.numbers = append(r.params, p), append(r.numbers, number)
		}
	}
}

// sql reads a body in SQL.
func (r *routine) sql(body string) {
	if sqltext.Guard(body, true, sqltext.MaxTokensCeiling) != nil {
		r.unseen = script.ErrTooComplex.Error()
		return
	}
	tree, err := pg.Parse(body)
	if err != nil {
		r.unseen = "its body cannot be read"
		return
	}
	for _, s := range tree.Stmts {
		r.steps = append(r.steps, step{queries: []*pg.Node{s.Stmt}, ordered: len(tree.Stmts) == 1 && !r.returns.GetSetof()})
	}
}

// bind gives the argument of each parameter, nil for its default. ok is false where a call with these arguments is not one of the routine.
func (r *routine) bind(args []*pg.Node) (bound []*pg.Node, ok bool) {
	bound = make([]*pg.Node, len(r.params))
	for i, arg := range args {
		named := arg.GetNamedArgExpr()
		at := i
		if named != nil {
			at = slices.IndexFunc(r.params, func(p *pg.FunctionParameter) bool { return p.Name == named.Name })
			arg = named.Arg
		}
		variadic := len(r.params) > 0 && r.params[len(r.params)-1].Mode == pg.FunctionParameterMode_FUNC_PARAM_VARIADIC
		switch {
		case variadic && at >= len(r.params)-1:
		case at < 0 || at >= len(r.params) || bound[at] != nil:
			return nil, false
		default:
			bound[at] = arg
		}
	}
	for i, p := range r.params {
		if bound[i] == nil && p.Defexpr == nil && p.Mode != pg.FunctionParameterMode_FUNC_PARAM_VARIADIC {
			return nil, false
		}
	}
	return bound, true
}
