package admin

import (
	"cmp"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"shardproxy/admin/form"
	"shardproxy/proxy/cluster/heat"
	"shardproxy/topology"
)

// heatRows is how many keys, ranges or statements a command lists.
const heatRows = 50

// heatVerbs returns the verbs that show which shards, keys and statements cause the load of this proxy.
func heatVerbs() []verb {
	return []verb{
		show(
			"SHOW HOT SHARDS", "statements with keys through this proxy, by shard; sampled, of the last minute",
			"shard per_s# percent", (*Console).showHotShards,
		),
		show(
			"SHOW HOT RANGES", "the key ranges that this proxy sends most statements to, and what a split would bring",
			"start shard per_s# percent effect command", (*Console).showHotRanges,
		),
		show(
			"SHOW HOT KEYS", "the keys that this proxy sends most statements for, and what ISOLATE would bring",
			"table key hash_hex shard per_s# percent effect command", (*Console).showHotKeys,
		),
		show(
			"SHOW SCATTERS", "statements that this proxy ran on several shards in the last minutes, and why; the most time first",
			"calls# shards# mean_ms total_ms# statement reason hint", (*Console).showScatters,
		),
		show(
			"SHOW SLOW", "the slowest kinds of statements through this proxy in the last minutes; sampled",
			"calls# mean_ms max_ms total_ms# kind statement", (*Console).showSlow,
		),
	}
}

// load is the heat of the keys on the current map.
type load struct {
	*heat.Picture
	snap *topology.Snapshot
}

func (c *Console) load() load {
	snap := c.src.Snapshot()
	return load{c.cfg.Heat.Keys.Picture(snap, time.Now()), snap}
}

// name returns the name of a shard, or a placeholder for a shard that does not exist yet.
func (l load) name(id topology.ShardID) string {
	if id == heat.NewShard {
		return "NEW_SHARD"
	}
	return l.snap.Shards[id].Name
}

// figures returns the columns shard, per_s and percent.
func (l load) figures(shard topology.ShardID, n int) []any {
	return []any{l.name(shard), rounded(l.PerSecond(n)), fmt.Sprintf("%.1f", l.Percent(n))}
}

// effect describes how a move would change the source's and the target's share of the load.
func (l load) effect(from topology.ShardID, r heat.Relief) string {
	if r.Load == 0 {
		return "a move would bring little"
	}
	change := func(name string, before, by int) string {
		return fmt.Sprintf("%s from %.1f%% to %.1f%%", name, l.Percent(before), l.Percent(before+by))
	}
	target := fmt.Sprintf("a new shard gets %.1f%%", l.Percent(r.Load))
	if r.To != heat.NewShard {
		target = change(l.name(r.To), l.Shards[r.To], r.Load)
	}
	return change(l.name(from), l.Shards[from], -r.Load) + ", " + target
}

func (c *Console) showHotShards() (rows [][]any) {
	l := c.load()
	var used []topology.ShardID
	for id, n := range l.Shards {
		if n > 0 {
			used = append(used, topology.ShardID(id))
		}
	}
	slices.SortStableFunc(used, func(a, b topology.ShardID) int { return l.Shards[b] - l.Shards[a] })
	for _, id := range used {
		rows = append(rows, l.figures(id, l.Shards[id]))
	}
	return rows
}

func (c *Console) showHotRanges() (rows [][]any) {
	l := c.load()
	for _, r := range l.Ranges(heatRows) {
		var command any
		switch start := "0x" + hashText(r.Start); {
		case r.Relief.Load == 0:
		case r.Cut == r.Start:
			command = form.Shardctl("move", start, "--to", l.name(r.Relief.To), "--plan")
		default:
			command = form.Shardctl("split", start, "--at", "0x"+hashText(r.Cut), "--to", l.name(r.Relief.To), "--plan")
		}
		rows = append(rows, slices.Concat([]any{hashText(r.Start)}, l.figures(r.Shard, r.Load), []any{l.effect(r.Shard, r.Relief), command}))
	}
	return rows
}

func (c *Console) showHotKeys() (rows [][]any) {
	l := c.load()
	for _, k := range l.Keys(heatRows) {
		var table, key, command any
		if k.Table != nil {
			name := typedName(k.Table.TableName)
			table, key = name, strings.ToValidUTF8(k.Text, "\uFFFD")
			if k.Relief.Load > 0 {
				command = form.Shardctl("isolate", "--table", name, "--key", k.Text, "--to", l.name(k.Relief.To), "--plan")
			}
		}
		rows = append(rows, slices.Concat([]any{table, key, hashText(k.Hash)}, l.figures(k.Shard, k.Load), []any{l.effect(k.Shard, k.Relief), command}))
	}
	return rows
}

func (c *Console) showScatters() (rows [][]any) {
	for _, s := range c.cfg.Heat.Statements.List(time.Now()) {
		if !s.Scatter || len(rows) == heatRows {
			continue
		}
		var reason, hint any
		if s.Why != nil {
			reason, hint = s.Why.Message, orNull(s.Why.Hint)
		}
		rows = append(rows, []any{rounded(s.Calls), rounded(s.Shards / s.Calls), millis(s.Seconds / s.Calls), rounded(1000 * s.Seconds), s.Shape, reason, hint})
	}
	return rows
}

func (c *Console) showSlow() (rows [][]any) {
	list := c.cfg.Heat.Statements.List(time.Now())
	slices.SortStableFunc(list, func(a, b heat.Statement) int { return cmp.Compare(b.Seconds/b.Calls, a.Seconds/a.Calls) })
	for _, s := range list[:min(len(list), heatRows)] {
		rows = append(rows, []any{
			rounded(s.Calls), millis(s.Seconds / s.Calls), millis(s.Longest.Seconds()), rounded(1000 * s.Seconds), s.Kind.String(), s.Shape,
		})
	}
	return rows
}

// typedName returns a name as commands take it, with quotes only if it needs them.
func typedName(name topology.TableName) string {
	if read, err := topology.ParseTableName(name.String(), ""); err == nil && read == name {
		return name.String()
	}
	return name.SQL()
}

func rounded(f float64) int64 { return int64(math.Round(f)) }

func millis(seconds float64) string { return fmt.Sprintf("%.2f", 1000*seconds) }
