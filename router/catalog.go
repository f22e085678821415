package router

import (
	"slices"
	"strings"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/sqltext"
	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// catalog resolves the names in a statement.
type catalog struct {
	schema      *topology.Schema
	temporaries *topology.Temporaries       // of the session
	path        []string                    // search path: the session's, none inside a view
	callPath    []string                    // search path in functions that are called: the session's, or that of a function around them that sets one
	finders     map[*topology.Table]*Finder // see finder
}

// enter has names mean what they do in the body of a routine.
func (a *catalog) enter(r *routine) {
	switch a.path = a.callPath; {
	case r.paths && r.path != nil:
		a.path, a.callPath = r.path, r.path
	case r.paths: // names in the body have their schema, but perhaps not those in functions that it calls
		a.path = nil
	}
}

// table finds the table that v names. It is nil for relations of the system, which are known,
// and for those that the schema does not hold.
func (a *catalog) table(v *pg.RangeVar) (table *topology.Table, known bool) {
	if v == nil { // some clauses, such as ALTER CONSTRAINT, leave the relation of their node out
		return nil, true
	}
	if v.Schemaname != "" {
		if systemSchema(v.Schemaname) {
			return a.temporary(v), true
		}
		table, known = a.schema.Tables[topology.TableName{Schema: v.Schemaname, Name: v.Relname}]
		return table, known
	}
	if table = a.temporary(v); table != nil {
		return table, true
	}
	for _, schema := range a.path {
		if table, known = a.schema.Tables[topology.TableName{Schema: schema, Name: v.Relname}]; known {
			return table, true
		}
	}
	return nil, strings.HasPrefix(v.Relname, "pg_")
}

// temporary finds the temporary object that v names, nil if it names none. Such objects hide others of their name, unless the search path has
// their schema at a later place.
func (a *catalog) temporary(v *pg.RangeVar) *topology.Table {
	found := a.temporaries.Named(v.Relname)
	if found == nil || topology.IsTemporary(v.Schemaname) {
		return found
	}
	if v.Schemaname != "" {
		return nil
	}
	if last := slices.Index(a.path, topology.TemporarySchema); last > 0 {
		for _, schema := range a.path[:last] {
			if a.schema.Tables[topology.TableName{Schema: schema, Name: v.Relname}] != nil {
				return nil
			}
		}
	}
	return found
}

// newName is the name of a table that is being made. Without a schema it goes to the first one in
// the search path that is there.
func (a *catalog) newName(v *pg.RangeVar) topology.TableName {
	if v.Schemaname != "" || len(a.path) == 0 {
		return topology.TableName{Schema: v.Schemaname, Name: v.Relname}
	}
	for _, schema := range a.path {
		if schema == "public" {
			return topology.TableName{Schema: schema, Name: v.Relname}
		}
		for name := range a.schema.Tables {
			if name.Schema == schema {
				return topology.TableName{Schema: schema, Name: v.Relname}
			}
		}
	}
	return topology.TableName{Schema: a.path[0], Name: v.Relname}
}

// operator is the name of a built-in operator, "" where it may be another one.
func (a *catalog) operator(nodes []*pg.Node) string {
	name := builtinOperator(nodes)
	if len(nodes) == 1 && a.ownOperator(name) {
		return ""
	}
	return name
}

// ownOperator reports whether users have an operator of this name for types of shard keys.
func (a *catalog) ownOperator(name string) bool { return a.schema.Operators[name].Keys }

// isAggregate reports whether a call is one of an aggregate.
func (a *catalog) isAggregate(f *pg.FuncCall) bool {
	parts := sqltree.Names(f.Funcname)
	return a.schema.Functions[parts[len(parts)-1]].Aggregate || f.AggStar || f.AggDistinct || f.AggWithinGroup || f.AggFilter != nil || f.AggOrder != nil
}

// givesSet reports whether a select list may give more than one row.
func (a *catalog) givesSet(list []*pg.Node) bool {
	for _, n := range list {
		if sqltree.Contains(n, func(n *pg.Node) bool {
			return a.schema.Functions[sqltree.Last(sqltree.Names(n.GetFuncCall().GetFuncname()))].SetOf
		}) {
			return true
		}
	}
	return false
}

// settledEverywhere reports whether an expression gives the same value for the same row on every shard, and at any time during the statement.
// With chance it accepts random() and gen_random_uuid() too: these are no worse on several shards than on one.
func (a *catalog) settledEverywhere(n *pg.Node, chance bool) bool {
	return !sqltree.Contains(n, func(n *pg.Node) bool {
		switch v := n.GetNode().(type) {
		case *pg.Node_FuncCall:
			parts := sqltree.Names(v.FuncCall.Funcname)
			name := parts[len(parts)-1]
			fn, ok := a.schema.Functions[name]
			switch {
			case !ok:
				return v.FuncCall.Funcformat != pg.CoercionForm_COERCE_SQL_SYNTAX && !castFunctions[name]
			case name == "random", name == "gen_random_uuid":
				return !chance
			}
			return fn.Volatility != topology.Immutable && (!settled[name] || name == "age" && len(v.FuncCall.Args) == 1)
		case *pg.Node_SqlvalueFunction:
			return currentTime(v.SqlvalueFunction)
		case *pg.Node_AConst:
			return sqltext.MovingTime(v.AConst.GetSval().GetSval())
		}
		return false
	})
}

func systemSchema(name string) bool {
	return strings.HasPrefix(name, "pg_") || name == "information_schema" || name == topology.CatalogSchema
}

// builtinOperator is the name of a built-in operator, "" where another schema is named.
func builtinOperator(nodes []*pg.Node) string {
	parts := sqltree.Names(nodes)
	switch {
	case len(parts) == 1, len(parts) == 2 && parts[0] == "pg_catalog":
		return parts[len(parts)-1]
	}
	return ""
}

// typeName is the bare name of a built-in type without modifier, and whether it is an array of
// it; "" for any other.
func typeName(t *pg.TypeName) (name string, array bool) {
	if t == nil || t.Setof || t.PctType || len(t.Typmods) > 0 {
		return "", false
	}
	parts := sqltree.Names(t.Names)
	switch {
	case len(parts) == 1, len(parts) == 2 && parts[0] == "pg_catalog":
		return parts[len(parts)-1], len(t.ArrayBounds) > 0
	}
	return "", false
}

// keyTypeNamed says which shard keys a type has the same equality as.
func keyTypeNamed(name string) topology.KeyType {
	switch name {
	case "int2", "int4", "int8":
		return topology.KeyInt
	case "text", "varchar":
		return topology.KeyText
	case "uuid":
		return topology.KeyUUID
	case "bpchar":
		return topology.KeyChar
	case "numeric":
		return topology.KeyNumeric
	}
	return topology.KeyNone
}
