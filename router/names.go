package router

import (
	"fmt"
	"slices"

	pg "github.com/pganalyze/pg_query_go/v6"
	"google.golang.org/protobuf/reflect/protoreflect"

	"shardproxy/router/sqltree"
)

// tableNames are the names by which columns can be qualified at one place of a statement: first the names of its own query, then those of the
// queries around it.
type tableNames struct {
	parent  *tableNames
	members []tableName
	ctes    []string
}

// tableName is a member of FROM, or the target of a write.
type tableName struct {
	name   string
	schema string // "" where schema.table.column does not name it: it has an alias, or is no table
	table  *pg.RangeVar
}

// namer shortens the names of columns: schema.table.column and database.schema.table.column become table.column. In texts that the proxy
// writes, the rows of a table have the table's name but no schema.
type namer struct {
	a       *catalog
	aliases map[*pg.RangeVar]string // nil, or those that tables have been given as their name alone means another one
	known   map[string]bool         // names that an alias may not have
	unclear bool                    // a name may mean a column, or a table to which the proxy gave an alias
}

// shortNames writes schema.table.column as table.column wherever that means the same.
func (a *catalog) shortNames(n *pg.Node) {
	(&namer{a: a}).inside(n.ProtoReflect(), nil)
}

// distinctNames writes all columns as table.column. Tables with the same name in several schemas get aliases. It returns false where an alias
// would change the meaning of another name.
func (a *catalog) distinctNames(m protoreflect.Message) bool {
	r := &namer{a: a, aliases: map[*pg.RangeVar]string{}, known: map[string]bool{}}
	sqltree.WalkMessage(m, func(n *pg.Node) {
		r.known[n.GetString_().GetSval()] = true
		r.known[n.GetRangeVar().GetRelname()] = true
	})
	r.inside(m, nil) // finds the tables that need an alias
	if len(r.aliases) == 0 {
		return true
	}
	r.inside(m, nil)
	for table, alias := range r.aliases {
		table.Alias = &pg.Alias{Aliasname: alias}
	}
	return !r.unclear
}

// inside names the columns in m, where the names of outer are known.
func (r *namer) inside(m protoreflect.Message, outer *tableNames) {
	level := func(with *pg.WithClause, members ...*pg.Node) {
		outer = &tableNames{parent: outer}
		for _, n := range with.GetCtes() {
			outer.ctes = append(outer.ctes, n.GetCommonTableExpr().GetCtename())
		}
		for _, n := range members {
			r.know(n, outer)
		}
	}
	target := func(v *pg.RangeVar) *pg.Node { return &pg.Node{Node: &pg.Node_RangeVar{RangeVar: v}} }
	switch v := m.Interface().(type) {
	case *pg.SelectStmt:
		level(v.WithClause, v.FromClause...)
	case *pg.InsertStmt:
		level(v.WithClause, target(v.Relation))
	case *pg.UpdateStmt:
		level(v.WithClause, append([]*pg.Node{target(v.Relation)}, v.FromClause...)...)
	case *pg.DeleteStmt:
		level(v.WithClause, append([]*pg.Node{target(v.Relation)}, v.UsingClause...)...)
	case *pg.MergeStmt:
		level(v.WithClause, target(v.Relation), v.SourceRelation)
	case *pg.WithClause:
		outer = outer.around()
	case *pg.RangeSubselect:
		if !v.Lateral {
			outer = outer.around()
		}
	case *pg.ColumnRef:
		r.column(v, outer)
		return
	}
	m.Range(func(f protoreflect.FieldDescriptor, v protoreflect.Value) bool {
		switch {
		case f.Message() == nil || f.IsMap():
		case f.IsList():
			for i := range v.List().Len() {
				r.inside(v.List().Get(i).Message(), outer)
			}
		default:
			r.inside(v.Message(), outer)
		}
		return true
	})
}

// know adds the names that a member of FROM brings.
func (r *namer) know(n *pg.Node, to *tableNames) {
	var alias *pg.Alias
	switch v := n.GetNode().(type) {
	case *pg.Node_RangeVar:
		if alias = v.RangeVar.GetAlias(); alias == nil {
			to.members = append(to.members, tableName{v.RangeVar.GetRelname(), r.schema(v.RangeVar, to), v.RangeVar})
		}
	case *pg.Node_JoinExpr:
		r.know(v.JoinExpr.Larg, to)
		r.know(v.JoinExpr.Rarg, to)
		alias = v.JoinExpr.Alias
	case *pg.Node_RangeTableSample:
		r.know(v.RangeTableSample.Relation, to)
	case *pg.Node_RangeSubselect:
		alias = v.RangeSubselect.Alias
	case *pg.Node_RangeFunction:
		alias = v.RangeFunction.Alias
	case *pg.Node_RangeTableFunc:
		alias = v.RangeTableFunc.Alias
	case *pg.Node_JsonTable:
		alias = v.JsonTable.Alias
	}
	if alias != nil {
		to.members = append(to.members, tableName{name: alias.Aliasname})
	}
}

// schema gives the schema of a table in FROM, "" for a CTE or a table that is not known.
func (r *namer) schema(v *pg.RangeVar, at *tableNames) string {
	for s := at; s != nil && v.GetSchemaname() == ""; s = s.parent {
		if slices.Contains(s.ctes, v.GetRelname()) {
			return ""
		}
	}
	if table, _ := r.a.table(v); table != nil {
		return table.Schema
	}
	return v.GetSchemaname()
}

// column names a column anew.
func (r *namer) column(c *pg.ColumnRef, at *tableNames) {
	parts := make([]string, len(c.Fields))
	for i, f := range c.Fields {
		parts[i] = f.GetString_().GetSval()
	}
	table := max(len(parts)-2, 0)
	short := at.called(parts[table])
	switch {
	case len(parts) < 3 && r.aliases == nil:
		return
	case len(parts) == 1:
		r.unclear = r.unclear || short != nil && r.aliases[short.table] != ""
		return
	case len(parts) == 2:
		if short != nil && r.aliases[short.table] != "" {
			c.Fields[0] = pg.MakeStrNode(r.aliases[short.table])
		}
		return
	}
	long := at.of(parts[table-1], parts[table])
	switch {
	case long == nil:
	case short != nil && short.table == long.table:
		c.Fields = c.Fields[table:]
	case r.aliases[long.table] != "":
		c.Fields = append([]*pg.Node{pg.MakeStrNode(r.aliases[long.table])}, c.Fields[table+1:]...)
	case r.aliases != nil:
		r.aliases[long.table] = r.free(long.name)
	}
}

// free gives a name like another one that the statement does not use yet.
func (r *namer) free(like string) string {
	for i := 1; ; i++ {
		if name := fmt.Sprintf("%s_%d", like, i); !r.known[name] {
			r.known[name] = true
			return name
		}
	}
}

func (t *tableNames) around() *tableNames {
	if t == nil {
		return nil
	}
	return t.parent
}

// called gives the member that a name without a schema stands for, nil where it is none or several.
func (t *tableNames) called(name string) (found *tableName) {
	for ; t != nil && found == nil; t = t.parent {
		for i := range t.members {
			switch {
			case t.members[i].name != name:
			case found != nil:
				return nil
			default:
				found = &t.members[i]
			}
		}
	}
	return found
}

// of gives the table schema.name, if it has no alias.
func (t *tableNames) of(schema, name string) *tableName {
	for ; t != nil; t = t.parent {
		for i, m := range t.members {
			if m.schema == schema && m.name == name && schema != "" {
				return &t.members[i]
			}
		}
	}
	return nil
}
