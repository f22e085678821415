package execute

import (
	"context"
	"slices"
	"strconv"
	"time"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/rowbuf"
	"shardproxy/router"
	"shardproxy/wire"
)

// tracing is the Shards of a statement with a Trace.
type tracing struct {
	Shards
	st *Statement
}

// needsTracing reports whether a statement has a Trace that its Shards do not fill yet.
func needsTracing(shards Shards, st *Statement) bool {
	_, is := shards.(*tracing)
	return st.Trace != nil && !is
}

// runTraced is Run for a statement with a Trace. A nested statement is a step, with its own steps below it.
func runTraced(ctx context.Context, shards Shards, st *Statement, out *Sink) (string, error) {
	t := &tracing{Shards: shards, st: st}
	if !st.Nested {
		return Run(ctx, t, st, out)
	}
	s := st.Trace.current()
	if s.whole { // the operator has named it
		s.whole = false
		defer func() { s.whole = true }()
	} else {
		s = s.child("Subplan", st.SQL)
		defer st.Trace.enter(s)()
	}
	return t.answer(s, out, func() (string, error) { return Run(ctx, t, st, out) })
}

// Nest implements Shards.
func (t *tracing) Nest(ctx context.Context, q Nested) (*Statement, Shards, error) {
	st, shards, err := t.Shards.Nest(ctx, q)
	if err == nil {
		st.Trace = t.st.Trace
	}
	return st, shards, err
}

// Transact implements Shards.
func (t *tracing) Transact(ctx context.Context, needs Needs, steps func() (string, error)) (string, error) {
	return t.Shards.Transact(ctx, needs, func() (string, error) {
		tag, err := steps()
		if err == nil && !t.st.Nested {
			err = t.explainSamples(ctx)
		}
		return tag, err
	})
}

// Collect implements Shards.
func (t *tracing) Collect(ctx context.Context, fragments []Fragment) error {
	trace := t.st.Trace
	if scans := trace.scans; scans != nil {
		trace.scans = nil
		return t.collectScans(ctx, fragments, scans)
	}
	name := "Query"
	if slices.ContainsFunc(fragments, func(f Fragment) bool { return f.Effect == Writes || f.Effect == WritesFirst }) {
		name = "Write"
	}
	s, end := trace.call(name, fragments)
	defer end()
	fragments = slices.Clone(fragments)
	before := map[*rowbuf.Buffer]rowbuf.Count{}
	for i, f := range fragments {
		if f.Into != nil {
			before[f.Into] = f.Into.Added
		} else if f.Tag == nil {
			fragments[i].Tag = new(string)
		}
	}
	if err := t.Shards.Collect(ctx, fragments); err != nil {
		return err
	}
	s.addFragments(fragments...)
	for into, earlier := range before {
		s.addRows(into.Added.Since(earlier))
	}
	for _, f := range fragments {
		if f.Into == nil && f.Bind != nil {
			_, rows, _ := wire.SplitTag(*f.Tag)
			s.Rows += rows
		}
	}
	return nil
}

// Send implements Shards.
func (t *tracing) Send(ctx context.Context, b Batch, out *Sink) (string, error) {
	name := "Write"
	switch _, repartitions := t.st.Plan.(*router.Repartition); {
	case b.Order == Final:
		name = "Final Step"
	case repartitions:
		name = "Repartition"
	case t.st.Template.IsQuery(), !b.Writes:
		name = "Scan"
	}
	s, end := t.st.Trace.call(name, b.Fragments)
	defer end()
	tag, err := t.answer(s, out, func() (string, error) { return t.Shards.Send(ctx, b, out) })
	if err == nil {
		s.addFragments(b.Fragments...)
	}
	return tag, err
}

// Merge implements Shards.
func (t *tracing) Merge(ctx context.Context, m Merging, out *Sink) error {
	s, end := t.st.Trace.call("Merge", m.Fragments)
	defer end()
	if _, err := t.answer(s, out, func() (string, error) { return "", t.Shards.Merge(ctx, m, out) }); err != nil {
		return err
	}
	s.addFragments(m.Fragments...)
	t.offerSample(s, m.Fragments[0])
	return nil
}

// answer calls give, and counts for a step what a sink gets meanwhile. The command tag also knows the rows of a write without RETURNING.
func (t *tracing) answer(s *Step, out *Sink, give func() (string, error)) (string, error) {
	count := &t.st.Trace.Answered
	if out.Rows != nil {
		count = &out.Rows.Added
	}
	before := *count
	tag, err := give()
	given := count.Since(before)
	if _, rows, _ := wire.SplitTag(tag); given.Rows == 0 {
		given.Rows = rows
	}
	s.addRows(given)
	return tag, err
}

// scanCall is a scan on one shard, as if it ran by itself.
type scanCall struct {
	Fragment
	name string
	part int
}

// traceScans says that the next Collect runs these scans. Its fragments do not tell: each has all scans of a shard.
func (g *gathering) traceScans(scans []shardScan) {
	if g.Trace == nil {
		return
	}
	for _, scan := range scans {
		f, err := g.fragmentOfShard([]shardScan{scan})
		if err != nil {
			return // the caller gets the same error
		}
		call := scanCall{Fragment: f, name: "Scan"}
		if scan.values != nil {
			call.name = "Narrowed Scan"
		}
		if g.op.Apart() {
			call.part = scan.source + 1
		}
		g.Trace.scans = append(g.Trace.scans, call)
	}
}

// collectScans is Collect with a step for each scan. Several scans stand below one step, and have its time.
func (t *tracing) collectScans(ctx context.Context, fragments []Fragment, scans []scanCall) error {
	slices.SortStableFunc(scans, func(a, b scanCall) int { return a.part - b.part })
	parent, all := t.st.Trace.current(), &Step{}
	if scans[0].part != scans[len(scans)-1].part {
		all = parent.child("Scans", strconv.Itoa(scans[0].part))
		parent = all
	}
	steps, before := make([]*Step, len(scans)), make([]rowbuf.Count, len(scans))
	for i, scan := range scans {
		steps[i], before[i] = parent.child(scan.name, strconv.Itoa(scan.part)), scan.Into.Added
		steps[i].Part = scan.part
	}
	begun := time.Now()
	err := t.Shards.Collect(ctx, fragments)
	took := time.Since(begun)
	all.Loops, all.Time = all.Loops+1, all.Time+took
	for i, s := range steps {
		if i == 0 || s != steps[i-1] {
			rows := scans[i].Into.Added.Since(before[i])
			s.Loops, s.Time = s.Loops+1, s.Time+took
			s.addRows(rows)
			all.addRows(rows)
		}
		if err == nil {
			s.addFragments(scans[i].Fragment)
			t.offerSample(s, scans[i].Fragment)
		}
	}
	return err
}

// offerSample keeps the first fragment of a step for Trace.Explain. It keeps none of a nested statement, whose tables may not last, and none of a write: an
// error of EXPLAIN must not undo that.
func (t *tracing) offerSample(s *Step, f Fragment) {
	if trace := t.st.Trace; trace.Explain != "" && s.sample.Prepared == nil && !t.st.Nested && !t.st.Template.Traits.Write {
		s.sample, trace.samples = f, append(trace.samples, s)
	}
}

// explainSamples sets Step.Plan.
func (t *tracing) explainSamples(ctx context.Context) error {
	trace, begun := t.st.Trace, time.Now()
	for _, s := range trace.samples {
		formats, _ := s.sample.parsedBind().ResultFormats()
		f := Fragment{
			Shard: s.sample.Shard, Prepared: &backend.Statement{SQL: trace.Explain + s.sample.Prepared.SQL, Types: s.sample.Prepared.Types},
			Bind: slices.Concat(s.sample.Bind[:len(s.sample.Bind)-len(formats)], asText), Restore: NoPosition, Into: rowbuf.Small(),
		}
		if err := t.Shards.Collect(ctx, []Fragment{f}); err != nil {
			return err
		}
		s.PlanOf = f.Shard
		for _, row := range f.Into.Strings() {
			s.Plan = append(s.Plan, row[0])
		}
	}
	trace.samples, trace.Explaining = nil, trace.Explaining+time.Since(begun)
	return nil
}
