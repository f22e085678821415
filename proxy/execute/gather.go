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

var errGatheredRights = wire.Errorf(wire.CodeFeatureNotSupported, "the rows of several shards would have to be collected with privileges that the role does not have").
	WithHint("Add a condition on the shard key, or grant SELECT on the tables below the view. For an aggregate, a materialized view needs no such grant. Write NATURAL JOIN with ON.")

// gathering is one execution of a router.Gather.
type gathering struct {
	*executor
	op      *router.Gather       // the form that fits the types: see router.Gather.Fit
	on      [][]topology.ShardID // the shards of each scan; none for a narrowed scan
	needs   Needs
	reusing bool // an earlier execution has kept the description, so no shard is asked
}

// gather runs a router.Gather, or merge if that is not nil and the proxy can merge the rows.
func (x *executor) gather(ctx context.Context, op *router.Gather, merge *router.Merge, out *Sink) (string, error) {
	g := &gathering{executor: x, op: op}
	if op.Apart() { // the scans may have other shard keys than the statement
		x.shards.State().Args.Keys = router.Keys{}
	}
	if err := x.locate(ctx, g.locateScans); err != nil {
		return "", err
	}
	x.ends = g.chooseEnd(out)
	return x.transact(ctx, g.needs, func() (string, error) {
		if merge != nil && out.Rows == nil && out.Copy == nil && x.Template.State.Cursor == "" && len(g.needs.Shards) <= x.shards.State().ShardsAtOnce {
			if merged, err := g.merge(ctx, merge, out); merged || err != nil {
				return "", err
			}
		}
		tag, err := g.run(ctx, out)
		switch {
		case err != nil && g.reusing:
			op.Keep(nil)
		case err == nil && !g.reusing:
			g.keep(&op.Kept, &router.Described{Gather: g.op, Columns: x.columns}, g.types())
		}
		return tag, err
	})
}

// chooseEnd says which of the shards runs the final step. It is the lowest shard:
//
//   - if a call needs a certain server, as setval needs the first shard;
//   - if the statement takes its backends in waves. The lowest must then be held first, or two statements could wait for each other;
//   - if that shard has described the statement to the client, perhaps with OIDs that differ between shards.
func (g *gathering) chooseEnd(out *Sink) ending {
	switch {
	case g.Template.State.WithHold && g.shards.State().InTransaction: // the shard of the cursor cannot be prepared, and the first shard never is
		return onLowest
	case !g.Template.Traits.AnyPrimary() || g.Nested || out.Copy != nil || len(g.needs.Shards) > g.shards.State().ShardsAtOnce:
		return onLowest
	case g.op.Kept.Described(g.original().Types) != nil: // it has no such OIDs
		return inRotation
	case g.Prepared == nil:
		return atHome
	}
	return onLowest
}

// locateScans sets on and needs.
func (g *gathering) locateScans() error {
	var params router.ParamSource
	if g.Bind != nil {
		params = g.Bind
	}
	state, args := g.shards.State(), g.routeArgs(params)
	g.on, g.needs = make([][]topology.ShardID, len(g.op.Scans)), Needs{Template: g.Template, Writes: g.op.Writes, Final: &g.first}
	var all []topology.ShardID
	for i, scan := range g.op.Scans {
		shards, refused := scan.Shards(state.Snap, args, g.Shards)
		switch {
		case refused != nil:
			return refused
		case g.op.NarrowingOf(i, args) != nil:
			g.needs.Later = append(g.needs.Later, shards...)
		case scan.OnAnyShard():
			g.on[i] = []topology.ShardID{g.shards.AnyShard()}
		default:
			g.on[i] = shards
		}
		all = append(all, g.on[i]...)
	}
	if g.Template.Traits.First {
		all = append(all, 0)
	}
	if g.Template.Traits.Temporary {
		all = append(all, g.shards.AnyShard())
	}
	slices.Sort(all)
	g.needs.Shards = slices.Compact(all)
	return nil
}

// run collects the rows of the scans, and runs the text over them.
func (g *gathering) run(ctx context.Context, out *Sink) (string, error) {
	kept, err := g.describeOrReuse(ctx, &g.op.Kept, out)
	if err != nil {
		return "", err
	}
	if g.op.Exceeds {
		undo, err := g.exceedPrivileges(ctx, errGatheredRights)
		if err != nil {
			return "", err
		}
		defer undo()
	}
	if kept != nil {
		g.columns, err = kept.Columns, g.use(kept.Gather)
	} else {
		err = g.describeScans(ctx)
	}
	var settings *rowbuf.Buffer
	if err == nil && !readsBack(g.types(), g.shards.ISODates()) {
		settings, err = g.askSettings(ctx)
	}
	if err == nil {
		err = g.shards.Answer(out, nil)
	}
	if err == nil {
		err = g.explained(g.scanAll(ctx, out))
	}
	if err == nil && settings != nil {
		err = checkRoundTrips(settings, g.types())
	}
	switch {
	case err != nil:
		return "", err
	case g.op.Broadcast:
		return g.runNested(ctx, &router.Subplan{Text: g.op.Text, Writes: g.op.Writes}, g.takeArrays(), g.formats(), out)
	}
	return g.finalStep(ctx, out)
}

// describeOrReuse is describe, unless an earlier execution has kept a description that holds. It returns that description.
func (g *gathering) describeOrReuse(ctx context.Context, cache *router.Kept, out *Sink) (*router.Described, error) {
	kept := cache.Described(g.original().Types)
	if g.reusing = kept != nil && !g.shards.State().ForeignEncoding && g.shards.Expects(kept.Answer); !g.reusing {
		return nil, g.describe(ctx, out)
	}
	g.params, g.answer = kept.Params, kept.Answer
	out.describe(g.answer)
	return kept, nil
}

// keep completes a description, and keeps it with the plan if it holds for all sessions and shards. types are those of the collected columns.
func (g *gathering) keep(cache *router.Kept, d *router.Described, types []uint32) {
	if !g.shards.State().ForeignEncoding && sameEverywhere(g.params, append(types, g.answerTypes()...)) {
		d.Declared, d.Params, d.Answer = g.original().Types, g.params, g.answer
		cache.Keep(d)
	}
}

// explained is unfinished, unless shards have accepted the same texts before. Then a table has changed since, and the shard's error says how.
func (g *gathering) explained(err error) error {
	if g.reusing {
		return err
	}
	return notCombinable(err)
}

// use replaces the operator by another form of it.
func (g *gathering) use(op *router.Gather) error {
	if op == g.op {
		return nil
	}
	g.op = op
	return g.locateScans()
}

// types returns the types of all columns of all scans.
func (g *gathering) types() (types []uint32) {
	for _, columns := range g.columns {
		for _, c := range columns {
			types = append(types, c.OID)
		}
	}
	return types
}

// answerTypes returns the types of the statement's columns.
func (g *gathering) answerTypes() []uint32 {
	fields, _ := wire.RowDescription(g.answer[5:]) // NoData has none
	return wire.TypesOfFields(fields)
}

// describeScans sets columns. If their types need another form of the operator, that one replaces it.
func (g *gathering) describeScans(ctx context.Context) error {
	count := len(g.op.Scans)
	queries, fields, types := make([]Fragment, count), make([][]wire.Field, count), make([][]uint32, count)
	for i, scan := range g.op.Scans {
		var err error
		if queries[i], err = g.scanFragment(scan, g.first, nil, asText); err != nil {
			return err
		}
		if fields[i], err = g.fieldsOf(ctx, queries[i].Prepared); err != nil {
			return err
		}
		types[i] = wire.TypesOfFields(fields[i])
	}
	if fit := g.op.Fit(types); fit == nil {
		return router.NotCombinable("an average of this type needs all rows")
	} else if fit != g.op {
		if err := g.use(fit); err != nil {
			return err
		}
		return g.describeScans(ctx)
	}
	g.columns = make([][]router.Column, count)
	for i := range g.columns {
		var err error
		if g.columns[i], err = g.columnsOf(ctx, queries[i], fields[i], true); err != nil {
			return err
		}
	}
	return nil
}

// scanFragment binds a scan for a shard. values, if not nil, is the last parameter of a narrowed scan.
func (g *gathering) scanFragment(scan *router.Scan, shard topology.ShardID, values, formats []byte) (Fragment, error) {
	text, same, refused := scan.Text(shard, g.shards.State().copiesOn(shard))
	if refused != nil {
		return Fragment{}, refused
	}
	var more [][]byte
	if values != nil {
		text.Params, more = text.Params[:len(text.Params)-1], [][]byte{values}
	}
	bind, err := g.client().WithTexts(nil, text.Params, more, formats)
	if err != nil {
		return Fragment{}, wire.AsProtocol(err)
	}
	return Fragment{Shard: shard, Prepared: g.prepare(&text, 0), Bind: bind, Reused: same, Restore: NoPosition}, nil
}

// scanAll fills sources.
func (g *gathering) scanAll(ctx context.Context, out *Sink) error {
	g.sources = make([]rowbuf.Buffer, len(g.op.Scans))
	for i, scan := range g.op.Scans {
		g.sources[i] = rowbuf.Buffer{Gives: scan.Gives, Bounds: &g.bounds}
	}
	picked, _ := g.op.Pick()
	g.markRaw(out.Copy == nil && picked < 0)
	if picked >= 0 && g.shards.State().InTransaction {
		return g.scanPicked(ctx)
	}
	only := len(g.op.Scans) == 1 && !g.op.Broadcast && !g.Template.Traits.Write && !g.Nested
	if err := g.scan(ctx, only); err != nil {
		return err
	}
	return g.scanNarrowed(ctx)
}

// markRaw says whether columns of bytea travel in binary format, which is half as long as text.
func (g *gathering) markRaw(raw bool) {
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
	fragments := make([]Fragment, 0, len(g.needs.Shards))
	for i, scan := range g.op.Scans {
		formats := formatsOf(g.columns[i])
		for _, shard := range g.on[i] {
			f, err := g.scanFragment(scan, shard, nil, formats)
			if err != nil {
				return err
			}
			if f.Into = &g.sources[i]; only && shard != g.first {
				f.Effect = ReadsLast
			}
			fragments = append(fragments, f)
		}
	}
	if !slices.ContainsFunc(fragments, func(f Fragment) bool { return f.Shard == g.first }) { // it answers meanwhile what is queued for it
		fragments = append(fragments, Fragment{Shard: g.first})
	}
	slices.SortStableFunc(fragments, byShard)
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

// takeArrays turns the collected rows into arrays, and frees their memory.
func (g *gathering) takeArrays() [][]byte {
	arrays := g.arrays(&g.op.Text)
	clear(g.sources)
	return arrays
}

// finalStep runs the text on the first shard, over the rows of all shards.
func (g *gathering) finalStep(ctx context.Context, out *Sink) (string, error) {
	if !g.reusing {
		fields, err := g.fieldsOf(ctx, g.prepare(&g.op.Text, 0))
		if err != nil {
			return "", err
		}
		if !slices.Equal(wire.TypesOfFields(fields), g.answerTypes()) {
			return "", router.NotCombinable("the last step would give it columns of other types")
		}
	}
	if out.Copy != nil {
		return g.copyOut(ctx, &g.op.Text, out)
	}
	f, err := g.fragment(g.first, &g.op.Text, g.takeArrays(), g.formats())
	if err != nil {
		return "", err
	}
	if f.Reused = g.Template.State.Cursor == ""; !f.Reused {
		f.Prepared.SQL = g.SQL[:g.Template.Utility.Prepare.Body.Start] + " " + f.Prepared.SQL
	}
	return g.shards.Send(ctx, Batch{Fragments: []Fragment{f}, Order: Final}, out)
}
