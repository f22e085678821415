package execute

import (
	"context"
	"encoding/binary"
	"slices"

	"shardproxy/proxy/rowbuf"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// shardScan is a scan on one shard.
type shardScan struct {
	*router.Scan
	shard  topology.ShardID
	source int
	values []byte // the last parameter of a narrowed scan, else nil
}

// scanFragment binds a scan that is not narrowed for a shard.
func (g *gathering) scanFragment(scan *router.Scan, shard topology.ShardID, formats []byte) (Fragment, error) {
	text, same, refused := scan.Text(shard, g.shards.State().copiesOn(shard))
	if refused != nil {
		return Fragment{}, refused
	}
	f, err := g.bindScan(shard, &text, nil, formats, same)
	f.Restore = func(e *wire.Error) { e.Position = scan.Position(text.SQL, e.Position) }
	return f, err
}

func (g *gathering) bindScan(shard topology.ShardID, text *router.Text, values [][]byte, formats []byte, reused bool) (Fragment, error) {
	bind, err := g.client().WithTexts(nil, text.Params, values, formats)
	if err != nil {
		return Fragment{}, wire.AsProtocol(err)
	}
	return Fragment{Shard: shard, Prepared: g.prepare(text, 0), Bind: bind, Reused: reused, Restore: NoPosition, Effect: readingEffect(g.Template)}, nil
}

// fragmentsOfScans returns one fragment for each shard of some scans, in the order of the map. In READ COMMITTED two fragments would have two snapshots.
func (g *gathering) fragmentsOfScans(scans []shardScan) (fragments []Fragment, err error) {
	slices.SortStableFunc(scans, func(a, b shardScan) int { return int(a.shard - b.shard) })
	g.traceScans(scans)
	var last []shardScan // of the last fragment
	for len(scans) > 0 {
		n, shard := 1, scans[0].shard
		for n < len(scans) && scans[n].shard == shard {
			n++
		}
		var f Fragment
		sameScans := slices.EqualFunc(scans[:n], last, func(a, b shardScan) bool { return a.Scan == b.Scan })
		if sameScans && fragments[len(fragments)-1].Reused && len(g.shards.State().copiesOn(shard)) == 0 {
			f = fragments[len(fragments)-1]
			f.Shard = shard
		} else if f, err = g.fragmentOfShard(scans[:n]); err != nil {
			return nil, err
		}
		fragments, last, scans = append(fragments, f), scans[:n], scans[n:]
	}
	return fragments, nil
}

// fragmentOfShard returns the fragment that runs all scans of one shard.
func (g *gathering) fragmentOfShard(scans []shardScan) (Fragment, error) {
	shard, reused := scans[0].shard, true
	arms, buffers := make([]router.Arm, len(scans)), make([]rowbuf.Arm, len(scans))
	var values [][]byte
	var columns []router.Column
	for i, scan := range scans {
		text, same, refused := scan.Text(shard, g.shards.State().copiesOn(shard))
		if refused != nil {
			return Fragment{}, refused
		}
		if scan.values != nil {
			text.Params, values = text.Params[:len(text.Params)-1], append(values, scan.values)
		}
		own := g.columns[scan.source]
		arms[i], buffers[i] = router.Arm{Text: text, Values: scan.values != nil, Columns: own}, rowbuf.Arm{Buffer: &g.sources[scan.source], Width: len(own)}
		columns, reused = append(columns, own...), reused && same
	}
	text, into := arms[0].Text, buffers[0].Buffer
	if len(scans) > 1 {
		text, into, columns = router.Union(arms), rowbuf.Union(buffers), slices.Insert(columns, 0, router.Column{})
	}
	f, err := g.bindScan(shard, &text, values, formatsOf(columns), reused)
	f.Into = into
	return f, err
}

// scanAll fills sources.
func (g *gathering) scanAll(ctx context.Context, out *Sink) (err error) {
	defer func() {
		if _, replaced := err.(lighterForm); g.op.Broadcasts != nil && !replaced {
			g.Template.Habits().Collected.Store(int64(g.collected()) + 1)
		}
	}()
	g.sources = make([]rowbuf.Buffer, len(g.op.Scans))
	for i, scan := range g.op.Scans {
		g.sources[i] = rowbuf.Buffer{Gives: scan.Gives, Bounds: &g.bounds}
	}
	picked, _ := g.op.Pick()
	g.setRaw(out.Copy == nil && picked < 0)
	if picked >= 0 && g.shards.State().InTransaction {
		return g.scanPicked(ctx)
	}
	only := len(g.op.Scans) == 1 && !g.op.Broadcast && !g.Template.Traits.Write && !g.Nested
	if err := g.scan(ctx, only); err != nil {
		return err
	}
	return g.scanNarrowed(ctx)
}

// setRaw sets whether columns of bytea travel in binary format, which is half as long as text.
func (g *gathering) setRaw(raw bool) {
	g.columns = slices.Clone(g.columns) // the plan may keep them, and other sessions use it
	for i := range g.columns {
		g.columns[i] = slices.Clone(g.columns[i])
		for k := range g.columns[i] {
			g.columns[i][k].Raw = raw && g.columns[i][k].OID == wire.OIDBytea
		}
	}
}

// scan collects the rows of all scans that are not narrowed. only says that the statement has nothing else to do on other shards than the first.
func (g *gathering) scan(ctx context.Context, only bool) error {
	scans := make([]shardScan, 0, len(g.needs.Shards))
	for i, scan := range g.op.Scans {
		for _, shard := range g.on[i] {
			scans = append(scans, shardScan{Scan: scan, shard: shard, source: i})
		}
	}
	if err := g.weigh(ctx, scans); err != nil {
		return err
	}
	fragments, err := g.fragmentsOfScans(scans)
	if err != nil {
		return err
	}
	for i := range fragments {
		if only && fragments[i].Shard != g.first {
			fragments[i].Effect = ReadsLast
		}
	}
	// An empty fragment makes that shard run its queued fragments meanwhile.
	if at, has := slices.BinarySearchFunc(fragments, Fragment{Shard: g.first}, byShard); !has {
		fragments = slices.Insert(fragments, at, Fragment{Shard: g.first})
	}
	return g.shards.Collect(ctx, fragments)
}

func byShard(a, b Fragment) int { return int(a.Shard - b.Shard) }

// formatsOf returns the result formats for these columns, as in Bind.
func formatsOf(columns []router.Column) []byte {
	formats := binary.BigEndian.AppendUint16(nil, uint16(len(columns)))
	for _, c := range columns {
		if c.Raw {
			formats = append(formats, 0, 1)
		} else {
			formats = append(formats, 0, 0)
		}
	}
	return formats
}
