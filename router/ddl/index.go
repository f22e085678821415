package ddl

import (
	"slices"
	"strings"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// index reads CREATE INDEX.
func (p *Planner) index(s *pg.IndexStmt) {
	if s.Concurrent {
		p.result.Scope = Bare
	}
	finds := !s.Unique && strings.HasSuffix(s.Idxname, topology.LookUpSuffix)
	p.result.Schema = s.Unique || finds // topology.Schema holds nothing of the others
	table, _ := p.analysis.Table(s.Relation)
	if table == nil {
		return
	}
	p.analysis.Mention(table)
	if !p.result.Schema || !table.Kind.ByKey() || table.Key < 0 {
		return
	}
	var columns []string
	for _, n := range s.IndexParams {
		columns = append(columns, n.GetIndexElem().GetName())
	}
	hasKey := func(u topology.Unique) bool { return u.Primary && !u.Late }
	if finds && (table.Partitioned || table.Whole != nil || !slices.ContainsFunc(table.Uniques, hasKey)) {
		p.warn("index " + quoteName(s.Idxname) + " is no global index: that needs a table with a primary key and without partitions")
		return
	}
	if s.Concurrent && !slices.Contains(columns, table.KeyColumn()) {
		p.Change.GlobalIndexes, p.Change.Index = true, s.Idxname
	}
}

// Concurrently is CREATE INDEX, DROP INDEX or REINDEX CONCURRENTLY, taken apart as far as it takes to go on with it on the shards where it
// has not come to its end.
type Concurrently struct {
	Verb  string // of the command's tag
	Name  string // CREATE: of the index, in the schema of its table
	Index string // DROP, REINDEX INDEX: SQL for the index
	Table string // CREATE, REINDEX TABLE: SQL for the table
	// Like is a CREATE INDEX of the same definition on the table LikeTable, which is like Table.
	Like string
}

// The verbs of Concurrently.
const (
	CreateIndex = "CREATE INDEX"
	DropIndex   = "DROP INDEX"
	Reindex     = "REINDEX" // all shards do it once more
)

// LikeTable is a temporary table.
const LikeTable = "shardproxy_like"

// ReadConcurrently takes a statement apart, nil for all others, and for an index that gets its name from the shard.
func ReadConcurrently(sql string) *Concurrently {
	tree, err := pg.Parse(sql)
	if err != nil || len(tree.Stmts) != 1 {
		return nil
	}
	switch v := tree.Stmts[0].Stmt.GetNode().(type) {
	case *pg.Node_IndexStmt:
		s := v.IndexStmt
		if !s.Concurrent || s.Idxname == "" {
			return nil
		}
		c := &Concurrently{Verb: CreateIndex, Name: s.Idxname, Table: relationSQL(s.Relation)}
		s.Concurrent, s.IfNotExists = false, false
		s.Relation = &pg.RangeVar{Schemaname: "pg_temp", Relname: LikeTable, Inh: true, Relpersistence: "p"}
		if c.Like, err = pg.Deparse(tree); err != nil {
			return nil
		}
		return c
	case *pg.Node_DropStmt:
		if s := v.DropStmt; s.Concurrent && len(s.Objects) == 1 {
			return &Concurrently{Verb: DropIndex, Index: nameSQL(s.Objects[0])}
		}
	case *pg.Node_ReindexStmt:
		s := v.ReindexStmt
		concurrent := false
		for _, n := range s.Params {
			concurrent = concurrent || n.GetDefElem().GetDefname() == "concurrently" && sqltree.OptionOn(n.GetDefElem())
		}
		if !concurrent {
			return nil
		}
		c := &Concurrently{Verb: Reindex}
		switch s.Kind {
		case pg.ReindexObjectType_REINDEX_OBJECT_INDEX:
			c.Index = relationSQL(s.Relation)
		case pg.ReindexObjectType_REINDEX_OBJECT_TABLE:
			c.Table = relationSQL(s.Relation)
		}
		return c
	}
	return nil
}

func relationSQL(v *pg.RangeVar) string {
	if v.GetSchemaname() == "" {
		return topology.Identifier(v.GetRelname())
	}
	return topology.Identifier(v.Schemaname) + "." + topology.Identifier(v.Relname)
}

// nameSQL is relationSQL for an object of DROP.
func nameSQL(object *pg.Node) string {
	var parts []string
	for _, name := range sqltree.Names(object.GetList().GetItems()) {
		parts = append(parts, topology.Identifier(name))
	}
	return strings.Join(parts, ".")
}
