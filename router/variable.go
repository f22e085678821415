package router

import (
	"slices"
	"strconv"
	"strings"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/script"
	"shardproxy/router/shardkey"
	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// A variable can choose a shard only while its value is certain: its name means one variable, its type has left the value as it was,
// and nothing has changed it.

// declaration is what the text of a routine says of a variable or parameter.
type declaration struct {
	of      *pg.TypeName // nil if the type is not known
	aliasOf []string     // ALIAS FOR: the parts of the other name
	blurred bool         // several variables have the name
}

// declare notes a variable or parameter.
func (r *routine) declare(name string, d declaration) {
	if r.declared == nil {
		r.declared = map[string]declaration{}
	}
	if other, taken := r.declared[name]; taken {
		d = declaration{aliasOf: slices.Concat(other.aliasOf, d.aliasOf), blurred: true}
	}
	r.declared[name] = d
}

// likeVariable qualifies the name in variable%TYPE, as the grammar of SQL only knows table.column%TYPE.
const likeVariable = "a variable"

// declaredType returns the type in a declaration. It is nil for an alias, a cursor, and a type with COLLATE, which may change what is equal.
func declaredType(v *script.Variable) *pg.TypeName {
	sql := v.Written
	if len(v.Like) == 1 {
		sql = topology.Identifier(likeVariable) + "." + sql
	}
	return sqltree.One("CREATE FUNCTION f() RETURNS " + sql + " AS ''").GetCreateFunctionStmt().GetReturnType()
}

// parameterName is the name of parameter n, counted from 1.
func parameterName(n int) string { return "$" + strconv.Itoa(n) }

// findChanges completes the steps of the routine with the changes that only the schema shows: a CALL changes its OUT arguments.
func (b *bodyReader) findChanges() {
	changed := b.addOutputs(b.r.steps)
	for i := range b.r.values { // the declaration of a cursor, or in an inner block, may read the variable after a change
		if s := &b.r.values[i]; b.r.declaresLate && len(s.into) == 1 {
			if slices.ContainsFunc(changed, func(name string) bool { return strings.HasPrefix(name+fieldSeparator, s.into[0]+fieldSeparator) }) {
				s.into = nil
			}
		}
	}
}

// addOutputs adds the OUT arguments of each CALL, and the changes of inner steps, to step.sets. It returns all variables that the steps may change.
func (b *bodyReader) addOutputs(steps []step) (changed []string) {
	for i := range steps {
		s := &steps[i]
		for _, n := range s.queries {
			s.sets = append(s.sets, b.outputsOf(n.GetCallStmt().GetFunccall())...)
		}
		for _, list := range s.lists {
			s.sets = append(s.sets, b.addOutputs(list)...)
		}
		s.sets = slices.Compact(slices.Sorted(slices.Values(s.sets)))
		changed = append(changed, s.sets...)
	}
	return changed
}

// outputsOf returns all names in the OUT and INOUT arguments of a call, and those for which they are aliases. f may be nil.
func (b *bodyReader) outputsOf(f *pg.FuncCall) (names []string) {
	called := sqltree.Names(f.GetFuncname())
	name := sqltree.Last(called)
	for _, r := range slices.Concat(b.routines(b.schema.Functions[name], called), b.routines(b.temporaries.Function(name), called)) {
		args, _ := r.bind(f.Args)
		for i, arg := range args {
			if mode := r.params[i].Mode; mode == pg.FunctionParameterMode_FUNC_PARAM_OUT || mode == pg.FunctionParameterMode_FUNC_PARAM_INOUT {
				sqltree.Walk(arg, func(n *pg.Node) {
					if names = append(names, sqltree.Names(n.GetColumnRef().GetFields())...); n.GetParamRef() != nil {
						names = append(names, parameterName(int(n.GetParamRef().Number)))
					}
				})
			}
		}
	}
	for i := 0; i < len(names); i++ {
		for _, other := range b.r.declared[names[i]].aliasOf {
			if !slices.Contains(names, other) {
				names = append(names, other)
			}
		}
	}
	return names
}

// forget drops what is known of variables, or of their fields.
func (b *bodyReader) forget(variables []string) {
	for _, name := range variables {
		name, field, _ := strings.Cut(name, fieldSeparator)
		names := []string{name}
		if i := slices.Index(b.names, name); i >= 0 && name != "" {
			names = b.names[i-i%2:][:2]
		}
		for _, name := range names {
			if delete(b.scalar, name); field == "" {
				delete(b.record, name)
			} else {
				b.record[name] = slices.DeleteFunc(slices.Clone(b.record[name]), func(c output) bool { return c.name == field })
			}
		}
	}
}

// set notes that variables have the values of a row. Before that they may be NULL.
func (b *bodyReader) set(variables []string, rows rowset) {
	for i := range rows.columns {
		rows.columns[i].filters, rows.columns[i].nulled = false, rows.columns[i].nulled || !rows.sure
	}
	for i, name := range variables {
		of := b.r.declared[name].of
		if bare, array := typeName(of); len(variables) == 1 && bare == "record" && !array {
			b.record[name] = rows.columns
		} else if table := b.rowType(of); len(variables) == 1 && table != nil {
			b.record[name] = assignedRow(table, rows)
		} else if i < len(rows.columns) && !rows.open {
			b.scalar[name] = assignedValue(b.scalarType(of), rows.columns[i])
		}
	}
}

// rowType returns the table or view whose rows have a type, or nil.
func (a *catalog) rowType(of *pg.TypeName) *topology.Table {
	name, _ := typeName(of)
	if of == nil || of.PctType || len(of.ArrayBounds) > 0 || topology.BuiltinType(name) != 0 {
		return nil
	}
	return a.tableNamed(sqltree.Names(of.Names))
}

func (a *catalog) tableNamed(name []string) *topology.Table {
	table, _ := a.table(&pg.RangeVar{Schemaname: sqltree.Last(name[:len(name)-1]), Relname: sqltree.Last(name)})
	return table
}

// scalarType describes a type as a column that has it. The result is empty if the type is not known.
func (b *bodyReader) scalarType(of *pg.TypeName) topology.Column {
	if names := sqltree.Names(of.GetNames()); of.GetPctType() && names[0] == likeVariable {
		of = b.r.declared[names[1]].of
	}
	if names := sqltree.Names(of.GetNames()); of.GetPctType() {
		if table := b.tableNamed(names[:len(names)-1]); table != nil && table.ColumnIndex(sqltree.Last(names)) >= 0 {
			return table.Columns[table.ColumnIndex(sqltree.Last(names))]
		}
	}
	name, _ := typeName(&pg.TypeName{Names: of.GetNames()})
	switch {
	case name == "" || len(of.ArrayBounds) > 0:
	case len(of.Typmods) == 0 || name == "bpchar": // char(n) only adds or cuts blanks, which do not count
		return topology.Column{Type: topology.BuiltinType(name)}
	case name == "varchar" && of.Typmods[0].GetAConst().GetIval() != nil:
		return topology.Column{Type: topology.BuiltinType(name), Length: int(of.Typmods[0].GetAConst().GetIval().Ival)}
	}
	return topology.Column{}
}

// assignedValue returns what is known of a value after its assignment to something with the type of a column.
func assignedValue(to topology.Column, value output) output {
	if n := value.node; n == nil || n.keyType == topology.KeyNone || n.keyType != topology.KeyTypeOf(to.Type) || to.Fuzzy || mayAlter(shardkey.Into(&to), n) {
		return output{name: to.Name}
	}
	return output{name: to.Name, node: value.node, nulled: value.nulled}
}

// assignedRow is assignedValue for the row type of a table, which PostgreSQL fills by position.
func assignedRow(table *topology.Table, rows rowset) (columns []output) {
	for i := 0; i < min(len(table.Columns), len(rows.columns)) && !rows.open; i++ {
		columns = append(columns, assignedValue(table.Columns[i], rows.columns[i]))
	}
	return columns
}

// mayAlter reports whether an assignment may round the values of n, or cut blanks at their end.
func mayAlter(to shardkey.Use, n *node) bool {
	return to.Length > 0 && (n.use.Length == 0 || n.use.Length > to.Length) || to.Rounds && (!n.use.Rounds || n.use.Scale > to.Scale)
}
