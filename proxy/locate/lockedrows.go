package locate

import (
	"slices"

	"shardproxy/router"
	"shardproxy/shard/globalindex"
	"shardproxy/topology"
)

// LockedRows has the shards of rows that the transaction has written, by their entries. Nobody else can move these rows,
// so their new children need no look-up. The children's foreign key still checks the shard.
type LockedRows map[lockedEntry]topology.ShardID

type lockedEntry struct {
	entries string
	place   int64
}

// lockedMax bounds the memory of a transaction. Children follow their parent soon, so the older rows are forgotten.
const lockedMax = 1000

// Note adds a row.
func (l *LockedRows) Note(entries string, place int64, shard topology.ShardID) {
	if *l == nil || len(*l) >= lockedMax {
		*l = LockedRows{}
	}
	(*l)[lockedEntry{entries, place}] = shard
}

// Has reports whether the row of an entry is locked on a shard.
func (l *LockedRows) Has(e router.Entry, shard topology.ShardID) bool {
	on, known := (*l)[lockedEntry{e.Entries.Name, e.Place}]
	return known && on == shard
}

// Forget forgets all rows.
func (l *LockedRows) Forget() { *l = nil }

// BeginStatement forgets all rows, unless the statement only inserts, reads, or sets or releases a savepoint.
func (l *LockedRows) BeginStatement(t *router.Template) {
	reads := (t.Kind == router.Any || t.Kind == router.Keyed || t.Kind == router.Scatter) && !t.Traits.Write
	if verb := t.Utility.Tx.Verb; !reads && t.Kind != router.Insert && verb != router.Savepoint && verb != router.Release {
		l.Forget()
	}
}

// NoteWritten notes the rows of reported entries as locked. stay says that the current statement has written these rows, and will not take them back itself.
func (s *Locator) NoteWritten(reported []globalindex.EntryChange, stay bool) {
	switch {
	case slices.ContainsFunc(reported, func(e globalindex.EntryChange) bool { return e.Gone }): // a row that moves takes its children along
		s.Locked.Forget()
	case stay && !s.stmt.Attempt.OnlyStatement && s.stmt.Attempt.Savepoints == 0 && len(reported) <= lockedMax:
		for _, e := range reported {
			s.Locked.Note(e.Entries, e.Place, e.From)
		}
	}
}
