package gain

import (
	"cmp"
	"fmt"
	"slices"

	"shardproxy/topology"
)

// Limits say when a reference table gets an alarm. 0 is no limit.
type Limits struct {
	Writes int64 // statements within WritesSpan
	Bytes  int64 // of one copy
}

// The reasons for an alarm, as the metrics name them.
const (
	Written = "written"
	Large   = "large"
)

// Hint says what to do about an alarm.
const Hint = "shardctl advise finds a placement for it, and shardctl table apply makes the change while clients work."

// Table is a table of users with what it costs.
type Table struct {
	*topology.Table
	Bytes  int64 // with indexes and partitions: on all shards, or of one copy of a reference table; -1: not known
	Writes int64 // statements within WritesSpan
	Alarms []Alarm
}

// Alarm says why a table should not stay a reference table.
type Alarm struct {
	Reason string // Written or Large
	Text   string // for people
}

// tablesOf lists the tables without their partitions: first those with an alarm, then by writes and by size.
func tablesOf(snap *topology.Snapshot, load *Load, found sizes, limits Limits) (list []Table) {
	shares := keyShares(snap)
	for _, t := range snap.Schema.Tables {
		if !t.Placed() || t.Parent != (topology.TableName{}) || topology.IsOwnSchema(t.Schema) {
			continue
		}
		table := Table{Table: t, Bytes: found.of(snap, shares, t), Writes: load.Writes[t.SQL()]}
		table.Alarms = limits.alarms(&table)
		list = append(list, table)
	}
	slices.SortFunc(list, func(a, b Table) int {
		return cmp.Or(len(b.Alarms)-len(a.Alarms), cmp.Compare(b.Writes, a.Writes), cmp.Compare(b.Bytes, a.Bytes), a.Compare(b.TableName))
	})
	return list
}

func (l Limits) alarms(t *Table) (list []Alarm) {
	if !t.Kind.Replicated() {
		return nil
	}
	if l.Writes > 0 && t.Writes > l.Writes {
		list = append(list, Alarm{Written, fmt.Sprintf("written %d times in %.0f minutes, each time on every shard", t.Writes, WritesSpan.Minutes())})
	}
	if l.Bytes > 0 && t.Bytes > l.Bytes {
		list = append(list, Alarm{Large, "takes " + Size(t.Bytes) + " on every shard"})
	}
	return list
}

// Size returns a number of bytes for people, in the units of pg_size_pretty.
func Size(bytes int64) string {
	units := []string{"bytes", "kB", "MB", "GB", "TB"}
	for len(units) > 1 && bytes >= 10<<10 {
		bytes, units = (bytes+512)>>10, units[1:]
	}
	return fmt.Sprint(bytes, " ", units[0])
}
