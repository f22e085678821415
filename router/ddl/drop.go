package ddl

import (
	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

func (p *Planner) drop(s *pg.DropStmt) {
	p.shared(s.RemoveType)
	if s.RemoveType == pg.ObjectType_OBJECT_TABLE {
		p.dropKeys(s)
	}
	if s.Concurrent {
		p.result.Scope, p.Change.GlobalIndexes = Bare, p.schema.HasEntries()
	}
}

// dropKeys has DROP TABLE drop the tables of keys too: see Truncate.
func (p *Planner) dropKeys(s *pg.DropStmt) {
	list := s.Objects
	for _, n := range list {
		parts := sqltree.Names(n.GetList().GetItems())
		v := &pg.RangeVar{Relname: sqltree.Last(parts)}
		if len(parts) > 1 {
			v.Schemaname = parts[len(parts)-2]
		}
		if table, _ := p.analysis.Table(v); table != nil {
			for _, keys := range p.schema.KeysOf(table) {
				s.Objects = append(s.Objects, pg.MakeListNode([]*pg.Node{pg.MakeStrNode(keys.Schema), pg.MakeStrNode(keys.Name)}))
				// Without the right, DROP TABLE gives the error.
				if view := p.schema.Tables[topology.TableName{Schema: keys.Schema, Name: keys.Name + topology.ChangeSuffix}]; view != nil {
					p.Change.Before = append(p.Change.Before,
						"DO "+topology.Literal("BEGIN DROP VIEW IF EXISTS "+view.SQL()+"; EXCEPTION WHEN insufficient_privilege THEN NULL; END"))
				}
			}
		}
	}
	if len(s.Objects) > len(list) {
		if len(list) == 1 {
			p.Change.Dropped = sqltree.Last(sqltree.Names(list[0].GetList().GetItems()))
		}
		p.Change.Instead = p.deparse(&pg.Node{Node: &pg.Node_DropStmt{DropStmt: s}})
	}
}

// Truncate plans TRUNCATE, and returns all tables that it empties. It adds the tables of keys that stand for a table in the foreign keys of others:
// so these keep it from being truncated, or are truncated with it.
func (p *Planner) Truncate(s *pg.TruncateStmt) []*topology.Table {
	var tables []*topology.Table
	for _, n := range s.Relations {
		if table, _ := p.analysis.Table(n.GetRangeVar()); table != nil {
			tables = append(tables, table)
		}
	}
	if s.Behavior == pg.DropBehavior_DROP_CASCADE {
		tables = p.schema.Referring(tables)
	}
	named := len(s.Relations)
	for _, table := range tables {
		for _, keys := range p.schema.KeysAbove(table) {
			v := &pg.RangeVar{Schemaname: keys.Schema, Relname: keys.Name, Inh: true, Relpersistence: "p"}
			s.Relations = append(s.Relations, &pg.Node{Node: &pg.Node_RangeVar{RangeVar: v}})
		}
	}
	if len(s.Relations) > named {
		p.Change.Instead = p.deparse(&pg.Node{Node: &pg.Node_TruncateStmt{TruncateStmt: s}})
	}
	return tables
}
