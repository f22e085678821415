package page

import (
	"cmp"
	"fmt"
	"net"
	"strconv"
	"strings"

	"shardproxy/router/sqltext"
)

// troubled is the urgency of a row that needs an operator. It is higher than any load, so such rows come first.
const troubled = 1e15

func tiles(stats record, lists map[string]record, nodes Table) []tile {
	count := func(list string) string { return grouped(lists[list].text("items")) }
	down := 0
	for _, n := range nodes.records() {
		if n.text("up") != "1" {
			down++
		}
	}
	list := []tile{
		{Value: grouped(stats.text("avg_query_count")), advice: advice{Title: "queries a second", Commands: []command{
			shardctl("See where they go", "hot", "shards"), shardctl("Hold back new work", "pause", "--timeout", "30s"),
		}}},
		{Value: fmt.Sprintf("%.2f", stats.number("avg_query_time")/1000), advice: advice{Title: "ms a query", Commands: []command{
			shardctl("List the slowest statements", "slow"), shardctl("End statements that take too long", "set", "limits.query_timeout", "DURATION"),
		}}},
		{Value: count("used_clients"), advice: advice{Title: "clients", Commands: []command{
			shardctl("List them", "clients"), shardctl("Cut one off", "kill", "--client", "ID"), shardctl("Allow more", "set", "listen.max_clients", "NUMBER"),
		}}},
		{
			Value: count("waiting_clients"), Alarm: lists["waiting_clients"].number("items") > 0,
			advice: advice{Title: "clients waiting", Commands: poolCommands()},
		},
		{Value: grouped(strconv.Itoa(down)), Alarm: down > 0, advice: advice{Title: "of " + count("nodes") + " nodes down", Commands: []command{
			shardctl("List all nodes", "nodes"), shardctl("Find what is wrong", "doctor"),
		}}},
	}
	for i := range list {
		list[i].ID = "tile-" + strconv.Itoa(i)
	}
	return list
}

func poolCommands() []command {
	return []command{
		shardctl("Allow more connections in each pool", "set", "pool.size_max", "NUMBER"),
		shardctl("Allow more connections in all", "set", "pool.max_backends", "NUMBER"),
	}
}

func (v *view) shardSection(t Table, load map[string]record) section {
	s := section{
		ID: "shards", Title: "Shards", Note: "Load is the part of the statements with keys.",
		Heads: []string{"Shard", "State", "Ranges#", "Keys", "Load", "Per second#"},
	}
	urgency := func(r record) float64 {
		if r.text("state") != "active" {
			return troubled
		}
		return load[r.text("shard")].number("percent")
	}
	return v.fill(s, t, urgency, func(r record) row {
		name := r.text("shard")
		commands := []command{
			shardctl("Give half of its keys to another shard", "split", name, "--to", "SHARD", "--plan"),
			shardctl("Give each shard an equal share", "rebalance", "--plan"),
			shardctl("Add a shard", "shard", "add", "NAME", "HOST:PORT/DATABASE"),
			shardctl("Move all of its keys away", "shard", "drain", name, "--plan"),
		}
		if r.text("state") == "draining" {
			commands = append(commands, shardctl("Take the drain back", "shard", "undrain", name),
				shardctl("Remove it when it owns nothing", "shard", "remove", name))
		}
		return row{[]cell{
			v.shard(name), text(r.text("state")), number(r.text("ranges")), bar(r.text("share")),
			bar(load[name].text("percent")), number(cmp.Or(load[name].text("per_s"), "0")),
		}, advice{Title: "Shard " + name, Commands: commands}}
	})
}

func (v *view) nodeSection(t Table) section {
	s := section{ID: "nodes", Title: "Nodes", Heads: []string{"Node", "Shard", "Role", "State", "Lag ms#", "Lag bytes#", "Active#", "Idle#", "Waiting#"}}
	urgency := func(r record) float64 {
		if r.text("trouble") != "" {
			return troubled
		}
		return 1e6*r.number("cl_waiting") + r.number("lag_ms") + r.number("sv_active")
	}
	return v.fill(s, t, urgency, func(r record) row {
		shard, node := r.text("shard"), net.JoinHostPort(r.text("host"), r.text("port"))+"/"+r.text("database")
		commands := []command{shardctl("Add a replica to its shard", "node", "add", shard, "HOST:PORT/DATABASE")}
		if r.text("role") == "replica" {
			commands = append(commands, shardctl("Stop reading from it", "node", "remove", shard, node),
				shardctl("Send writes to it, after it was promoted", "node", "primary", shard, node))
		} else {
			commands = append(commands, shardctl("Hold back work for a restart", "pause", "--shard", shard, "--timeout", "30s"),
				shardctl("Let the work go on", "resume", "--shard", shard))
		}
		return row{[]cell{
			{Text: node, Class: "code"},
			v.shard(shard), text(r.text("role")), text(cmp.Or(r.text("trouble"), "up")).alarmed(r.text("trouble") != ""),
			number(r.text("lag_ms")), number(r.text("lag_bytes")), number(r.text("sv_active")), number(r.text("sv_idle")),
			number(r.text("cl_waiting")).alarmed(r.number("cl_waiting") > 0),
		}, advice{Title: "Node " + node, Commands: commands}}
	})
}

func (v *view) poolSection(t Table) section {
	s := section{
		ID: "pools", Title: "Pools", Empty: "No client has used a shard yet.",
		Heads: []string{"Node", "Shard", "User", "Mode", "Active#", "Idle#", "Waiting#", "Longest wait s#"},
	}
	urgency := func(r record) float64 { return 1e6*r.number("cl_waiting") + r.number("sv_active") }
	return v.fill(s, t, urgency, func(r record) row {
		commands := poolCommands()
		if shard := r.text("shard"); shard != "" {
			commands = append(commands, shardctl("Make the connections to its shard anew", "reconnect", "--shard", shard))
		}
		return row{[]cell{
			{Text: r.text("node"), Class: "code"},
			v.shard(r.text("shard")), text(r.text("user")), text(r.text("pool_mode")), number(r.text("sv_active")), number(r.text("sv_idle")),
			number(r.text("cl_waiting")).alarmed(r.number("cl_waiting") > 0), number(fmt.Sprintf("%.1f", r.number("maxwait")+r.number("maxwait_us")/1e6)),
		}, advice{Title: "Pool of " + r.text("user") + " to " + r.text("node"), Commands: commands}}
	})
}

func (v *view) moveSection(t Table) section {
	s := section{
		ID: "moves", Title: "Moves", Empty: "No key range is moving.",
		Heads: []string{"Move", "From", "To", "Phase", "Progress", "Rows#", "MB/s#", "Lag bytes#", "Time left"},
	}
	trouble := func(r record) string {
		return cmp.Or(r.text("stalled"), r.text("alarm"), r.text("error"), r.text("blockers"))
	}
	urgency := func(r record) float64 {
		if trouble(r) != "" {
			return troubled
		}
		return r.number("mb_per_s")
	}
	return v.fill(s, t, urgency, func(r record) row {
		id, phase := r.text("id"), cell{Text: r.text("phase"), Under: cmp.Or(trouble(r), r.text("throttle"))}.alarmed(trouble(r) != "")
		commands := []command{shardctl("Pause it", "moves", "pause", id), shardctl("Give it up", "abort", id)}
		switch {
		case r.text("paused") != "":
			phase.Text += ", paused"
			commands[0] = shardctl("Let it go on", "moves", "resume", id)
		case phase.Text == "soak", phase.Text == "failed-verification":
			commands = []command{shardctl("Keep the new owner for good", "finish", id), shardctl("Give the ranges back", "reverse", id)}
		}
		return row{[]cell{
			text(id + " " + r.text("kind")), v.shard(r.text("source")), v.shard(r.text("target")), phase, bar(r.text("percent")),
			number(r.text("rows")), number(r.text("mb_per_s")), number(r.text("lag_bytes")), text(cmp.Or(r.text("eta"), "–")),
		}, advice{Title: "Move " + id, Commands: commands}}
	})
}

// relief puts the move that the console suggests for a hot key or range, if there is one, in front of others.
func relief(r record, others ...command) []command {
	if line := r.text("command"); line != "" {
		return append([]command{{"Plan the move: " + r.text("effect"), line}}, others...)
	}
	return others
}

func (v *view) keySection(t Table) section {
	s := section{
		ID: "keys", Title: "Hot keys", Note: "Sampled, of the last minute.", Empty: "No key stands out.",
		Heads: []string{"Key", "Table", "Shard", "Load", "Per second#", "If it is isolated"},
	}
	return v.fill(s, t, nil, func(r record) row {
		key := cell{Text: r.text("key"), Class: "code"}
		if r.text("table") == "" {
			key.Text, key.Under = "0x"+r.text("hash_hex"), "only its hash is known"
		}
		return row{
			[]cell{
				key, text(r.text("table")), v.shard(r.text("shard")), bar(r.text("percent")), number(r.text("per_s")), {Text: r.text("effect"), Class: "words"},
			},
			advice{Title: "Key " + key.Text, Commands: relief(r,
				shardctl("Limit the transactions that one key may have at a time", "set", "limits.key_transactions", "NUMBER"),
				shardctl("Add a replica for its reads", "node", "add", r.text("shard"), "HOST:PORT/DATABASE"))},
		}
	})
}

func (v *view) rangeSection(t Table) section {
	s := section{
		ID: "ranges", Title: "Hot ranges", Note: "Sampled, of the last minute.", Empty: "No statement with a key was sampled.",
		Heads: []string{"Range", "Shard", "Load", "Per second#", "If it is split"},
	}
	return v.fill(s, t, nil, func(r record) row {
		start := "0x" + r.text("start")
		return row{
			[]cell{
				{Text: start, Class: "code"},
				v.shard(r.text("shard")), bar(r.text("percent")), number(r.text("per_s")),
				{Text: r.text("effect"), Class: "words"},
			},
			advice{Title: "Range " + start, Commands: relief(r, shardctl("Move all of it", "move", start, "--to", "SHARD", "--plan"))},
		}
	})
}

// explained puts the command that explains a statement in front of others, unless the statement's text is truncated.
func explained(r record, others ...command) []command {
	if sql := r.text("statement"); !strings.HasSuffix(sql, sqltext.Cut) {
		return append([]command{shardctl("See where it runs, and why", "explain", sql)}, others...)
	}
	return others
}

func (v *view) scatterSection(t Table) section {
	s := section{
		ID: "scatters", Title: "Scatters", Note: "Statements on several shards, of the last five to ten minutes.",
		Empty: "No statement has needed several shards.",
		Heads: []string{"Statement", "Calls#", "Shards#", "Mean ms#", "Total ms#"},
	}
	return v.fill(s, t, nil, func(r record) row {
		why := r.text("reason")
		if hint := r.text("hint"); hint != "" {
			why += ". " + hint
		}
		return row{
			[]cell{
				{Text: r.text("statement"), Under: why, Class: "code sql"},
				number(r.text("calls")),
				number(r.text("shards")), number(r.text("mean_ms")), number(r.text("total_ms")),
			},
			advice{Title: "A scatter", Commands: explained(r, shardctl("Limit the scatters that run at a time", "set", "limits.max_scatters", "NUMBER"))},
		}
	})
}

func (v *view) slowSection(t Table) section {
	s := section{
		ID: "slow", Title: "Slowest statements", Note: "Sampled, of the last five to ten minutes.", Empty: "No statement was sampled.",
		Heads: []string{"Statement", "Kind", "Calls#", "Mean ms#", "Longest ms#"},
	}
	return v.fill(s, t, nil, func(r record) row {
		return row{
			[]cell{
				{Text: r.text("statement"), Class: "code sql"},
				text(r.text("kind")), number(r.text("calls")),
				number(r.text("mean_ms")), number(r.text("max_ms")),
			},
			advice{Title: "A slow statement", Commands: explained(r, shardctl("End statements that take too long", "set", "limits.query_timeout", "DURATION"))},
		}
	})
}
