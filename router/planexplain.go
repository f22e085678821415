package router

import (
	"fmt"
	"slices"
	"strconv"
	"strings"

	"shardproxy/topology"
)

// The names of plans in EXPLAIN (SHARDPROXY).
const (
	PlanScattered   = "scattered"
	PlanMerged      = "merged"
	PlanFinalStep   = "finished"
	PlanGathered    = "gathered"
	PlanRepartition = "fed"
	PlanSteps       = "in parts"
)

// Name implements Op.
func (Run) Name() string { return PlanScattered }

// Name implements Op.
func (Upsert) Name() string { return PlanScattered }

// Name implements Op.
func (*Relocate) Name() string { return PlanScattered }

// Name implements Op.
func (*Replicate) Name() string { return PlanScattered }

// Name implements Op.
func (*Merge) Name() string { return PlanMerged }

// Name implements Op.
func (*Repartition) Name() string { return PlanRepartition }

// Name implements Op.
func (*Steps) Name() string { return PlanSteps }

// Name implements Op.
func (g *Gather) Name() string {
	switch {
	case g.Writes:
		return PlanScattered
	case g.Apart():
		return PlanGathered
	}
	return PlanFinalStep
}

// Explanation prints a plan for EXPLAIN (SHARDPROXY).
type Explanation struct {
	Template     *Template
	Snap, Latest *topology.Snapshot // the map of the statement, and the newest one
	Args         *Args
	Shards       []topology.ShardID // where the statement's keys lead
	AnyShard     topology.ShardID
	ShardsAtOnce int // how many shards may work on one read at a time

	lines   []string
	limited []topology.ShardID
}

// Explain returns the lines of a plan, and the shards to which the limits of the user apply.
func (e Explanation) Explain(op Op) (lines []string, limited []topology.ShardID) {
	if e.Template.Kind == Insert {
		pieces, refused := e.Template.Split(e.Snap, e.Args)
		if refused != nil {
			e.add(RefusedLines(refused)...)
		}
		for _, p := range pieces {
			e.add("SQL on " + e.name(p.Shard) + ": " + p.SQL)
		}
	}
	op.explain(&e)
	return e.lines, e.limited
}

func (e *Explanation) add(lines ...string) { e.lines = append(e.lines, lines...) }

func (e *Explanation) name(shard topology.ShardID) string { return e.Snap.Shards[shard].Name }

// RefusedLines returns the lines for a refusal.
func RefusedLines(reason *Error) []string {
	lines := []string{"Refused: " + reason.Message}
	if reason.Detail != "" {
		lines = append(lines, "Detail: "+reason.Detail)
	}
	if reason.Hint != "" {
		lines = append(lines, "Hint: "+reason.Hint)
	}
	return lines
}

func (Run) explain(e *Explanation) {
	t := e.Template
	e.leftOut()
	switch {
	case t.Kind == All || t.Kind == AllBare:
		e.add("Merge: the answer of the first shard, with which the others must agree")
		return
	case t.Kind == Insert && t.Traits.Returns:
		e.add("Merge: rows in the order of the statement")
	case t.Traits.Returns:
		e.add("Merge: rows of one shard after those of another")
	default:
		e.add("Merge: counts are added up")
	}
	e.limited = e.Shards
}

// leftOut says on which shards the statement leaves out rows that another shard owns.
func (e *Explanation) leftOut() {
	guarded, refused := e.Template.Guarded()
	for _, shard := range e.Shards {
		switch copies := e.Snap.ForeignOf(e.Latest, shard); {
		case !guarded || len(copies) == 0:
		case refused != nil:
			e.add(RefusedLines(refused)...)
			return
		default:
			e.add(fmt.Sprintf("Left out on %s: the rows that count on another shard (key ranges: %d)", e.name(shard), len(copies)))
		}
	}
}

func (Upsert) explain(e *Explanation) { Run{}.explain(e) }

func (*Relocate) explain(e *Explanation) {
	e.add("Merge: rows that get a key of another shard are inserted there and deleted, all others updated")
}

func (*Replicate) explain(e *Explanation) {
	e.leftOut()
	e.add("Merge: the first shard runs it, the others are given the rows that it wrote there")
}

func (r *Repartition) explain(e *Explanation) {
	to := "the shard that owns its key"
	if r.Broadcasts() {
		to = "all shards"
	}
	e.add("Merge: each row of the query goes to "+to, "Query, "+r.From.Planned.Template.Kind.String()+": "+r.From.SQL, "SQL: "+r.plain("rows", false))
}

func (s *Steps) explain(e *Explanation) {
	e.add("Merge: one part after another, as the WITH writes. The next ones get its rows")
	for i, step := range s.List {
		e.add(fmt.Sprintf("Part %d: %s", i+1, step.plain("rows", true)))
	}
}

func (m *Merge) explain(e *Explanation) {
	if len(e.Shards) > e.ShardsAtOnce {
		m.Otherwise.explain(e)
		return
	}
	m.From.explain(e, e.Shards, "Merge: rows in their order, as they come; "+e.name(e.Shards[0])+" puts them in order if it is one that only PostgreSQL knows")
}

func (g *Gather) explain(e *Explanation) {
	switch {
	case !g.Apart():
		g.Scans[0].explain(e, e.Shards, "Merge: "+e.name(e.Shards[0])+" does the last step over "+g.Scans[0].Gives+", which the others give it")
		e.limited = e.Shards
	case g.Writes:
		e.add("Merge: the shards of its rows run the statement over what is gathered for its parts")
	case g.Scans[0].OnAnyShard():
		e.add("Merge: every shard runs the statement over what is gathered for its parts")
	default:
		e.add("Merge: one shard runs the statement over what is gathered for its parts")
	}
	for i := 0; i < len(g.Scans) && g.Apart(); i++ {
		g.explainScan(e, i)
	}
	e.add("Last step: " + g.finalText())
}

func (g *Gather) finalText() string { return g.plain("pulled", len(g.Scans) > 1) }

// explainScan adds a scan that has shards of its own.
func (g *Gather) explainScan(e *Explanation, i int) {
	scan, part := g.Scans[i], "Part "+strconv.Itoa(i+1)+": "
	if n := g.NarrowingOf(i, e.Args); n != nil {
		n.Form.explain(e, e.Shards, part+n.String())
		return
	}
	shards, refused := scan.Shards(e.Snap, e.Args, e.Shards)
	switch {
	case refused != nil && len(scan.t.Routing.Indexes()) > 0:
		scan.explain(e, e.Shards, part+scan.Gives+", "+FoundBy(scan.t.Routing.Indexes()))
		return
	case scan.OnAnyShard():
		shards = []topology.ShardID{e.AnyShard}
	case refused != nil:
		shards = e.Shards
	}
	e.limited = slices.Compact(slices.Sorted(slices.Values(append(e.limited, shards...))))
	scan.explain(e, shards, part+scan.Gives+", of "+e.Snap.NamesOf(shards))
}

// explain adds a heading, and each text of the scan once. Where key ranges move, a shard may have a text of its own.
func (in *Scan) explain(e *Explanation, shards []topology.ShardID, heading string) {
	e.add(heading)
	plain := false
	for _, shard := range shards {
		copies := e.Snap.ForeignOf(e.Latest, shard)
		switch sql, refused := in.Fragment(copies); {
		case refused != nil:
			e.add(RefusedLines(refused)...)
			return
		case len(copies) > 0:
			e.add("SQL on " + e.name(shard) + ": " + sql)
		case !plain:
			plain = true
			e.add("SQL: " + sql)
		}
	}
}

// String says which rows a narrowed scan gives, and from which shards.
func (n *Narrowing) String() string {
	var parts []string
	for _, c := range n.Values {
		parts = append(parts, strconv.Itoa(c.Scan+1))
	}
	text := "rows with the values of part " + strings.Join(slices.Compact(parts), " and ") + ", "
	switch t := n.Form.t; {
	case len(t.Routing.Indexes()) > 0:
		return text + FoundBy(t.Routing.Indexes())
	case t.Kind == Keyed:
		return text + "found by their shard keys"
	}
	return text + "of all shards"
}

// FoundBy says that the shards are looked up in some global indexes.
func FoundBy(indexes []string) string {
	return "found by global index " + strings.Join(indexes, " and ")
}
