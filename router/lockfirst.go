package router

import (
	"slices"
	"strconv"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/sqltext"
	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// LockFirst is an UPDATE or DELETE in two steps. A write takes its snapshot only when it runs, so it cannot be part of a cut, but a query can. The query locks
// the rows that meet the condition, and leaves their locations in settings of the transaction. The write then changes exactly these rows.
type LockFirst struct {
	Lock  Text  // gives one row, which begins with the number of locked rows
	Write Owned // has the parameters and the result of the statement
}

// LockedMax is the number of rows whose locations a shard keeps, in about 25 MB. Lock stops at one more, and Write must then not be used.
const LockedMax = 1_000_000

// MayLockFirst asks whether the role may run LockFirst.Lock on the table $1, and gets the rows that a write would get.
const MayLockFirst = `SELECT pg_catalog.has_table_privilege(t, 'SELECT') AND pg_catalog.has_any_column_privilege(t, 'UPDATE')` +
	` AND NOT pg_catalog.row_security_active(t)
	AND NOT pg_catalog.current_setting('transaction_read_only')::pg_catalog.bool FROM pg_catalog.to_regclass($1) AS t`

// A sub-query hides the length of these arrays from the planner, which would not hash a long one.
const (
	lockedIn = "(SELECT pg_catalog.current_setting('shardproxy.locked_in')::pg_catalog.oid[])::pg_catalog.oid[]"
	lockedAt = "(SELECT pg_catalog.current_setting('shardproxy.locked_at')::pg_catalog.tid[])::pg_catalog.tid[]"
)

// lockedWrite holds the findings from which Template.LockFirst writes its texts.
type lockedWrite struct {
	name    string // of the written table, or its alias; quoted
	deletes bool
	again   bool // the write needs the condition too: for a join, or to pass over partitions
}

// planLockFirst notes whether the statement n has a LockFirst.
func (a *placer) planLockFirst(n *pg.Node) {
	t, u, d := a.t, n.GetUpdateStmt(), n.GetDeleteStmt()
	target, with, from, where := u.GetRelation(), u.GetWithClause(), u.GetFromClause(), u.GetWhereClause()
	if d != nil {
		target, with, from, where = d.Relation, d.WithClause, d.UsingClause, d.WhereClause
	}
	if target == nil || a.writesView || !t.Routing.Combine || len(t.Written) != 1 || !t.Written[0].Kind.ByKey() ||
		t.Following.Together || a.locks || a.cursor != "" ||
		with.GetRecursive() || !a.rewritable() {
		return
	}
	w := &lockedWrite{name: target.Relname, deletes: d != nil, again: len(from) > 0 || t.Written[0].Partitioned && !sqltree.Contains(where, isSubLink)}
	if target.Alias != nil {
		w.name = target.Alias.Aliasname
	}
	misleads := func(other *topology.Table) bool { // a view may be volatile, and FOR UPDATE OF takes no schema
		return len(from) > 0 && (other.Kind == topology.View || other != t.Written[0] && other.Name == w.name)
	}
	if !slices.ContainsFunc(t.Tables, misleads) && !slices.ContainsFunc(slices.Concat(with.GetCtes(), from, []*pg.Node{where}), a.cannotRepeat) {
		w.name, t.across.lockedWrite = identifier(w.name), w
	}
}

// cannotRepeat reports whether n writes, or calls a volatile function.
func (a *placer) cannotRepeat(n *pg.Node) bool {
	return sqltree.Contains(n, func(n *pg.Node) bool {
		if c := n.GetCommonTableExpr(); c != nil {
			return c.Ctequery.GetSelectStmt() == nil
		}
		return a.schema.Functions[sqltree.Last(sqltree.Names(n.GetFuncCall().GetFuncname()))].Volatility == topology.Volatile
	})
}

// LocksFirst reports whether the statement has a LockFirst.
func (t *Template) LocksFirst() bool { return t.across.lockedWrite != nil }

// LockFirst splits a statement that LocksFirst. sql is its text, or the Owned form of that.
func (t *Template) LockFirst(sql string) LockFirst {
	w, c := t.across.lockedWrite, readClauses(sql)
	of := func(s Span) string { return sql[s.Start:s.End] }
	lock := "SELECT pg_catalog.count(*), " + keepArray("locked_in", "o") + ", " + keepArray("locked_at", "c") + w.fromLocked(sql, c)

	// IS TRUE keeps the sub-query a hashed one. A condition that is not needed stays for the types of its parameters.
	locked := "((" + w.name + ".tableoid, " + w.name + ".ctid) IN (SELECT * FROM ROWS FROM (pg_catalog.unnest(" +
		lockedIn + "), pg_catalog.unnest(" + lockedAt + ")) AS u)) IS TRUE"
	before := "("
	if !w.again {
		before, locked = "(true OR (", w.name+".ctid = ANY ("+lockedAt+") AND "+locked
	}
	at, after := c.where, ") AND "+locked
	switch {
	case c.where == Span{}:
		at, before, after = Span{Start: c.end, End: c.end}, "", " WHERE "+locked
	case !w.again:
		after = ")" + after
	}
	return LockFirst{Lock: number(lock), Write: Owned{
		SQL: sql[:at.Start] + before + of(at) + after + sql[at.End:], from: sql,
		edits: [2]edit{{at: at.Start, added: len(before)}, {at: at.End, added: len(after)}},
	}}
}

// fromLocked returns a FROM clause that locks the rows of the write. Its columns are o and c, the location of each row.
func (w *lockedWrite) fromLocked(sql string, c writeClauses) string {
	of := func(s Span) string { return sql[s.Start:s.End] }
	rows, strength := "SELECT "+w.name+".tableoid AS o, "+w.name+".ctid AS c FROM "+of(c.target), "NO KEY UPDATE"
	if c.from != (Span{}) {
		rows += ", " + of(c.from)
	}
	if c.where != (Span{}) {
		rows += " WHERE " + of(c.where)
	}
	if w.deletes {
		strength = "UPDATE"
	}
	return " FROM (" + sql[:c.verb] + rows + " LIMIT " + strconv.Itoa(LockedMax+1) + " FOR " + strength + " OF " + w.name + ") AS q"
}

// keepArray returns the SQL that stores a column as an array in a setting, and gives no long value.
func keepArray(setting, column string) string {
	return "pg_catalog.set_config('shardproxy." + setting + "', COALESCE(pg_catalog.array_agg(" + column + ")::pg_catalog.text, '{}'), true) IS NULL"
}

// writeClauses has the positions in the text of an UPDATE or DELETE. A clause is without its keyword, and zero if the statement lacks it.
type writeClauses struct {
	verb                int // behind the WITH
	target, from, where Span
	end                 int // of the last token before RETURNING
}

// readClauses finds the clauses of an UPDATE or DELETE whose WITH is not recursive.
func readClauses(sql string) (c writeClauses) {
	t := tokens{Lexer: sqltext.Lexer{SQL: sql, StdStrings: true}, number: -1}
	var set Span
	var clause *Span
	last, depth := t, 0
	for t.advance(); t.kind != sqltext.TokEnd && !t.self(';'); t.advance() {
		next := clause
		switch {
		case t.self('('), t.self('['):
			depth++
		case t.self(')'), t.self(']'):
			depth--
		case depth > 0, last.kind == sqltext.TokPoint, last.is("as"):
		case clause == nil:
			if (t.is("update") || t.is("delete")) && (t.number == 0 || last.self(')')) {
				if c.verb, next = t.Start, &c.target; t.is("delete") {
					t.advance() // FROM
				}
			}
		case clause == &c.target && t.is("set") && c.target != (Span{}) && !last.is("only"):
			next = &set
		case clause == &c.target && t.is("using"), clause == &set && t.is("from") && !last.is("distinct"):
			next = &c.from
		case t.is("where"):
			next = &c.where
		case t.is("returning"):
			return c
		}
		if next == clause && clause != nil {
			if *clause == (Span{}) {
				clause.Start = t.Start
			}
			clause.End = t.Pos
		}
		clause, last, c.end = next, t, t.Pos
	}
	return c
}
