package execute

import (
	"context"
	"errors"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// Before a Gather collects a scan of all shards, it asks one shard how large that is. If it is large, a form that leaves it on the shards may be cheaper: see
// router.Gather.Broadcasts. The weight of rows is their bytes, and rowWeight for each.

const (
	rowWeight   = 32
	wideWeight  = 1000      // weight of a value that may be TOASTed, whose estimated width is only that of a pointer
	lightWeight = 256 << 10 // of one shard's rows: to collect them costs about as much as to plan a broadcast
	sharedFrom  = 4         // times State.Memory: below that weight, tables on all shards cost more than they save
)

// lighterForm is the error that stops the scans of a Gather, because the form in it is cheaper.
type lighterForm struct{ *router.Gather }

func (lighterForm) Error() string { return "another form of the plan is cheaper" }

// errNotLighter ends a form with a broadcast whose rows are too many for that, or whose text is refused.
var errNotLighter = errors.New("the rows cannot be broadcast")

// IsRefusal reports whether err is the proxy's own 0A000.
func IsRefusal(err error) bool {
	switch e := err.(type) {
	case *router.Error:
		return e.Code == wire.CodeFeatureNotSupported && e != router.LookUp
	case *wire.Error:
		return e.Code == wire.CodeFeatureNotSupported
	}
	return false
}

// mayWeigh reports whether a broadcast is possible, and may pay. A broadcast is a second step, on all shards.
func (g *gathering) mayWeigh() bool {
	last := float64(g.Template.Habits().Collected.Load())
	if g.op.Broadcasts == nil || g.Nested || !g.Template.Traits.AnyPrimary() || last > 0 && last <= g.light() {
		return false
	}
	return !g.mayAnswerWithOIDs() && len(g.needs.Shards) == len(g.shards.State().Snap.Shards) && g.shards.SharesSnapshot()
}

// light returns the weight up to which rows are simply collected.
func (g *gathering) light() float64 {
	state := g.shards.State()
	return min(float64(min(lightWeight*len(g.needs.Shards), state.Memory, state.Bounds.BytesSpooled/2)), float64(state.Bounds.RowsSpooled)/2*rowWeight)
}

// collected returns the weight of the rows that have been collected.
func (g *gathering) collected() float64 {
	weight := g.bounds.Bytes
	for i := range g.sources {
		weight += rowWeight * g.sources[i].Rows
	}
	return float64(weight)
}

// weigh returns a lighterForm if that costs less than to go on with some scans.
func (g *gathering) weigh(ctx context.Context, scans []shardScan) error {
	if !g.weighs || !slices.ContainsFunc(scans, func(s shardScan) bool { return s.Scatters() }) {
		return nil
	}
	var samples []sample
	for i, s := range scans {
		if i == 0 || scans[i-1].source != s.source {
			samples = append(samples, sample{shardScan: s, extra: wideWeight * countWide(g.columns[s.source])})
		}
		samples[len(samples)-1].times++
	}
	least, err := g.estimate(ctx, samples)
	if err == nil && least > g.light() {
		least, err = g.withinTables(ctx, least)
	}
	if least = max(least+g.collected(), float64(g.Template.Habits().Collected.Load())); err != nil || least <= g.light() {
		return err
	}
	var best *router.Gather
	for _, form := range g.op.Broadcasts() {
		samples, ok := g.samplesOf(form)
		if !ok {
			continue
		}
		weight, err := g.estimate(ctx, samples)
		if err != nil {
			return err
		}
		if form.NeedsTables() { // it moves as many rows, but all shards share the work
			if weight *= 0.9; weight < float64(sharedFrom*g.shards.State().Memory) {
				continue
			}
		}
		if weight < least {
			best, least = form, weight
		}
	}
	if best == nil {
		return nil
	}
	return lighterForm{best}
}

// sample is a scan whose weight on one shard stands for that on others.
type sample struct {
	shardScan
	times float64
	extra int // weight of each row that the estimate lacks
}

// samplesOf returns the scans of a form with a broadcast. Half of the cost of a row is to send it on, and that half counts for each shard that gets the row.
func (g *gathering) samplesOf(form *router.Gather) (samples []sample, ok bool) {
	state, args := g.shards.State(), g.routeArgs(g.client())
	other := func(shard topology.ShardID) bool { return g.shards.TableShard(shard) != shard }
	repartitions := !state.ForeignEncoding && len(g.needs.Shards) <= state.ShardsAtOnce && !state.OnReplicas && !slices.ContainsFunc(g.needs.Shards, other)
	if form.NeedsTables() && !repartitions {
		return nil, false
	}
	for i, scan := range form.Scans {
		shards, refused := scan.Shards(state.Snap, args, nil)
		if refused != nil {
			state.Entries.Take()
			return nil, false
		}
		if n := form.NarrowingOf(i, args); n != nil && !n.Broad {
			continue
		}
		s := sample{shardScan: shardScan{Scan: scan}, times: float64(len(shards))}
		if scan.By == nil || !repartitions {
			s.times *= float64(1+len(state.Snap.Shards)) / 2
		}
		samples = append(samples, s)
	}
	return samples, true
}

var estimated = regexp.MustCompile(`rows=(\d+) width=(\d+)`)

// estimate returns the weight of some scans, as the first shard's planner expects it.
func (g *gathering) estimate(ctx context.Context, samples []sample) (weight float64, err error) {
	for _, s := range samples {
		text, _, _ := s.Text(g.first, nil)
		var values [][]byte
		if s.values != nil {
			text.Params, values = text.Params[:len(text.Params)-1], [][]byte{s.values}
		}
		f, err := g.bindScan(g.first, &text, values, asText, false)
		if err != nil {
			return 0, err
		}
		f.Prepared.SQL = "EXPLAIN " + f.Prepared.SQL
		plan, err := g.ask(ctx, f)
		if err != nil || len(plan) == 0 {
			return 0, err
		}
		if m := estimated.FindStringSubmatch(plan[0][0]); m != nil {
			rows, _ := strconv.ParseFloat(m[1], 64)
			width, _ := strconv.Atoi(m[2])
			weight += s.times * rows * float64(width+s.extra+rowWeight)
		}
	}
	return weight, nil
}

// withinTables lowers a weight to what the tables of the statement can hold.
// PostgreSQL expects ten full pages in a table without statistics, which a small one may never get.
func (g *gathering) withinTables(ctx context.Context, weight float64) (float64, error) {
	var names []string
	for _, table := range g.Template.Tables {
		if table.Kind.ByKey() {
			names = append(names, "("+topology.Literal(table.Schema)+", "+topology.Literal(table.Name)+")")
		}
	}
	if names == nil {
		return weight, nil
	}
	rows, err := g.askText(ctx, g.first, &router.Text{SQL: tableSizes + strings.Join(names, ", ") + ")"}, false)
	if err != nil || len(rows) == 0 {
		return weight, err
	}
	size, _ := strconv.ParseFloat(rows[0][0], 64)
	return min(weight, 2*size*float64(len(g.needs.Shards))), nil
}

const tableSizes = `SELECT pg_catalog.sum(pg_catalog.pg_table_size(COALESCE(p.relid, c.oid)))
	FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace LEFT JOIN LATERAL pg_catalog.pg_partition_tree(c.oid) p ON true
	WHERE (n.nspname, c.relname) IN (`

// countWide counts the columns of JSON, bytea and types of extensions, such as vectors.
func countWide(columns []router.Column) (n int) {
	for _, c := range columns {
		if c.OID >= wire.OIDFirstOwn || c.OID == wire.OIDBytea || c.OID == 114 || c.OID == 3802 {
			n++
		}
	}
	return n
}

// runInstead runs another form of the Gather, on the same shards.
func (g *gathering) runInstead(ctx context.Context, form lighterForm, out *Sink) (string, error) {
	other := &gathering{executor: new(*g.executor), op: form.Gather, storing: g.needs.Shards}
	other.bounds = g.shards.State().Bounds
	if err := other.locate(ctx, other.locateScans); err != nil {
		return "", err
	}
	return other.runAndKeep(ctx, out)
}
