package execute

import (
	"context"
	"slices"
	"strings"

	"shardproxy/proxy/rowbuf"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

var errGatheredRights = wire.Errorf(wire.CodeFeatureNotSupported,
	"the rows of several shards would have to be collected with privileges that the role does not have").
	WithHint("Add a condition on the shard key, or grant SELECT on the tables below the view. " +
		"For an aggregate, a materialized view needs no such grant. Write NATURAL JOIN with ON.")

// gathering is one execution of a router.Gather.
type gathering struct {
	*executor
	op      *router.Gather       // the form that fits the types: see router.Gather.Fit
	on      [][]topology.ShardID // the shards of each scan; none for a narrowed scan
	needs   Needs
	tables  []string           // the temporary tables that hold sources
	storing []topology.ShardID // the shards that get these tables: all for a broadcast, else the shard of the final step
	weighs  bool               // a form with a broadcast may replace it: see weigh
	reusing bool               // an earlier execution has kept the description, so no shard is asked

	trails []router.Trail // of each scan
	states RelocationStates
	missed bool // the last scans may have missed a row: see scanFollowing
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
		return g.runAndKeep(ctx, out)
	})
}

// runAndKeep is run, and keeps the description for later executions.
func (g *gathering) runAndKeep(ctx context.Context, out *Sink) (string, error) {
	op := g.op
	tag, err := g.run(ctx, out)
	switch {
	case err != nil && g.reusing:
		op.Keep(nil)
	case err == nil && !g.reusing:
		g.keep(&op.Kept, &router.Described{Gather: g.op, Columns: g.columns}, g.types())
	}
	return tag, err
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
	case g.op.Kept.Described(g.original().Types) != nil: // a kept description has no OIDs that differ between shards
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
	g.trails = make([]router.Trail, len(g.op.Scans))
	var all []topology.ShardID
	for i, scan := range g.op.Scans {
		stop := g.recordTrail(&g.trails[i])
		shards, refused := scan.Shards(state.Snap, args, g.Shards)
		stop()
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
		g.columns, err = kept.Columns, g.use(g.op.Form(kept))
	} else {
		err = g.describeScans(ctx)
	}
	var settings *rowbuf.Buffer
	if err == nil && !ReadsBack(g.types(), g.shards.ISODates()) {
		settings, err = g.askSettings(ctx)
	}
	if err == nil {
		err = g.shards.Answer(out, nil)
	}
	if err != nil {
		return "", err
	}
	return g.scanAndFinish(ctx, settings, out)
}

// scanAndFinish runs the scans, and then the text. settings, if not nil, gets the answer to RoundTripSettings with the first rows.
func (g *gathering) scanAndFinish(ctx context.Context, settings *rowbuf.Buffer, out *Sink) (tag string, err error) {
	if picked, _ := g.op.Pick(); picked < 0 && (!g.op.Broadcast || g.op.Keeps) {
		g.bounds.Spool = g.shards.Spool()
		defer g.bounds.Spool.Close()
	}
	bounds, whole := g.bounds, g.Template.State.Cursor == "" && (out.Portal == nil || out.Portal.Limit == 0)
	scan := func() error {
		err := g.scanFollowing(ctx, func() error {
			g.bounds = bounds
			return g.explained(g.scanAll(ctx, out))
		})
		if err != nil || settings == nil {
			return err
		}
		return checkRoundTrips(settings, g.types())
	}
	switch g.weighs = whole && out.Copy == nil && g.mayWeigh(); {
	case g.weighs, g.op.ReadsTables && whole && !g.op.Broadcast:
		out.Portal = nil // an open portal would not outlive the snapshot
		err = g.shards.InOneSnapshot(ctx, func() (err error) {
			err = scan()
			if form, ok := err.(lighterForm); ok {
				if tag, err = g.runInstead(ctx, form, out); err != errNotLighter {
					return err
				}
				g.weighs = false
				err = scan()
			}
			if err == nil {
				tag, err = g.finish(ctx, whole, out)
			}
			return err
		})
		return tag, err
	case len(g.needs.Later) > 0:
		err = g.shards.InOneSnapshot(ctx, scan)
	default:
		err = scan()
	}
	if err != nil {
		return "", err
	}
	return g.finish(ctx, whole, out)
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

// explained converts err by notCombinable, unless shards have accepted the same texts before. Then a table has changed since, and the shard's error says how.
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

// mayAnswerWithOIDs reports whether all rows must come from one shard. In binary format an array or a row contains OIDs of types, which differ between shards.
func (g *gathering) mayAnswerWithOIDs() bool {
	return slices.Contains(g.formats()[2:], 1) && !sameEverywhere(nil, g.answerTypes())
}

// describeScans sets columns. If their types need another form of the operator, that one replaces it.
func (g *gathering) describeScans(ctx context.Context) error {
	count := len(g.op.Scans)
	queries, fields, types := make([]Fragment, count), make([][]wire.Field, count), make([][]uint32, count)
	for i, scan := range g.op.Scans {
		var err error
		if queries[i], err = g.scanFragment(scan, g.first, asText); err != nil {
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

// finish runs the text over the rows of the scans. whole says that it gives all its rows at once.
func (g *gathering) finish(ctx context.Context, whole bool, out *Sink) (tag string, err error) {
	if !g.reusing && (!g.op.Broadcast || g.op.Keeps) {
		fields, err := g.fieldsOf(ctx, g.prepare(&g.op.Text, 0))
		if err != nil {
			return "", err
		}
		if !slices.Equal(wire.TypesOfFields(fields), g.answerTypes()) {
			return "", router.NotCombinable("the last step would give it columns of other types")
		}
	}
	text, err := g.store(ctx)
	if err != nil {
		return "", err
	}
	drops := g.tables != nil && whole && g.shards.State().InTransaction // else they vanish with the transaction
	if drops {
		out.Portal = nil // it would keep the tables in use
	}
	if tag, err = g.finalStep(ctx, &text, out); err == nil && drops {
		defer g.step(unlisted)()
		err = g.onStoring(ctx, Fragment{SQL: "DROP TABLE " + strings.Join(g.tables, ", ")})
	}
	return tag, err
}

// takeArrays turns the collected rows into arrays, and frees their memory.
func (g *gathering) takeArrays(text *router.Text) [][]byte {
	arrays := g.arrays(text)
	clear(g.sources)
	return arrays
}

// finalStep runs a text over the rows of all shards: on the first shard, or as a nested statement.
func (g *gathering) finalStep(ctx context.Context, text *router.Text, out *Sink) (string, error) {
	if g.op.Broadcast {
		defer g.step("Broadcast")()
		tag, err := g.runNested(ctx, &router.Subplan{Text: *text, Writes: g.op.Writes}, g.takeArrays(text), g.formats(), out)
		if g.op.Keeps && IsRefusal(err) { // refused because of its types, before any row was sent
			err = errNotLighter
		}
		return tag, err
	}
	if out.Copy != nil {
		return g.copyOut(ctx, text, out)
	}
	f, err := g.fragment(g.first, text, g.takeArrays(text), g.formats())
	if err != nil {
		return "", err
	}
	f.Reused = g.Template.State.Cursor == "" && g.tables == nil
	if g.Template.State.Cursor != "" {
		f.Prepared.SQL = g.SQL[:g.Template.Utility.Prepare.Body.Start] + " " + f.Prepared.SQL
	}
	return g.shards.Send(ctx, Batch{Fragments: []Fragment{f}, Order: Final}, out)
}
