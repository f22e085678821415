package interpret

import (
	"slices"
	"strings"

	"shardproxy/router/script"
	"shardproxy/topology"
	"shardproxy/wire"
)

// variable is a variable or a parameter.
type variable struct {
	script.Variable
	value
}

// scope has the variables of a routine, block or loop.
type scope struct {
	label     string
	variables map[string]*variable
	outer     *scope
}

func (s *scope) inner(label string) *scope { return &scope{label, map[string]*variable{}, s} }

func (s *scope) add(name string, v value) *variable {
	s.variables[name] = &variable{script.Variable{Name: name, Type: v.of}, v}
	return s.variables[name]
}

// find returns the variable with which some names begin, or nil, and the names behind it.
func (s *scope) find(names []string) (*variable, []string) {
	for ; s != nil; s = s.outer {
		if v := s.variables[names[0]]; v != nil && (len(names) == 1 || len(names) == 2 && (v.Type == script.Record || !isPlain(v.Type))) {
			return v, names[1:]
		}
		if len(names) > 1 && names[0] == s.label && s.variables[names[1]] != nil {
			return s.variables[names[1]], names[2:]
		}
	}
	return nil, nil
}

func (c *call) declare(d script.Variable, in *scope) (err error) {
	if d.AliasFor != "" {
		in.variables[d.Name], _ = in.find([]string{d.AliasFor})
		return nil
	}
	if d.Like != nil {
		if d.Type, err = c.typeLike(d.Like, in); err != nil {
			return err
		}
	}
	v := &variable{d, value{text: Null, of: d.Type}}
	if d.Default != nil {
		given, err := c.evaluate(d.Default, in)
		if err == nil {
			err = c.set(v, given)
		}
		if err != nil {
			return err
		}
	}
	in.variables[d.Name] = v
	return nil
}

// typeLike returns the type that %TYPE means.
func (c *call) typeLike(names []string, in *scope) (string, error) {
	if v, rest := in.find(names); v != nil && len(rest) == 0 {
		return v.Type, nil
	}
	var table []string
	for _, name := range names[:len(names)-1] {
		table = append(table, topology.Identifier(name))
	}
	columns, _, i, err := c.field(&variable{script.Variable{Name: names[0]}, value{text: Null, of: strings.Join(table, ".")}}, names[len(names)-1])
	if err != nil {
		return "", err
	}
	return columns[i].Type, nil
}

// field returns the fields of a variable, and the index of the one with a name.
func (c *call) field(v *variable, name string) (columns []Column, row []string, i int, err error) {
	columns, row, err = c.expand(v.value)
	switch i = slices.IndexFunc(columns, func(c Column) bool { return c.Name == name }); {
	case err != nil:
	case columns == nil && v.text == Null:
		err = wire.Errorf(wire.CodeObjectNotInPrerequisite, `record "%s" is not assigned yet`, v.Name)
	case columns == nil:
		err = refusal("a field of a record without a type", "Fill the record by SELECT … INTO.")
	case i < 0 && name != "*":
		err = wire.Errorf(codeUndefinedColumn, `record "%s" has no field "%s"`, v.Name, name)
	}
	return columns, row, i, err
}

// read returns the value of a variable, or of the field that rest names.
func (c *call) read(v *variable, rest []string) (value, error) {
	if len(rest) == 0 || rest[0] == "*" {
		return v.value, nil
	}
	columns, row, i, err := c.field(v, rest[0])
	if err != nil {
		return value{}, err
	}
	return value{text: row[i], of: columns[i].Type}, nil
}

func (c *call) set(v *variable, to value) error {
	if to.text == Null && v.NotNull {
		return wire.Errorf(codeNullNotAllowed, `null value cannot be assigned to variable "%s" declared NOT NULL`, v.Name)
	}
	to, err := c.convert(to, v.Type)
	if err == nil {
		v.value = to
	}
	return err
}

// assign sets the variable or field with some names.
func (c *call) assign(names []string, to value, in *scope) error {
	v, rest := in.find(names)
	switch {
	case v == nil && len(names) > 2, len(rest) > 1:
		return refusal("an assignment to a field of a field", "Assign the whole field.")
	case v == nil:
		return wire.Errorf(wire.CodeSyntaxError, `"%s" is not a known variable`, strings.Join(names, "."))
	case v.Constant:
		return wire.Errorf("22005", `variable "%s" is declared CONSTANT`, v.Name)
	case len(rest) == 0:
		return c.set(v, to)
	}
	columns, row, i, err := c.field(v, rest[0])
	if err == nil && i >= 0 {
		if to, err = c.convert(to, columns[i].Type); err == nil {
			row[i] = to.text
			v.text = rowText(row)
		}
	}
	return err
}

// assignRow sets the targets of INTO or FOR. Without a row they become NULL.
func (c *call) assignRow(targets [][]string, columns []Column, row []string, in *scope) error {
	if v, rest := in.find(targets[0]); v != nil && len(targets) == 1 && len(rest) == 0 {
		if t, err := c.typeOf(v.Type); err != nil {
			return err
		} else if v.Type == script.Record || t.fields != nil {
			return c.assign(targets[0], record(columns, padded(row, len(columns))), in)
		}
	}
	for i, text := range padded(row, len(targets)) {
		to := value{text: text, of: script.Text}
		if i < len(columns) {
			to.of = columns[i].Type
		}
		if err := c.assign(targets[i], to, in); err != nil {
			return err
		}
	}
	return nil
}
