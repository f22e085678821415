package ddl

import (
	"slices"

	"shardproxy/topology"
)

// commentSingle gives a new single table its placement comment, and also any other table in a schema for single tables. Without the comment
// it would have no fence when the schema is read next, and count as topology.Table.Unshared.
func (p *Planner) commentSingle(d *definition, parent *topology.Table) {
	switch {
	case p.Change.PlacementComment != nil || p.schema.Tables[d.name] != nil:
	case d.kind.OnFirstShard():
		p.Change.PlacementComment = &PlacementComment{d.name, topology.SingleComment}
	case parent == nil && p.schema.Rules.SingleSchema(d.name.Schema):
		p.Change.PlacementComment = &PlacementComment{d.name, topology.PlacementCommentOf(d.key)}
	}
}

// referToSingle refuses a foreign key from rows that may be on other shards to a single table.
func (p *Planner) referToSingle(d *definition, parent *topology.Table) {
	if parent.Kind.OnFirstShard() && !d.kind.OnFirstShard() {
		p.refuse("the foreign key from "+quoteName(d.name.Name)+" cannot refer to "+quoteName(parent.Name)+", whose rows only the first shard has",
			"Leave the foreign key out, or give both tables the same place before they are made: shardctl table add --single, or --reference.")
	}
}

// tiedToSingle gives a table that must get the new place first, since only single tables may refer to single tables. It gives nil if there is none.
func (p *Planner) tiedToSingle(change *PlacementChange) *topology.Table {
	parts := p.schema.WithParts(change.Table)
	if change.To.Kind().OnFirstShard() {
		for _, other := range p.schema.Referring(parts)[len(parts):] {
			if !other.Kind.OnFirstShard() && other.Schema != topology.IndexSchema {
				return other
			}
		}
		return nil
	}
	for _, t := range parts {
		for i := range t.ForeignKeys {
			if parent := p.schema.ParentOf(&t.ForeignKeys[i]); parent != nil && !slices.Contains(parts, parent) && parent.Kind.OnFirstShard() {
				return parent
			}
		}
	}
	return nil
}

func isSingle(table string) string {
	return "table " + quoteName(table) + " is a single table, as for a job queue: the first shard has all of its rows"
}
