package router

import (
	"math"
	"slices"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/topology"
)

// Following is what a session must know of a statement whose rows may change their shard while it runs: see Relocate.
type Following struct {
	Waits    bool // it updates, deletes or locks rows, and PostgreSQL would go on with their newest versions; or it inserts what it reads
	Repeats  bool // it has no effect but to lock rows, and to write those that its command tag counts
	Together bool // the rows that it writes or locks leave a shard all at once, or not at all

	counts bool // it gives or writes at most one row for each unique value of its Try
}

// planFollowing completes Template.Following for the statement n.
func (a *placer) planFollowing(n *pg.Node) {
	t := a.t
	t.across.query = n.GetSelectStmt() != nil && len(t.Written) == 0
	plain := t.across.query || n.GetCopyStmt().GetQuery().GetSelectStmt() != nil && len(t.Written) == 0
	if u, d := n.GetUpdateStmt(), n.GetDeleteStmt(); u != nil || d != nil {
		plain = u.GetWithClause() == nil && d.GetWithClause() == nil && len(t.Written) == 1 && !t.Written[0].Triggers && (!a.writesView || a.visits == "")
	}
	if insert := n.GetInsertStmt(); insert != nil && len(a.sharded) > 1 && !t.Following.Waits {
		keys := t.Routing.keys
		plain = insert.WithClause == nil && len(t.Written) == 1 && !t.Written[0].Triggers && !a.writesView
		t.Following.Waits, t.Following.Together = true, t.Kind == Keyed && len(keys) == 1 && !keys[0].many()
	}
	t.Following.Repeats = plain && !t.Effects.Opaque && !t.Effects.Notifies && !t.Effects.Sets && !t.Traits.First && !t.Traits.Temporary && !t.State.Changes()
}

// IsQuery reports whether the statement is a SELECT without a write in its WITH. Such a statement may lock rows.
func (t *Template) IsQuery() bool { return t.across.query }

// noteFollowing notes what the proof of a Try shows about the rows of the statement n.
func (a *tryPlanner) noteFollowing(n *pg.Node) {
	f := &a.t.Following
	f.Together = a.try.Single || len(a.writes) == 1 && slices.Contains(a.byOneValue, a.writes[0].relation)
	f.counts = a.try.Direct && a.try.finder != nil && a.try.finder.Of == a.sharded[0].table && a.givesOwnRows(n)
}

// MayMissRows reports whether the statement works on rows that can change their shard. A table with triggers keeps its rows.
func (t *Template) MayMissRows() bool {
	return (t.Kind == Keyed || t.Kind == Scatter) && t.DDL == nil && !t.Routing.skips &&
		slices.ContainsFunc(t.Tables, func(table *topology.Table) bool { return table.Kind.ByKey() && !table.Triggers })
}

// EnoughRows returns the count of the statement's command tag from which on it has missed no row. It is math.MaxInt64 if no count proves that.
func (t *Template) EnoughRows(a *Args) int64 {
	f := t.Following
	if f.Waits && f.Together && f.Repeats {
		return 1
	}
	if !f.counts || t.Kind != Keyed {
		return math.MaxInt64
	}
	values := t.across.try.entries(a)
	if len(values) == 0 {
		return math.MaxInt64
	}
	missing := func(e Entry) bool {
		keys, known := a.Entries.Known[e]
		return known && len(keys) == 0
	}
	return int64(len(slices.DeleteFunc(values, missing)))
}

// LeadToRows reports whether a look-up has found an entry.
func (e *Entries) LeadToRows() bool {
	for _, keys := range e.Known {
		if len(keys) > 0 {
			return true
		}
	}
	return false
}

// Trail is where entries have led one part of a statement.
type Trail struct {
	Tables []*topology.Table
	Shards []topology.ShardID

	rows   int  // to which the entries lead
	counts bool // see lookup.counts
}

func (t *Trail) add(table *topology.Table, shard topology.ShardID) {
	if t.rows++; table.Triggers { // it keeps its rows
		return
	}
	if t.Shards = addShard(t.Shards, 0, shard); !slices.Contains(t.Tables, table) {
		t.Tables = append(t.Tables, table)
	}
}

// MayLack reports whether a part that has given so many rows may lack one that has changed its shard since the look-up.
func (t *Trail) MayLack(rows int) bool { return len(t.Shards) > 0 && (!t.counts || rows < t.rows) }
