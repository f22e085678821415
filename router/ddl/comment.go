package ddl

import (
	"slices"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// commentOnKey keeps a user's comment on a foreign key apart from the proxy's comments, which have the same place in the shards:
// topology.ColocationComment and DeferrableComment. The comment goes to a trigger that PostgreSQL has made for the foreign key.
// The views of the catalogs show it as that of the foreign key.
func (p *Planner) commentOnKey(s *pg.CommentStmt) {
	parts := sqltree.Names(s.Object.GetList().GetItems())
	if s.Objtype != pg.ObjectType_OBJECT_TABCONSTRAINT || len(parts) < 2 {
		return
	}
	v := &pg.RangeVar{Relname: parts[len(parts)-2], Schemaname: sqltree.Last(parts[:len(parts)-2])}
	table := p.changed(v)
	if table == nil {
		return
	}
	at := slices.IndexFunc(table.ForeignKeys, func(f topology.ForeignKey) bool { return f.Name == sqltree.Last(parts) })
	if at < 0 {
		return
	}
	f, stays := &table.ForeignKeys[at], s.Comment
	switch {
	case f.Colocation:
		stays = topology.ColocationComment
	case f.UserDeferrable:
		stays = topology.DeferrableComment
	case stays == topology.ColocationComment, stays == topology.DeferrableComment:
		stays = ""
	}
	p.Change.After = append(p.Change.After, KeyComment(table, f.Name, s.Comment),
		"COMMENT ON CONSTRAINT "+topology.Identifier(f.Name)+" ON "+table.SQL()+" IS "+topology.Literal(stays))
}

// KeyComment returns the SQL that stores the comment of a user on a foreign key.
func KeyComment(table *topology.Table, name, comment string) string {
	return "DO " + topology.Literal(`DECLARE command text; BEGIN
		FOR command IN SELECT pg_catalog.format('COMMENT ON TRIGGER %I ON %s IS %L', t.tgname, t.tgrelid::pg_catalog.regclass, `+topology.Literal(comment)+`)
			FROM pg_catalog.pg_constraint c JOIN pg_catalog.pg_trigger t ON t.tgconstraint = c.oid AND t.tgrelid = c.conrelid
			WHERE c.conrelid = `+topology.Literal(table.SQL())+`::pg_catalog.regclass AND c.conname = `+topology.Literal(name)+` ORDER BY t.oid LIMIT 1 LOOP
			EXECUTE command;
		END LOOP;
	END`)
}
