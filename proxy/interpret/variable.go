package interpret

import (
	"fmt"
	"slices"
	"strings"

	"shardproxy/router/script"
	"shardproxy/topology"
	"shardproxy/wire"
)

// variable is a variable or a parameter.
type variable struct {
	value
	name              string
	record            bool // it takes the type of any row
	notNull, constant bool
	cursor            *cursor
}

// declaration returns the variable as DECLARE has it, without its value.
func (v *variable) declaration() string {
	of := v.of.declaration()
	if v.record {
		of = script.Record
	}
	if v.notNull {
		of += " NOT NULL"
	}
	return topology.Identifier(v.name) + " " + of
}

// scope has the variables of a routine, block or loop.
type scope struct {
	label     string
	variables map[string]*variable
	outer     *scope
}

func (s *scope) inner(label string) *scope { return &scope{label, map[string]*variable{}, s} }

func (s *scope) add(name string, v value) *variable {
	s.variables[name] = &variable{value: v, name: name, record: v.of.isRecord()}
	return s.variables[name]
}

// find returns the variable with which some names begin, or nil, and the names behind it.
func (s *scope) find(names []string) (*variable, []string) {
	for ; s != nil; s = s.outer {
		if v := s.variables[names[0]]; v != nil && (len(names) == 1 || v.of.isRow()) {
			return v, names[1:]
		}
		if len(names) > 1 && names[0] == s.label && s.variables[names[1]] != nil {
			return s.variables[names[1]], names[2:]
		}
	}
	return nil, nil
}

// resolve finds the types of all declarations. PL/pgSQL does so before the first statement runs.
func (c *call) resolve(list []*script.Stmt, outer *scope) (err error) {
	for _, s := range list {
		in := outer.inner(s.Label)
		if s.Verb == script.ForInteger {
			in.add(s.Into[0][0], null(intType))
		}
		for i := range s.Variables {
			d := &s.Variables[i]
			if c.types[d], err = c.typeDeclared(d, in); err != nil {
				return err
			}
			in.add(d.Name, null(c.types[d]))
		}
		body := s.Body
		for _, b := range s.Branches {
			body = slices.Concat(body, b.Body)
		}
		if err := c.resolve(body, in); err != nil {
			return err
		}
	}
	return nil
}

func (c *call) typeDeclared(d *script.Variable, in *scope) (*dataType, error) {
	like := slices.Concat(d.Like, d.AliasFor)
	if like == nil {
		t, err := c.typeWritten(d.Type)
		if err != nil {
			return nil, err
		}
		return c.withInputCollation(t), nil
	}
	if v, rest := in.find(like); v != nil && len(rest) == 0 {
		return v.of, nil
	} else if len(like) == 1 || d.Like == nil {
		return nil, refusal("this declaration of "+d.Name, "Write its type.")
	}
	table, err := c.typeNamed(script.Quoted(like[:len(like)-1]))
	if err != nil {
		return nil, err
	}
	field, err := c.read(&variable{value: null(table), name: like[0]}, like[len(like)-1:])
	return field.of, err
}

func (c *call) declare(d *script.Variable, in *scope) (err error) {
	if d.AliasFor != nil {
		in.variables[d.Name], _ = in.find(d.AliasFor)
		return nil
	}
	v := &variable{value: null(c.types[d]), name: d.Name, record: c.types[d].isRecord(), notNull: d.NotNull, constant: d.Constant}
	given := null(textType)
	switch {
	case d.Cursor != nil:
		v.cursor = newCursor(d.Cursor, in)
	case d.Default == nil:
	case v.record:
		given, err = c.evaluate(d.Default, in, true)
	default:
		given, err = c.evaluateAs(v.of, d.Default, in)
	}
	if err == nil && (d.Default != nil || v.of.kind == domainKind) {
		err = c.set(v, given)
	}
	in.variables[d.Name] = v
	return err
}

// read returns the value of a variable, or of the field that rest names.
func (c *call) read(v *variable, rest []string) (held value, err error) {
	if len(rest) == 0 || rest[0] == "*" {
		return v.value, nil
	}
	if held = v.value; v.of.needs&needsShape != 0 && !v.of.isRecord() {
		if held, err = c.current(held); err != nil {
			return held, err
		}
	}
	switch i := slices.IndexFunc(held.of.fields, func(c column) bool { return c.name == rest[0] }); {
	case i >= 0:
		return held.fields()[i], nil
	case held.of.fields != nil:
		return held, raised(codeUndefinedColumn, `record "%s" has no field "%s"`, v.name, rest[0])
	case held.text != Null:
		return held, errShapeless()
	}
	return held, errUnassigned(v.name)
}

func errUnassigned(name string) error {
	return raised(wire.CodeObjectNotInPrerequisite, `record "%s" is not assigned yet`, name).
		WithDetail("The tuple structure of a not-yet-assigned record is indeterminate.")
}

func errShapeless() error {
	return refusal("a record whose fields are only known once it is computed", "Cast it to a named type, or fill it by SELECT … INTO.")
}

// reshapes reports whether an assignment to a variable, or to its field, may give it another type.
func reshapes(v *variable, rest []string) bool {
	return v != nil && v.record && (len(rest) == 0 || slices.ContainsFunc(v.of.fields, func(c column) bool { return c.name == rest[0] && c.of.isRecord() }))
}

// set gives a whole variable a value.
func (c *call) set(v *variable, to value) (err error) {
	switch {
	case !v.record:
		to, err = c.convert(to, v.of)
	case to.text == Null:
		to = null(anyRecord)
	case !to.of.isRow():
		return refusal("an assignment of a single value to a record", "Assign a row.")
	default:
		to.of = to.of.base()
	}
	if err != nil {
		return err
	} else if to.text == Null && v.notNull {
		return raised(codeNullNotAllowed, `null value cannot be assigned to variable "%s" declared NOT NULL`, v.name)
	}
	v.value = to
	return nil
}

// assignment runs an assignment that no fragment takes as a whole.
func (c *call) assignment(s *script.Stmt, in *scope) error {
	if !c.isLocal(s.Target) {
		return refusal("a query in the subscript of an assignment", "Select the subscript into a variable first.")
	}
	target, rest := in.find(s.Into[0])
	to, err := c.evaluate(s.Query, in, false)
	if err != nil {
		return err
	} else if target != nil && len(rest) == 0 && s.Target.Bare && (target.record || to.of.kind == pseudoKind || target.of.holds(to.of)) {
		return c.set(target, to)
	}
	f := newFragment(in)
	f.code = s.Target.Expression() + " := " + f.given(to) + ";"
	return c.store(f, s.Into)
}

// assign sets the variable or field with some names.
func (c *call) assign(names []string, to value, in *scope) error {
	if v, rest := in.find(names); v != nil && len(rest) == 0 {
		return c.set(v, to)
	}
	f := newFragment(in)
	f.code = script.Quoted(names) + " := " + f.given(to) + ";"
	return c.store(f, [][]string{names})
}

// store runs a fragment that sets some targets.
func (c *call) store(f *fragment, targets [][]string) error {
	for _, target := range targets {
		if f.maySet(target); reshapes(f.in.find(target)) {
			return refusal("an assignment to a record within a record", "Cast the inner record to a named type.")
		}
	}
	return c.compute(f)
}

// needsExact reports whether the domains and collations of a row count for the targets of INTO or FOR.
func needsExact(targets [][]string, in *scope) bool {
	return slices.ContainsFunc(targets, func(names []string) bool {
		v, _ := in.find(names)
		return v != nil && (v.of.isRow() || v.of.kind == domainKind)
	})
}

// assignRow sets the targets of INTO or FOR. row is nil if the query has none.
func (c *call) assignRow(targets [][]string, columns []column, row []value, in *scope) error {
	f, clause := newFragment(in), ""
	if row == nil {
		row, clause = nulls(columns), " WHERE false"
	}
	var list, into []string
	var wanted []column // of the targets, as long as they are whole variables
	for _, target := range targets {
		if v, rest := in.find(target); v != nil && len(rest) == 0 && v.of.kind != domainKind {
			wanted = append(wanted, column{of: v.of})
		}
		into = append(into, script.Quoted(target))
	}
	fits := func(wanted []column) bool {
		return slices.EqualFunc(wanted, columns, func(a, b column) bool { return a.of.holds(b.of) })
	}
	first, rest := in.find(targets[0])
	whole := first != nil && len(rest) == 0 && first.of.isRow()
	if whole && first.record {
		return c.set(first, rowOf(recordOf(columns), row))
	} else if whole {
		of, err := c.redefined(first.of)
		if err != nil {
			return err
		} else if wanted != nil && fits(of.fields) {
			first.value = rowOf(of, row)
			return nil
		}
		into, targets = []string{f.result(of)}, nil
	} else if len(wanted) == len(targets) && fits(wanted) {
		return c.assignEach(targets, row, in)
	}
	for i, v := range row {
		if !whole && len(wanted) == len(targets) && i < len(wanted) {
			v = v.printable(wanted[i].of)
		}
		list = append(list, f.given(v))
	}
	f.code = fmt.Sprintf("SELECT %s INTO %s%s;", strings.Join(list, ", "), strings.Join(into, ", "), clause)
	err := c.store(f, targets)
	if whole && err == nil {
		first.value = f.sets[0].value
	}
	return err
}

func (c *call) assignEach(targets [][]string, values []value, in *scope) (err error) {
	for i := 0; i < len(targets) && err == nil; i++ {
		err = c.assign(targets[i], values[i], in)
	}
	return err
}
