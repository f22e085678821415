package ddl

import (
	"slices"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/topology"
)

// rename reads ALTER … RENAME.
func (p *Planner) rename(s *pg.RenameStmt) {
	p.shared(s.RenameType)
	table := p.renamed(s.Relation)
	if table == nil || !table.Placed() {
		return
	}
	d := &definition{name: table.TableName, kind: table.Kind, key: table.KeyColumn(), columns: slices.Clone(table.Columns)}
	switch s.RenameType {
	case pg.ObjectType_OBJECT_TABLE:
		d.name.Name, p.Change.Renamed = s.Newname, table
	case pg.ObjectType_OBJECT_COLUMN:
		if s.Subname == d.key {
			d.key = s.Newname
		}
		for i := range d.columns {
			if d.columns[i].Name == s.Subname {
				d.columns[i].Name = s.Newname
			}
		}
	default:
		return
	}
	p.Change.Renames = d.name
	p.samePlacement(table, d)
}

// renamed finds and mentions the table that gets another name. It is nil if the statement renames something else.
func (p *Planner) renamed(v *pg.RangeVar) *topology.Table {
	table, _ := p.analysis.Table(v)
	if table != nil {
		p.analysis.Mention(table)
	}
	return table
}

// moveToSchema reads ALTER … SET SCHEMA.
func (p *Planner) moveToSchema(s *pg.AlterObjectSchemaStmt) {
	table := p.renamed(s.Relation)
	if table == nil || !table.Placed() {
		return
	}
	d := &definition{name: topology.TableName{Schema: s.Newschema, Name: table.Name}, kind: table.Kind, key: table.KeyColumn(), columns: table.Columns}
	p.Change.Renames, p.Change.Renamed = d.name, table
	p.samePlacement(table, d)
}
