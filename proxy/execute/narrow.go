package execute

import (
	"context"
	"errors"

	"shardproxy/proxy/rowbuf"
	"shardproxy/router"
	"shardproxy/topology"
)

// narrowingMax bounds the bytes of the values by which a scan is narrowed: each of its shards is sent all of them. With more, the whole scan is read.
const narrowingMax = 1 << 20

// scanNarrowed collects the rows of the narrowed scans, one scan after another. The rows of all others are there.
func (g *gathering) scanNarrowed(ctx context.Context) error {
	if g.shards.State().ForeignEncoding { // see router.Gather.NarrowingOf
		return nil
	}
	for _, n := range g.op.Narrowings {
		scan, values := n.Form, g.valuesOf(n.Values)
		if values == nil {
			continue
		}
		if len(values) > narrowingMax {
			scan, values = g.op.Scans[n.Scan], nil
		}
		shards, err := g.locateNarrowed(ctx, n, values)
		if err != nil {
			return err
		}
		fragments := make([]Fragment, len(shards))
		for i, shard := range shards {
			if fragments[i], err = g.scanFragment(scan, shard, values, formatsOf(g.columns[n.Scan])); err != nil {
				return err
			}
			fragments[i].Into = &g.sources[n.Scan]
		}
		if err := g.shards.Collect(ctx, fragments); err != nil {
			return err
		}
	}
	return nil
}

// locateNarrowed returns the shards that have rows with the values. The statement cannot be planned anew by now, so in doubt these are all shards of the scan.
func (g *gathering) locateNarrowed(ctx context.Context, n router.Narrowing, values []byte) ([]topology.ShardID, error) {
	state, args := g.shards.State(), g.routeArgs(g.client())
	shards, _ := g.op.Scans[n.Scan].Shards(state.Snap, args, nil)
	if values == nil {
		return shards, nil
	}
	args.Params = narrowedParams{g.client(), n.Form.Params[len(n.Form.Params)-1], values}
	find := func() error {
		few, refused := n.Form.Shards(state.Snap, args, nil)
		if refused != nil {
			return refused
		}
		shards = few
		return nil
	}
	if state.OnReplicas { // entries are read on primaries, which would take the place of the replicas in use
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

// valuesOf returns the distinct values of some columns as the text of an array, nil if there is none but NULL.
func (g *gathering) valuesOf(columns []router.ColumnRef) (array []byte) {
	seen := map[string]bool{}
	separator := byte('{')
	for _, c := range columns {
		rows := &g.sources[c.Scan]
		if rows.Rows == 0 {
			continue
		}
		for left := rows.Columns[c.Number]; len(left) > 0 && len(array) <= narrowingMax; {
			e := rowbuf.Element(&left)
			if rowbuf.IsNull(e) || seen[string(e)] {
				continue
			}
			seen[string(e)] = true
			array, separator = append(array, separator, '"'), ','
			for _, b := range e[4:] {
				if b == '"' || b == '\\' {
					array = append(array, '\\')
				}
				array = append(array, b)
			}
			array = append(array, '"')
		}
	}
	if array == nil {
		return nil
	}
	return append(array, '}')
}
