package router

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/sqltext"
	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// Confinement says which rows a query sees of one table. The zero value leaves the table as it is.
type Confinement struct {
	Where   string   // a condition on its rows
	Instead string   // a query that takes its place
	Columns []string // the columns of a COPY without a list; needed with Where
	Spread  bool     // other shards have further rows of the table
}

// Confined is the text of a simple Query or a Parse, for one shard.
type Confined struct {
	SQL     string
	Control bool // SQL begins or ends a transaction, or changes a setting
	Spread  bool // SQL reads a table that is Spread
	Scan    bool // SQL only lists rows of one table. So the answers of several shards can be joined end to end
	Shared  bool // SQL changes a publication, or calls a function for consumers of changes: the first shard cannot answer for all
	Binary  bool // SQL is COPY … TO in binary format
}

// Confine rewrites the queries in sql so that they see only some rows. It is for the first copy of a consumer of changes, which bypasses plans.
// of gets each table as it is written, perhaps without a schema, and the SQL name of its rows. A text that cannot be parsed stays as it is:
// the shard reports the error.
func Confine(sql string, of func(table topology.TableName, rows string) (Confinement, error)) (Confined, error) {
	if err := sqltext.Guard(sql, true, sqltext.MaxTokensCeiling); err != nil {
		return Confined{}, &Error{Code: err.Code, Message: err.Message}
	}
	tree, err := pg.Parse(sql)
	if err != nil {
		return Confined{SQL: sql}, nil
	}
	c := confiner{of: of, result: Confined{SQL: sql}}
	for _, raw := range tree.Stmts {
		c.result.Shared = c.result.Shared || sqltree.Contains(raw.Stmt, concernsAllShards)
		c.statement(raw.Stmt)
	}
	c.result.Scan = c.result.Scan && len(tree.Stmts) == 1
	if c.err == nil && c.changed > 0 {
		c.result.SQL, c.err = pg.Deparse(tree)
	}
	return c.result, c.err
}

type confiner struct {
	of      func(topology.TableName, string) (Confinement, error)
	result  Confined
	ctes    []string
	changed int
	err     error
}

func (c *confiner) statement(n *pg.Node) {
	switch v := n.Node.(type) {
	case *pg.Node_TransactionStmt, *pg.Node_VariableSetStmt:
		c.result.Control = true
		return
	case *pg.Node_SelectStmt:
		c.result.Scan = onlyLists(v.SelectStmt)
	case *pg.Node_CopyStmt:
		if v.CopyStmt.IsFrom {
			return
		}
		c.copyOut(v.CopyStmt)
	case *pg.Node_DeclareCursorStmt, *pg.Node_PrepareStmt:
	default:
		return
	}
	sqltree.Transform(n.ProtoReflect(), func(n *pg.Node) (*pg.Node, bool) {
		if cte := n.GetCommonTableExpr(); cte != nil {
			c.ctes = append(c.ctes, cte.Ctename)
		}
		return nil, false
	})
	sqltree.Transform(n.ProtoReflect(), c.table)
}

// copyOut gives COPY of a table a query, if the table is confined.
func (c *confiner) copyOut(s *pg.CopyStmt) {
	if r := s.Relation; r != nil {
		found := c.ask(r)
		if found.Where == "" {
			c.result.Scan = true
		} else {
			columns := slices.Clone(found.Columns)
			if len(s.Attlist) > 0 {
				columns = columns[:0]
			}
			for _, n := range s.Attlist {
				columns = append(columns, n.GetString_().GetSval())
			}
			for i := range columns {
				columns[i] = topology.Identifier(columns[i])
			}
			s.Query = sqltree.Parse("SELECT " + strings.Join(columns, ", "))
			r.Inh = false
			s.Query.GetSelectStmt().FromClause, s.Relation, s.Attlist = []*pg.Node{{Node: &pg.Node_RangeVar{RangeVar: r}}}, nil, nil
		}
	}
	c.result.Scan = c.result.Scan || onlyLists(s.Query.GetSelectStmt())
	for _, n := range s.Options {
		switch option := n.GetDefElem(); option.GetDefname() {
		case "header":
			c.result.Scan = false
		case "format":
			c.result.Binary = option.Arg.GetString_().GetSval() == "binary"
		}
	}
}

func (c *confiner) ask(r *pg.RangeVar) Confinement {
	found, err := c.of(topology.TableName{Schema: r.Schemaname, Name: r.Relname}, topology.Identifier(cmp.Or(r.GetAlias().GetAliasname(), r.Relname)))
	c.err, c.result.Spread = cmp.Or(c.err, err), c.result.Spread || found.Spread
	return found
}

// table confines a table in FROM. With a condition it becomes a join with one row that has no columns, so its names and rights stay as they are.
func (c *confiner) table(n *pg.Node) (*pg.Node, bool) {
	if sampled := n.GetRangeTableSample().GetRelation().GetRangeVar(); sampled != nil { // the deparser takes whatever stands there for a table
		if found := c.ask(sampled); found.Where != "" || found.Instead != "" {
			c.err = &Error{Code: codeNotSupported, Message: "TABLESAMPLE is not supported on a connection for changes"}
		}
		return n, true
	}
	r := n.GetRangeVar()
	if r == nil || r.Schemaname == "" && slices.Contains(c.ctes, r.Relname) {
		return n, n.GetLockingClause() != nil
	}
	switch found := c.ask(r); {
	case found.Instead != "":
		c.changed++
		n = selectOf("SELECT FROM (" + found.Instead + ") AS " + topology.Identifier(r.Relname)).FromClause[0]
		n.GetRangeSubselect().Alias = cmp.Or(r.Alias, n.GetRangeSubselect().Alias)
	case found.Where != "":
		c.changed++
		join := selectOf("SELECT FROM t JOIN (SELECT) AS shardproxy_" + strconv.Itoa(c.changed) + " ON " + found.Where).FromClause[0]
		join.GetJoinExpr().Larg, n = n, join
	}
	return n, true
}

// onlyLists reports whether each row of a query comes from one row of one table, in any order.
func onlyLists(s *pg.SelectStmt) bool {
	if s == nil || len(s.FromClause) != 1 || s.FromClause[0].GetRangeVar() == nil || s.WithClause != nil || s.HavingClause != nil ||
		s.LimitCount != nil || s.LimitOffset != nil || len(s.DistinctClause)+len(s.GroupClause)+len(s.SortClause) > 0 {
		return false
	}
	lists := true
	for i, part := range append([]*pg.Node{s.WhereClause}, s.TargetList...) {
		transformed(part, func(n *pg.Node) (*pg.Node, bool) {
			// In the list of columns, a function may be an aggregate.
			lists = lists && n.GetSubLink() == nil && (i == 0 || n.GetFuncCall() == nil && n.GetJsonArrayAgg() == nil && n.GetJsonObjectAgg() == nil)
			return nil, false
		})
	}
	return lists
}
