package execute

import (
	"context"
	"slices"

	"shardproxy/proxy/rowbuf"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// steps runs a router.Steps.
func (x *executor) steps(ctx context.Context, op *router.Steps, out *Sink) (string, error) {
	needs := x.writeAll()
	if x.Template.Kind == router.Scatter { // each step finds its own shards
		first := x.firstOf([]topology.ShardID{x.shards.AnyShard()})
		needs.Shards, needs.Later = []topology.ShardID{first}, x.Shards
	}
	return x.transact(ctx, needs, func() (_ string, err error) {
		if err := x.describeWrite(ctx, out); err != nil {
			return "", err
		}
		x.sources, x.columns = make([]rowbuf.Buffer, len(op.List)), make([][]router.Column, len(op.List))
		tags := make([]string, len(op.List))
		for i, step := range op.List {
			formats := asText
			if i == op.Main {
				formats = x.formats()
			}
			if slices.Contains(op.AfterParents, i) {
				if err := x.shards.Settle(ctx, func() error { return nil }); err != nil {
					return "", err
				}
				x.shards.State().Entries.Known = nil
			}
			bounds := &x.bounds
			if !step.Writes { // a query has the limits that it has by itself
				bounds = new(x.shards.State().Bounds)
			}
			if tags[i], err = x.collectSubplan(ctx, i, step, formats, bounds); err != nil {
				return "", err
			}
		}
		if out.Copy != nil {
			return x.copySource(ctx, op.Main, out)
		}
		return tags[op.Main], x.shards.Answer(out, &x.sources[op.Main])
	})
}

// copySource answers COPY with a source that has the statement's own columns.
func (x *executor) copySource(ctx context.Context, source int, out *Sink) (string, error) {
	if x.returned() == 0 {
		return "", router.NotCombinable("it has no columns to copy")
	}
	fields, err := wire.RowDescription(x.answer[5:])
	if err == nil {
		x.columns[source], _, err = x.shards.Columns(ctx, x.first, fields)
	}
	if err != nil {
		return "", err
	}
	return x.copyOut(ctx, router.RowsOf(source), out)
}

// collectSubplan runs a subplan, whose rows become source i.
func (x *executor) collectSubplan(ctx context.Context, i int, sub *router.Subplan, formats []byte, bounds *rowbuf.Bounds) (string, error) {
	if sub.Shape != nil {
		shape, err := x.fragment(x.first, sub.Shape, x.arrays(sub.Shape), asText)
		if err != nil {
			return "", err
		}
		fields, err := x.fieldsOf(ctx, shape.Prepared)
		if err != nil {
			return "", err
		}
		if x.columns[i], err = x.columnsOf(ctx, shape, fields, sub.Compared); err != nil {
			return "", notCombinable(err)
		}
	}
	var states RelocationStates
	for before := *bounds; ; *bounds = before {
		var trail router.Trail
		stop := x.recordTrail(&trail)
		x.sources[i] = rowbuf.Buffer{Gives: sub.Gives, Bounds: bounds}
		tag, err := x.runNested(ctx, sub, x.arrays(&sub.Text), formats, &Sink{Rows: &x.sources[i]})
		if stop(); err != nil || !trail.MayLack(x.sources[i].Rows) {
			return tag, err
		}
		if missed, err := x.shards.MissedRows(ctx, []router.Trail{trail}, sub.Writes, &states); !missed || err != nil {
			return tag, err
		}
		x.shards.State().Entries.Known = nil
	}
}
