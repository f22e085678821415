package router

import (
	"slices"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/shardkey"
	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// node is one column of one reference to a table, as far as shard keys can be compared with it. Two references to the same table have nodes of
// their own.
type node struct {
	relation *relation // nil: a constant that the statement uses like a table
	keyType  topology.KeyType
	use      shardkey.Use // how its column takes a value
	// follows: the rows of this relation that matter have here the value that the other node has
	// in a row that matters.
	follows []*node
	// among: the rows of this relation that matter have here one of these values. One set for
	// each condition that says so.
	among []keySet
}

// output is one column of a FROM item or of a query's result.
type output struct {
	name string // "" where PostgreSQL chooses a name that we do not work out
	node *node  // nil: nothing is known of its values. Otherwise its value is NULL, or a value that node has in a row that matters
	// filters: a condition on this column, in the query that sees it, makes rows of node's
	// relation that do not meet it irrelevant.
	filters bool
	nulled  bool // its value may be NULL where that of node is not
}

// relation is one reference to a table, or what a sub-query, function or CTE stands for in FROM.
type relation struct {
	name    string          // by which columns are qualified
	table   *topology.Table // nil unless it is a table of the shards
	aliased bool            // name is an alias, so schema.table does not name it
	columns []output
	open    bool   // it may have columns that are not listed
	scalar  bool   // a function in FROM that may give values without fields
	spot    *spot  // where the statement can say which of its rows count, nil if it cannot
	within  string // the function in whose body it stands, "" for the statement itself
	arms    []arm  // the arms of a UNION ALL: each row comes from one arm
	home    *node  // of a table that is co-located with another one: see place

	conditions []*pg.Node // on its own columns alone, which all its rows that matter meet: see noteCondition

	ors [][]map[*node]keySet // for each OR that every relevant row satisfies: the constants of each arm
}

// arm is an operand of a UNION ALL.
type arm struct {
	drives []*relation
	tables int // how many references to sharded tables it has
}

// called reports whether name.column or schema.name.column is one of the relation.
func (r *relation) called(schema, name string) bool {
	return r.name == name && (schema == "" || !r.aliased && r.table != nil && r.table.Schema == schema)
}

// isTable reports whether the relation has the columns of a table, under their names.
func (r *relation) isTable() bool {
	return r.table != nil && slices.EqualFunc(r.columns, r.table.Columns, func(c output, of topology.Column) bool { return c.name == of.Name })
}

// key is the node of the relation's shard key.
func (r *relation) key() *node { return r.columns[r.table.Key].node }

// place returns the node that decides the shard of the relation's rows: its own shard key, or the key of the rows with which they are co-located.
func (r *relation) place() *node {
	if r.home != nil {
		return r.home
	}
	return r.key()
}

// rowset describes the result of a query or FROM item.
type rowset struct {
	columns []output
	open    bool // there may be columns that are not listed, at any place
	// drives: each row comes from exactly one row of each of these relations, and from every such
	// row that meets the conditions, whatever the other rows are. Running on several shards and
	// putting the rows one after another is then exact, if all else follows one of them.
	drives []*relation
	why    string // why no table drives, for the error message
	sure   bool   // there is a row for certain
}

// item is one member of a FROM list: a rowset and the names that it can be qualified with.
type item struct {
	rowset
	relations []*relation
}

// scope resolves column names at one place of a statement.
type scope struct {
	items  []*item
	parent *scope // of the enclosing query
	level  *level
	ctes   *cteEnv
}

// level is one SELECT (or INSERT, UPDATE …) of the statement.
type level struct {
	top       bool // its rows are the statement's own
	once      bool // it is a data-modifying WITH of the statement itself
	called    bool // it is in the body of a function that is called for each of the statement's own rows
	ordered   bool // its rows come in the same order on every shard
	aggregate bool
	windows   []*pg.WindowDef // of its calls with OVER
}

// within gives a scope of the same query level that sees only items.
func (s *scope) within(items ...*item) *scope {
	return &scope{items: items, parent: s.parent, level: s.level, ctes: s.ctes}
}

// reference is the column that a name stands for.
type reference struct {
	output
	local bool // the column belongs to this scope, not to an enclosing query
	item  int  // local: which item of the scope
}

// resolve finds the column that n names, if n is a plain column reference and it is certain
// which one PostgreSQL takes, or that PostgreSQL reports an error.
func (s *scope) resolve(n *pg.Node) (reference, bool) {
	c, ok := n.GetNode().(*pg.Node_ColumnRef)
	if !ok {
		return reference{}, false
	}
	fields := c.ColumnRef.Fields
	parts := make([]string, len(fields))
	for i, f := range fields {
		str, ok := f.GetNode().(*pg.Node_String_)
		if !ok {
			return reference{}, false
		}
		parts[i] = str.String_.Sval
	}
	local := true
	for ; s != nil; s, local = s.parent, false {
		var out output
		var at int
		var found verdict
		switch len(parts) {
		case 1:
			out, at, found = s.unqualified(parts[0])
		case 2:
			out, at, found = s.qualified("", parts[0], parts[1])
		default: // the name of the database may stand before those
			out, at, found = s.qualified(parts[len(parts)-3], parts[len(parts)-2], parts[len(parts)-1])
		}
		switch found {
		case one:
			return reference{output: out, local: local, item: at}, true
		case unclear:
			return reference{}, false
		}
	}
	return reference{}, false
}

// row finds the relation whose whole row a reference means, by its name alone or by name.*. It is nil where that is not certain.
func (s *scope) row(c *pg.ColumnRef) *relation {
	fields := c.GetFields()
	if len(fields) == 2 && fields[1].GetAStar() != nil {
		fields = fields[:1]
	}
	if len(fields) != 1 {
		return nil
	}
	for name := fields[0].GetString_().GetSval(); s != nil; s = s.parent {
		for _, it := range s.items {
			if _, found := find(it.columns, name); found != notFound || it.open {
				return nil
			}
			for _, r := range it.relations {
				if r.name == name {
					return r
				}
			}
		}
	}
	return nil
}

// names reports whether a reference begins with the name of a table or function of this scope.
func (s *scope) names(c *pg.ColumnRef) bool {
	first := c.Fields[0].GetString_().GetSval()
	return slices.ContainsFunc(s.items, func(it *item) bool {
		return slices.ContainsFunc(it.relations, func(r *relation) bool { return r.name == first })
	})
}

// verdict is how a search for a name ended.
type verdict uint8

const (
	notFound verdict = iota // certainly not here: look in the enclosing query
	one                     // certainly this one, unless PostgreSQL reports an error
	unclear                 // it may be here
)

func (s *scope) unqualified(name string) (out output, at int, found verdict) {
	if systemColumns[name] {
		return output{}, 0, unclear
	}
	open := false
	for i, it := range s.items {
		o, v := find(it.columns, name)
		switch {
		case v == unclear || v == one && found == one:
			return output{}, 0, unclear
		case v == one:
			out, at, found = o, i, one
		}
		open = open || it.open
	}
	if found == notFound && open {
		return output{}, 0, unclear
	}
	return out, at, found
}

func (s *scope) qualified(schema, name, column string) (out output, at int, found verdict) {
	for i, it := range s.items {
		for _, r := range it.relations {
			if !r.called(schema, name) {
				continue
			}
			if found != notFound {
				return output{}, 0, unclear
			}
			if out, found = find(r.columns, column); found == notFound {
				found = unclear
			}
			at = i
		}
	}
	return out, at, found
}

// find looks for name among columns.
func find(columns []output, name string) (out output, found verdict) {
	nameless := false
	for _, c := range columns {
		switch {
		case c.name == name && found == one:
			return output{}, unclear
		case c.name == name:
			out, found = c, one
		case c.name == "":
			nameless = true
		}
	}
	if found == notFound && nameless {
		return output{}, unclear
	}
	return out, found
}

var systemColumns = map[string]bool{"ctid": true, "xmin": true, "xmax": true, "cmin": true, "cmax": true, "tableoid": true}

// rename gives the first columns of r the names of an alias's column list.
func (r *rowset) rename(list []*pg.Node) {
	if len(list) == 0 {
		return
	}
	if r.open {
		r.columns = nil
	}
	columns := append([]output(nil), r.columns...)
	for i, name := range sqltree.Names(list) {
		if i == len(columns) {
			columns = append(columns, output{})
		}
		columns[i].name = name
	}
	r.columns = columns
}

// blind gives r with the names of its columns, and without what is known of their values.
func (r rowset) blind() rowset {
	columns := make([]output, len(r.columns))
	for i, c := range r.columns {
		columns[i].name = c.name
	}
	return rowset{columns: columns, open: r.open, why: r.why}
}
