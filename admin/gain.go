package admin

import (
	"context"
	"fmt"
	"strings"

	"shardproxy/operate/gain"
	"shardproxy/wire"
)

// Gain measures the cluster: a *gain.Monitor, or a fixed state in tests.
type Gain interface {
	Own() *gain.Load
	Gain(ctx context.Context) gain.Report
	Report(ctx context.Context) gain.Report
	Watched() (r gain.Report, ok bool)
}

// gainVerbs returns the verbs that show what the shards add to the capacity.
func gainVerbs() []verb {
	return []verb{
		showGain(
			"SHOW GAIN", "statements of clients, divided by those on the busiest shard; of all proxies, in the last minute",
			"gain shards# statements_per_s busiest_shard busiest_per_s proxies# proxies_missing# weighted_gain", (*Console).showGain,
		),
		showGain(
			"SHOW TABLE STATS", "tables with placement, size, and the statements that wrote them in the last five minutes; alarms first",
			"schema name kind key_column parent bytes# writes# alarm hint", (*Console).showTableStats,
		),
		autoPlaceVerb(),
	}
}

// showGain is show for a verb that may wait for peers and shards. A console without Config.Gain has no rows.
func showGain(name, help, columns string, rows func(*Console, context.Context) [][]any) verb {
	answer := func(ctx context.Context, s *session) ([][]any, *wire.Error) {
		if s.console.cfg.Gain == nil {
			return nil, nil
		}
		return rows(s.console, ctx), nil
	}
	return verb{name: name, help: help, role: RoleStats, fields: fields(columns), read: func(a *arguments) (reply, *wire.Error) { return answer, a.done() }}
}

func (c *Console) showGain(ctx context.Context) [][]any {
	r := c.cfg.Gain.Gain(ctx)
	figure := func(g float64, known bool) any {
		if !known {
			return nil
		}
		return fmt.Sprintf("%.2f", g)
	}
	shard, busiest := r.Busiest()
	return [][]any{{
		figure(r.Gain()), int64(len(c.src.Snapshot().Shards)), fmt.Sprintf("%.1f", r.Statements), orNull(shard),
		fmt.Sprintf("%.1f", busiest), int64(r.Proxies), int64(r.Missing), figure(r.WeightedGain()),
	}}
}

func (c *Console) showTableStats(ctx context.Context) (rows [][]any) {
	for _, t := range c.cfg.Gain.Report(ctx).Tables {
		var parent, bytes, hint any
		if t.Colocation != nil {
			parent = t.Colocation.Table.String()
		}
		if t.Bytes >= 0 {
			bytes = t.Bytes
		}
		var alarms []string
		for _, a := range t.Alarms {
			alarms, hint = append(alarms, a.Text), gain.Hint
		}
		rows = append(rows, []any{t.Schema, t.Name, t.Kind.String(), orNull(t.KeyColumn()), parent, bytes, t.Writes, orNull(strings.Join(alarms, "; ")), hint})
	}
	return rows
}
