package script

import (
	"errors"
	"fmt"
	"strings"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/sqltext"
	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// Routine is a function, a procedure or a DO block.
type Routine struct {
	Name      string
	Signature string // as regprocedure reads it; "" for DO
	Params    []Param
	Returns   string // a type; Record if the OUT parameters are the result
	SetOf     bool
	Procedure bool // also true for DO
	Strict    bool
	ReadOnly  bool // STABLE or IMMUTABLE
	Definer   bool
	Settings  []Setting

	InSQL     bool
	Collates  bool   // as Query.Collates, for any of its queries
	Conflicts string // what a name of both a column and a variable means: "error", "use_column" or "use_variable"; "": as the session says
	Source    string // the text of Body
	Body      []*Stmt
	Unreached string // PL/pgSQL: a body that has this one behind a RETURN, so that a shard only compiles it
}

// Param is a parameter of a Routine.
type Param struct {
	Name, Type string
	In, Out    bool
}

// Setting is a SET clause of a Routine.
type Setting struct{ Name, SetLocal string }

// Names of types, as TypeName gives them.
const (
	Record = "pg_catalog.record"
	Void   = "pg_catalog.void"
	Text   = "pg_catalog.text"
	Bool   = "pg_catalog.bool"
	Int4   = "pg_catalog.int4"
	Int8   = "pg_catalog.int8"
)

// Read reads a CREATE FUNCTION, CREATE PROCEDURE or DO. The error says why the proxy cannot run it.
func Read(n *pg.Node) (*Routine, error) {
	r := &Routine{Name: "inline_code_block", Returns: Void, Procedure: true}
	options, s := n.GetDoStmt().GetArgs(), n.GetCreateFunctionStmt()
	if s != nil {
		if err := r.readHead(s); err != nil {
			return nil, err
		}
		options = s.Options
	}
	language, body := "plpgsql", ""
	for _, n := range options {
		switch d := n.GetDefElem(); d.Defname {
		case "language":
			language = strings.ToLower(d.Arg.GetString_().GetSval())
		case "as":
			body = d.Arg.GetString_().GetSval() + sqltree.Last(sqltree.Names(d.Arg.GetList().GetItems()))
		case "volatility":
			r.ReadOnly = d.Arg.GetString_().GetSval() != "volatile"
		case "strict":
			r.Strict = d.Arg.GetBoolean().GetBoolval()
		case "security":
			r.Definer = d.Arg.GetBoolean().GetBoolval()
		case "set":
			d.Arg.GetVariableSetStmt().IsLocal = true
			sql, ok := sqltree.Deparse(d.Arg)
			if !ok {
				return nil, errors.New("its SET clause cannot be read")
			}
			r.Settings = append(r.Settings, Setting{d.Arg.GetVariableSetStmt().Name, sql})
		}
	}
	r.Source = body
	p := &parser{routine: r, text: body}
	switch language {
	case "plpgsql":
		r.Body = []*Stmt{p.body()}
	case "sql":
		r.InSQL, r.Conflicts = true, "use_column"
		for _, n := range Atomic(s.GetSqlBody()) {
			sql, ok := sqltree.Deparse(n)
			if !ok {
				p.refuse(unreadable)
			}
			r.Body = append(r.Body, &Stmt{Verb: SQL, Query: p.query(sql)})
		}
		for _, span := range sqltext.Split(body, true, nil) {
			r.Body = append(r.Body, &Stmt{Verb: SQL, Query: p.query(body[span.Start:span.End])})
		}
	default:
		p.refuse("it is written in " + language)
	}
	if p.refusal != nil {
		return r, p.refusal
	}
	for _, q := range p.queries {
		q.describe()
		r.Collates = r.Collates || q.Collates
	}
	return r, nil
}

func (r *Routine) readHead(s *pg.CreateFunctionStmt) error {
	name := sqltree.Names(s.Funcname)
	r.Name, r.Procedure = sqltree.Last(name), s.IsProcedure
	if !r.Procedure {
		r.Returns, r.SetOf = typeOf(s.ReturnType), s.ReturnType.Setof
	}
	var inputs []string
	outputs := false
	for _, n := range s.Parameters {
		from := n.GetFunctionParameter()
		p := Param{Name: from.Name, Type: typeOf(from.ArgType)}
		p.In = from.Mode != pg.FunctionParameterMode_FUNC_PARAM_OUT && from.Mode != pg.FunctionParameterMode_FUNC_PARAM_TABLE
		p.Out = !p.In || from.Mode == pg.FunctionParameterMode_FUNC_PARAM_INOUT
		if from.Mode == pg.FunctionParameterMode_FUNC_PARAM_VARIADIC || len(from.ArgType.Names) == 1 && strings.HasPrefix(p.Type, `"any`) || p.Type == Record {
			return errors.New("it has a variadic or polymorphic parameter")
		}
		if r.Params, outputs = append(r.Params, p), outputs || p.Out; p.In {
			inputs = append(inputs, p.Type)
		}
	}
	if r.Returns == Record && !outputs {
		return errors.New("it returns a record without OUT parameters")
	}
	if r.Procedure && outputs {
		r.Returns = Record
	}
	r.Signature = fmt.Sprintf("%s(%s)", Quoted(name), strings.Join(inputs, ", "))
	return nil
}

// Atomic returns the statements of a body in SQL that is BEGIN ATOMIC … END, or RETURN.
func Atomic(n *pg.Node) (list []*pg.Node) {
	if s := n.GetReturnStmt(); s != nil {
		return []*pg.Node{sqltree.Selecting(s.Returnval)}
	} else if n.GetNode() != nil && n.GetList() == nil {
		return []*pg.Node{n}
	}
	for _, item := range n.GetList().GetItems() {
		list = append(list, Atomic(item)...)
	}
	return list
}

// TypeName gives each of PostgreSQL's types without a modifier one name. It returns "" for a text that names no type.
func TypeName(sql string) string {
	targets := sqltree.One("SELECT CAST(NULL AS " + sql + ")").GetSelectStmt().GetTargetList()
	if len(targets) != 1 {
		return ""
	}
	if t := targets[0].GetResTarget().GetVal().GetTypeCast().GetTypeName(); t != nil && len(t.Typmods) == 0 {
		return typeOf(t)
	}
	return sql
}

// typeOf writes a type without its modifier.
func typeOf(t *pg.TypeName) string {
	names, array := sqltree.Names(t.Names), strings.Repeat("[]", min(len(t.ArrayBounds), 1))
	last := sqltree.Last(names)
	if names[0] == "pg_catalog" || len(names) == 1 && (topology.BuiltinType(last) != 0 || last == "void" || last == "record") {
		if element, ok := strings.CutPrefix(last, "_"); ok {
			last, array = element, "[]"
		}
		return "pg_catalog." + last + array
	}
	return Quoted(names) + array
}

// Quoted writes a name with its qualifiers.
func Quoted(names []string) string {
	parts := make([]string, len(names))
	for i, name := range names {
		parts[i] = topology.Identifier(name)
	}
	return strings.Join(parts, ".")
}

// Call is a statement whose only use of tables is one call of a Routine.
type Call struct {
	Routine   *Routine
	Arguments []string // the expressions for the IN parameters

	// The call of a function stands between Before and After.
	Before, After string
	InFrom        bool
	Alias         string // of its item of FROM, or of its column
}
