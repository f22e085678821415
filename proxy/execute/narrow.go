package execute

import (
	"context"
	"errors"
	"slices"

	"shardproxy/proxy/rowbuf"
	"shardproxy/router"
	"shardproxy/topology"
)

// narrowingMax bounds the bytes of the values by which a scan is narrowed: each of its shards is sent all of them. With more, the whole scan is read.
const narrowingMax = 1 << 20

// listedValuesMax bounds the values that a scan takes as a list. It is joined with more: see router.Narrowing.Joining.
const listedValuesMax = 1_000

// broadBytesMax applies to a Broad Narrowing with more than listedValuesMax values. It bounds the bytes of values that all shards together receive.
const broadBytesMax = 16 << 20

// lookUpsPerShardMax bounds the values that are looked up in a global index. With more, nearly all shards have entries, so the look-up spares none.
const lookUpsPerShardMax = 16

// scanNarrowed collects the rows of the narrowed scans. The other scans have run already. Scans that do not need each other's values run together.
func (g *gathering) scanNarrowed(ctx context.Context) error {
	if g.shards.State().ForeignEncoding { // see router.Gather.NarrowingOf
		return nil
	}
	for left := g.op.Narrowings; len(left) > 0; {
		unread := func(c router.ColumnRef) bool {
			return slices.ContainsFunc(left, func(n router.Narrowing) bool { return n.Scan == c.Scan })
		}
		var later []router.Narrowing
		var scans []shardScan
		for _, n := range left {
			if slices.ContainsFunc(n.Values, unread) {
				later = append(later, n)
				continue
			}
			more, err := g.narrowedScans(ctx, n)
			if err != nil {
				return err
			}
			scans = append(scans, more...)
		}
		if err := g.weigh(ctx, scans); err != nil {
			return err
		}
		fragments, err := g.fragmentsOfScans(scans)
		if err == nil {
			err = g.shards.Collect(ctx, fragments)
		}
		if err != nil {
			return err
		}
		left = later
	}
	return nil
}

// narrowedScans returns a narrowed scan for each of its shards. Without values it needs no further shard: the shard of the final step checks the privileges,
// as PostgreSQL does for a table of which it reads no row.
func (g *gathering) narrowedScans(ctx context.Context, n router.Narrowing) (scans []shardScan, err error) {
	scan, shards := n.Form, []topology.ShardID{g.first}
	values, count, err := g.valuesOf(n.Values)
	if err != nil {
		return nil, err
	}
	many := count > listedValuesMax
	if many {
		scan = n.Joining()
	}
	if scan == nil || len(values) > narrowingMax || many && n.Broad && len(values)*len(g.shards.State().Snap.Shards) > broadBytesMax {
		scan, values = g.op.Scans[n.Scan], nil
	}
	if count > 0 || n.Beside {
		if shards, err = g.locateNarrowed(ctx, n, values, count); err != nil {
			return nil, err
		}
	}
	for _, shard := range shards {
		scans = append(scans, shardScan{Scan: scan, shard: shard, source: n.Scan, values: values})
	}
	return scans, nil
}

// locateNarrowed returns the shards that have rows with the values. The statement cannot be planned anew by now, so in doubt these are all shards of the scan.
func (g *gathering) locateNarrowed(ctx context.Context, n router.Narrowing, values []byte, count int) ([]topology.ShardID, error) {
	state, args := g.shards.State(), g.routeArgs(g.client())
	shards, _ := g.op.Scans[n.Scan].Shards(state.Snap, args, nil)
	if values == nil {
		return shards, nil
	}
	defer g.recordTrail(&g.trails[n.Scan])()
	args.AnyShard = g.first
	args.Params = narrowedParams{g.client(), n.Form.Params[len(n.Form.Params)-1], values}
	find := func() error {
		few, refused := n.Form.Shards(state.Snap, args, nil)
		if refused != nil {
			return refused
		}
		shards = few
		return nil
	}
	// A look-up reads on primaries, whose backends would replace those of the replicas in use.
	if state.OnReplicas || count > lookUpsPerShardMax*len(shards) {
		args.Entries = nil
		_ = find()
		return shards, nil
	}
	err := g.locate(ctx, find)
	if errors.As(err, new(*router.Error)) {
		state.Entries.Take()
		return shards, nil
	}
	return shards, err
}

// narrowedParams are the statement's parameters, and behind them the values of a narrowed scan.
type narrowedParams struct {
	router.ParamSource
	number int
	values []byte // an array, as text
}

func (p narrowedParams) Param(i int) (value []byte, binary, null, ok bool) {
	if i == p.number {
		return p.values, false, false, true
	}
	return p.ParamSource.Param(i)
}

// ParamType declares no type for the values: the text has a cast.
func (p narrowedParams) ParamType(i int) uint32 {
	if i == p.number {
		return 0
	}
	return p.ParamSource.ParamType(i)
}

// valuesOf returns the distinct values of some columns as the text of an array, and their number. It leaves out NULL.
func (g *gathering) valuesOf(columns []router.ColumnRef) (array []byte, count int, err error) {
	seen := map[string]bool{}
	separator := byte('{')
	for _, c := range columns {
		for rows, err := range g.sources[c.Scan].Pages() {
			if err != nil {
				return nil, 0, err
			}
			if rows.Rows == 0 || len(array) > narrowingMax {
				break
			}
			for left := rows.Columns[c.Number]; len(left) > 0 && len(array) <= narrowingMax; {
				if e := rowbuf.Element(&left); !rowbuf.IsNull(e) && !seen[string(e)] {
					seen[string(e)] = true
					array, separator = appendQuoted(append(array, separator), e[4:]), ','
				}
			}
		}
	}
	if array == nil {
		return []byte("{}"), 0, nil
	}
	return append(array, '}'), len(seen), nil
}

// appendQuoted appends an element to the text of an array.
func appendQuoted(array, value []byte) []byte {
	array = append(array, '"')
	for _, b := range value {
		if b == '"' || b == '\\' {
			array = append(array, '\\')
		}
		array = append(array, b)
	}
	return append(array, '"')
}
