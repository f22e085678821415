package admin

import (
	"slices"
	"strconv"
	"strings"

	"shardproxy/admin/form"
	"shardproxy/rebalance"
	"shardproxy/topology"
	"shardproxy/wire"
)

// hash takes a key hash: a signed decimal number, as hashint8extended returns it, or 0x and hexadecimal digits. A
// number of 16 digits without 0x could mean either, and is refused.
func (a *arguments) hash(what string) topology.KeyHash {
	at := a.here()
	text := a.text(what)
	if a.err != nil {
		return 0
	}
	h, err := parseHash(text)
	if err != "" {
		a.fail(at, "%q is not %s: %s", text, what, err)
	}
	return h
}

func parseHash(text string) (h topology.KeyHash, problem string) {
	const hexDigits = 16
	if digits, ok := strings.CutPrefix(strings.ToLower(text), "0x"); ok {
		n, err := strconv.ParseUint(digits, 16, 64)
		if err != nil {
			return 0, "0x is followed by at most 16 hexadecimal digits"
		}
		return topology.KeyHash(n), ""
	}
	n, err := strconv.ParseInt(text, 10, 64)
	switch _, hex := strconv.ParseUint(text, 16, 64); {
	case hex == nil && len(text) == hexDigits && err == nil:
		return 0, "write 0x before it if it is hexadecimal, and + if it is decimal"
	case err != nil && hex == nil:
		return 0, "write 0x before it if it is hexadecimal"
	case err != nil:
		return 0, "a hash is a signed decimal number of 64 bits, or 0x and hexadecimal digits"
	}
	return topology.FromSigned(n), ""
}

// names takes one or more names, separated by commas.
func (a *arguments) names(what string) (list []string) {
	var tokens []token
	for len(a.list) > 0 && a.err == nil {
		g := a.list[0]
		if len(tokens) > 0 && !tokens[len(tokens)-1].is(",") && !g[0].is(",") {
			break
		}
		tokens = append(tokens, g...)
		a.list = a.list[1:]
	}
	var name []token
	for i := 0; i <= len(tokens); i++ {
		if i < len(tokens) && !tokens[i].is(",") {
			name = append(name, tokens[i])
			continue
		}
		at := a.end
		if i < len(tokens) {
			at = tokens[i].at
		}
		switch {
		case len(name) == 0:
			a.fail(at, "%s is missing", what)
			return nil
		case len(name) == 1 && !name[0].bare:
			list = append(list, name[0].text)
		default:
			list = append(list, a.verbatim(name))
		}
		name = nil
	}
	return list
}

// want records the fault that an argument is missing.
func (a *arguments) want(what string) { a.fail(a.here(), "%s is missing", what) }

func (a *arguments) bySize() bool {
	if !a.word("by") {
		return false
	}
	if a.word("load") {
		if a.err == nil {
			a.err = wire.Errorf(wire.CodeFeatureNotSupported, "key ranges cannot be weighed by load: neither PostgreSQL nor a proxy counts it by key").
				WithHint("pg_stat_database of the shards tells which one is busy: " +
					"SPLIT SHARD gives a part of it away, ISOLATE one hot key. BY SIZE weighs bytes.")
		}
		return false
	}
	if !a.word("size") {
		a.want("SIZE")
	}
	return true
}

// requestOf returns what a command asks for.
func requestOf(c form.Command) request {
	switch c := c.(type) {
	case *form.Split:
		return request{bySize: c.BySize, plan: func(p rebalance.Planner) (rebalance.Schedule, error) { return planSplit(p, c) }}
	case *form.MoveRange:
		return request{plan: func(p rebalance.Planner) (rebalance.Schedule, error) {
			r, unknown := rangeAt(p.Snapshot, c.Range.Key)
			if unknown != nil {
				return rebalance.Schedule{}, unknown
			}
			return p.Move(r, c.To)
		}}
	case *form.MoveKey:
		return request{plan: func(p rebalance.Planner) (rebalance.Schedule, error) {
			at, unknown := placeKey(p.Snapshot, c.Key.Table, c.Key.Value)
			if unknown != nil {
				return rebalance.Schedule{}, unknown
			}
			return p.Move(rebalance.Range{Start: at.in.Start, End: at.in.End}, c.To)
		}}
	case *form.Isolate:
		return request{plan: func(p rebalance.Planner) (rebalance.Schedule, error) {
			at, unknown := placeKey(p.Snapshot, c.Key.Table, c.Key.Value)
			if unknown != nil {
				return rebalance.Schedule{}, unknown
			}
			return p.Isolate(at.hash, c.To)
		}}
	case *form.Merge:
		return request{plan: func(p rebalance.Planner) (rebalance.Schedule, error) { return p.Merge(c.Range.Key) }}
	case *form.Rebalance:
		return request{bySize: c.BySize, plan: func(p rebalance.Planner) (rebalance.Schedule, error) {
			if c.Consistent { // as shardctl init places ranges
				return p.Place(orZero(c.Slots))
			}
			return p.Rebalance(c.Tolerance)
		}}
	case *form.Drain:
		return request{drains: c.Shard, plan: func(p rebalance.Planner) (rebalance.Schedule, error) { return planDrain(p, c.Shard) }}
	}
	panic("a command without a plan: " + c.Name())
}

func orZero(n *int) int {
	if n == nil {
		return 0
	}
	return *n
}

func planSplit(p rebalance.Planner, c *form.Split) (s rebalance.Schedule, _ error) {
	split := rebalance.Split{Shard: c.Shard, Into: orZero(c.Into), BySize: c.BySize, To: c.To}
	if c.At != nil {
		if split.At = c.At.Key; split.At == 0 {
			return s, wire.Errorf(wire.CodeObjectNotInPrerequisite, "the ring cannot be cut at its lowest hash: it begins there")
		}
	}
	if c.Range != nil {
		r, unknown := rangeAt(p.Snapshot, c.Range.Key)
		if unknown != nil {
			return s, unknown
		}
		split.Range = r
	}
	return p.Split(split)
}

// planDrain plans what DRAIN SHARD moves. The shard gets the state draining in any case.
// No range moves if the shard owns none, or if there is no other active shard.
func planDrain(p rebalance.Planner, shard string) (s rebalance.Schedule, err error) {
	id, ok := p.Snapshot.ShardByName(shard)
	owns := slices.ContainsFunc(p.Snapshot.Ranges(), func(r topology.KeyRange) bool { return r.Shard == id })
	others := slices.ContainsFunc(p.Snapshot.Shards, func(o topology.Shard) bool {
		return o.Name != shard && o.State == topology.ShardActive
	})
	if ok && !(owns && others) {
		return s, nil
	}
	return p.Drain(shard)
}
