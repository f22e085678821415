package router

import (
	"slices"
	"strings"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/topology"
)

// The rows of single tables are on the first shard (topology.Single). A statement that uses them runs there, or its last step does.

// usesSingle notes that the statement needs the first shard for the rows of single tables. what names the table or function.
func (a *findings) usesSingle(what string) {
	if !a.t.Single {
		a.t.Single, a.singleBy = true, what
	}
	a.primary(what + " is on the first shard")
	a.alone(what + " is on the first shard")
	a.diverge(what + " is on the first shard")
}

// trusts reports whether a routine may do what the proxy cannot see, since its schema has only single tables. It then runs on the first shard.
func (a *reader) trusts(r *routine) bool {
	if !a.schema.OnlySingle(r.schema) || a.namesSharded(r) {
		return false
	}
	a.usesSingle(r.name)
	a.t.Write, a.t.Hides = true, true
	a.t.Schema = a.t.Schema || definesInText(r.text)
	return true
}

// namesSharded reports whether a query that can be read in a routine names a sharded table.
func (a *catalog) namesSharded(r *routine) (found bool) {
	a.queries(r, func(n *pg.Node) {
		found = found || contains(n, func(n *pg.Node) bool {
			if n.GetRangeVar() == nil {
				return false
			}
			table, _ := a.table(n.GetRangeVar())
			return table != nil && table.Kind == topology.Sharded
		})
	})
	return found
}

// definesInText reports whether the body of a routine has the beginning of DDL, also within a string.
func definesInText(definition string) bool {
	words := strings.FieldsFunc(strings.ToLower(definition), func(r rune) bool { return (r < 'a' || r > 'z') && r != '_' })
	return len(words) > 0 && slices.ContainsFunc(words[1:], func(w string) bool { return w == "create" || w == "alter" || w == "drop" })
}

// placeSingle places a statement that uses single tables, and writes no reference table. The rows of sharded tables are gathered on the first shard.
func (a *placer) placeSingle() {
	t := a.t
	for _, l := range t.Lends { // the sequences are there, too
		a.drawn = append(a.drawn, l.Sequence)
	}
	t.Lends = nil
	switch {
	case t.Temporary:
		a.refuse(&Error{
			Code: codeNotSupported, Message: a.singleBy + " is on the first shard, and temporary tables may be on another one",
			Hint: "Read the rows first, or copy them by INSERT … SELECT.",
		})
	case len(a.sharded) == 0:
		t.Kind, t.First = Any, true
	case a.gatherForSingle():
		t.Kind, t.Combine, t.First = Scatter, true, true
	default:
		a.refuse(&Error{
			Code: codeNotSupported, Message: a.singleBy + " is on the first shard, and the rows of " + quoteName(a.sharded[0].table.Name) + " may be on others",
			Hint: "Use a statement for each of them, in one transaction. A trigger can add a job by INSERT or PERFORM.",
		})
	}
}

// gatherForSingle is gather for a last step on the first shard. Its functions may write single tables there, lock their rows, and notify.
func (a *placer) gatherForSingle() bool {
	t := a.t
	write, first, locks := t.Write, t.First, a.locks
	t.Write, t.First, a.locks = false, false, false
	gathered := !t.Schema && a.gather()
	t.Write, t.First, a.locks = write, first, locks
	return gathered
}

// readCatalogOfFirst has the first shard answer questions about the schema, if it has tables that the others lack. Otherwise pg_dump would leave these out.
// It also answers those about replication slots: only there has a stream over all shards the name that its consumer knows.
func (a *analysis) readCatalogOfFirst() {
	t := a.t
	if t.Kind != Any || t.First || len(t.Tables) > 0 || a.temporaries != nil || t.Temporary || a.env.Bound {
		return
	}
	text := strings.ToLower(a.sql)
	asks := func(word string) bool { return strings.Contains(text, word) }
	t.First = asks("pg_replication_slots") ||
		slices.ContainsFunc([]string{"pg_", "regclass", "regtype", "information_schema", ownSchema}, asks) && len(a.schema.Unshared()) > 0
}

// definesUnshared reads a statement about tables that only the first shard has, and reports whether n is one.
func (a *definer) definesUnshared(n *pg.Node) bool {
	list, count := changed(n), 0
	for _, v := range list {
		if table, _ := a.table(v); table != nil && table.Unshared {
			count++
		}
	}
	lock := n.GetLockStmt()
	if count == 0 || count < len(list) && lock.GetMode() != accessShare { // for that lock one shard is enough: see ddl
		return false
	}
	t := a.t
	t.Kind, t.First, t.Single, t.Block = Any, true, true, lock != nil
	t.Schema = lock == nil && n.GetTruncateStmt() == nil && n.GetVacuumStmt() == nil
	return true
}

// markSingle gives a new single table its mark, and also any other table in a schema for single tables. Without a mark it would have no fence when the
// schema is read next, and count as topology.Table.Unshared.
func (a *definer) markSingle(d *definition, parent *topology.Table) {
	switch {
	case !a.schema.Fenced || a.t.Mark != nil || a.schema.Tables[d.name] != nil:
	case d.kind == topology.Single:
		a.t.Mark = &TableMark{d.name, topology.SingleMark}
	case parent == nil && a.schema.Rules.SingleSchema(d.name.Schema):
		a.t.Mark = &TableMark{d.name, topology.MarkOf(d.key)}
	}
}

// referToSingle refuses a foreign key from rows that may be on other shards to a single table.
func (a *definer) referToSingle(d *definition, parent *topology.Table) {
	if parent.Kind == topology.Single && d.kind != topology.Single {
		a.refuse(&Error{
			Code:    codeNotSupported,
			Message: "the foreign key from " + quoteName(d.name.Name) + " cannot refer to " + quoteName(parent.Name) + ", whose rows only the first shard has",
			Hint:    "Leave the foreign key out, or give both tables the same place before they are made: shardctl table add --single, or --reference.",
		})
	}
}

// tiedToSingle gives a table that must get the new place first, since only single tables may refer to single tables. It gives nil if there is none.
func (a *catalog) tiedToSingle(p *Place) *topology.Table {
	if p.Key == topology.SingleKey {
		for _, other := range a.schema.Referring([]*topology.Table{p.Table})[1:] {
			if other.Kind != topology.Single && other.Schema != topology.IndexSchema {
				return other
			}
		}
		return nil
	}
	for i := range p.Table.ForeignKeys {
		if parent := a.schema.ParentOf(&p.Table.ForeignKeys[i]); parent != nil && parent != p.Table && parent.Kind == topology.Single {
			return parent
		}
	}
	return nil
}

func isSingle(table string) string {
	return "table " + quoteName(table) + " is a single table, as for a job queue: the first shard has all of its rows"
}
