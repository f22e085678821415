package router

import (
	"slices"
	"strings"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/ddl"
	"shardproxy/router/sqltree"
)

// The rows of single tables are on the first shard (topology.Single). A statement that uses them runs there, or its final step does.

// usesSingle notes that the statement needs the first shard for the rows of single tables. what names the table or function.
func (a *findings) usesSingle(what string) {
	if !a.t.Traits.Single {
		a.t.Traits.Single, a.singleBy = true, what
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
	a.buildsSQL()
	a.t.Traits.Write, a.t.Effects.Opaque = true, true
	a.t.Traits.Schema = a.t.Traits.Schema || definesInText(r.text)
	return true
}

// buildsSQL sets Effects.Builds. The check needs a transaction, as a report does.
func (a *findings) buildsSQL() {
	if !a.env.Bound {
		a.t.Effects.Builds, a.t.Effects.Reports = true, true
	}
}

// namesSharded reports whether a query that can be read in a routine names a sharded table.
func (a *catalog) namesSharded(r *routine) (found bool) {
	a.queries(r, func(n *pg.Node) {
		found = found || sqltree.Contains(n, func(n *pg.Node) bool {
			if n.GetRangeVar() == nil {
				return false
			}
			table, _ := a.table(n.GetRangeVar())
			return table != nil && table.Kind.ByKey()
		})
	})
	return found
}

// placeSingle places a statement that uses single tables, and writes no reference table. The rows of sharded tables are gathered on the first shard.
func (a *placer) placeSingle() {
	t := a.t
	for _, l := range t.Effects.Reservations { // the sequences are there, too
		a.drawn = append(a.drawn, l.Sequence)
	}
	t.Effects.Reservations = nil
	switch {
	case t.Traits.Temporary:
		a.refuse(&Error{
			Code: codeNotSupported, Message: a.singleBy + " is on the first shard, and temporary tables may be on another one",
			Hint: "Read the rows first, or copy them by INSERT … SELECT.",
		})
	case len(a.sharded) == 0:
		t.Kind, t.Traits.First = Any, true
	case a.gatherForSingle():
		t.Kind, t.Routing.Combine, t.Traits.First = Scatter, true, true
	default:
		a.refuse(&Error{
			Code: codeNotSupported, Message: a.singleBy + " is on the first shard, and the rows of " + quoteName(a.sharded[0].table.Name) + " may be on others",
			Hint: "Use a statement for each of them, in one transaction. A trigger can add a job by INSERT or PERFORM.",
		})
	}
}

// gatherForSingle is gather for a final step on the first shard. Its functions may write single tables there, lock their rows, and notify.
func (a *placer) gatherForSingle() bool {
	t := a.t
	write, first, locks := t.Traits.Write, t.Traits.First, a.locks
	t.Traits.Write, t.Traits.First, a.locks = false, false, false
	gathered := !t.Traits.Schema && a.gather()
	t.Traits.Write, t.Traits.First, a.locks = write, first, locks
	return gathered
}

// readCatalogOfFirst has the first shard answer questions about the schema, if it has tables or enabled event triggers that the others may lack.
// Otherwise pg_dump would leave these out. It also answers those about replication slots:
// only there has a stream over all shards the name that its consumer knows. And only there do sequences count.
func (a *analysis) readCatalogOfFirst() {
	t := a.t
	if t.Kind != Any || t.Traits.First || len(t.Tables) > 0 || a.temporaries != nil || t.Traits.Temporary || a.env.Bound {
		return
	}
	text := strings.ToLower(a.sql)
	asks := func(word string) bool { return strings.Contains(text, word) }
	t.Traits.First = asks("pg_replication_slots") || asks("pg_sequences") || asks("pg_sequence_last_value") ||
		slices.ContainsFunc([]string{"pg_", "regclass", "regtype", "information_schema", ddl.OwnSchema}, asks) &&
			len(a.schema.Unshared())+len(a.schema.EventFunctions()) > 0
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
	if count == 0 || count < len(list) && lock.GetMode() != accessShare { // for that lock one shard is enough: see definer.definition
		return false
	}
	t := a.t
	t.Kind, t.Traits.First, t.Traits.Single, t.Traits.Block = Any, true, true, lock != nil
	t.Traits.Schema = lock == nil && n.GetTruncateStmt() == nil && n.GetVacuumStmt() == nil
	return true
}
