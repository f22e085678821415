package advice

import (
	"cmp"
	"fmt"
	"io"
	"slices"
	"strings"
	"text/tabwriter"

	"shardproxy/shard/globalindex"
	"shardproxy/topology"
)

const (
	boundsReported     = 8
	statementsReported = 5   // of those that are refused
	statementWidth     = 130 // in characters
)

// Write writes the plan for people: the placement of each table, how the statements would run, the gain, what bounds it, and the alternatives.
// a is the advice that has led to the plan.
func (p *Plan) Write(out io.Writer, statements []Statement, a *Advice) error {
	shards := a.Shards
	judged, err := p.Judge(statements, shards)
	if err != nil {
		return err
	}
	judged = slices.DeleteFunc(judged, func(j Judged) bool { return len(j.tables) == 0 })
	slices.SortStableFunc(judged, func(a, b Judged) int { return cmp.Compare(b.Calls, a.Calls) })
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	fmt.Fprintln(w, "TABLE\tSIZE\tITS ROWS ARE\tBECAUSE")
	for _, t := range p.Tables() {
		place, why := p.explain(t)
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\n", Short(t.TableName), sizeText(p.db.size(t)), place, why)
	}
	o := p.outcomeOf(judged)
	fmt.Fprintf(w, "\nWith %d shards, each has about %s of today's %s.\n", shards, sizeText(o.bytes-o.spread+o.spread/int64(shards)), sizeText(o.bytes))
	if o.calls > 0 {
		fmt.Fprintf(w, "One shard answers %s of the %d calls that use tables; %s first ask a global index for that shard. "+
			"%s need several shards, %s are refused.\n",
			percent(o.onOne, o.calls), o.calls, percent(o.lookUp, o.calls), percent(o.calls-o.onOne-o.refused, o.calls), percent(o.refused, o.calls))
		a.writeSteps(w, "by the schema")
	}
	if o.calls > 0 && a.Calls < callsLeast {
		fmt.Fprintf(w, "The load changes no placement, because it has fewer than %d calls.\n", callsLeast)
	}
	writeRefused(w, judged, o.calls)
	a.writeBounds(w)
	WriteList(w, "Materialized views that are refused until you drop and create them through a proxy", p.staleViews(shards))
	WriteList(w, "Writes that will cost more", p.costs())
	if !p.db.Fenced {
		p.writeAlternatives(w, judged, shards)
	}
	return w.Flush()
}

// Write writes the advice for people: the gain after each step, and the statements that bound it. start names the placements before the steps.
func (a *Advice) Write(out io.Writer, start string) error {
	w := tabwriter.NewWriter(out, 0, 0, 2, ' ', 0)
	a.writeSteps(w, start)
	a.writeBounds(w)
	if len(a.Refused) > 0 {
		fmt.Fprintln(w, "\nRefused, with the steps or without:")
	}
	for _, b := range a.Refused[:min(len(a.Refused), statementsReported)] {
		fmt.Fprintf(w, "  %s\t%s\n  \t  %s\n", percent(b.Calls, a.Calls), shorten(b.SQL), b.Why)
	}
	return w.Flush()
}

func (a *Advice) writeSteps(w io.Writer, start string) {
	fmt.Fprintf(w, "\nSTEP\tTABLE\tSIZE\tCHANGE\tGAIN ON %d\tON %d SHARDS\n", a.Shards, a.Target)
	fmt.Fprintf(w, "-\t(%s)\t\t\t%.1f\t%.1f\n", start, a.Now.OnShards, a.Now.OnTarget)
	var passing []string
	for i, s := range a.Steps {
		fmt.Fprintf(w, "%d\t%s\t%s\t%s\t%.1f\t%.1f\n", i+1, Short(s.Table), sizeText(s.Bytes), s.Change(), s.OnShards, s.OnTarget)
		for _, sql := range s.Refuses {
			passing = append(passing, fmt.Sprintf("after step %d: %s", i+1, shorten(sql)))
		}
	}
	if a.Grown.OnTarget > 1.1*a.After().OnTarget {
		fmt.Fprintf(w, "\nSome tables have few shard keys so far, which do not spread evenly. With more of them, the gain rises to %.1f and %.1f.\n",
			a.Grown.OnShards, a.Grown.OnTarget)
	}
	WriteList(w, "Refused between two steps", passing)
}

func (a *Advice) writeBounds(w io.Writer) {
	if len(a.Bounds) == 0 {
		return
	}
	fmt.Fprintf(w, "\nThese statements then bound the gain on %d shards:\n  BUSIEST SHARD\tCALLS\tSTATEMENTS A CALL\tIT\tSTATEMENT\n", a.Target)
	for _, b := range a.Bounds[:min(len(a.Bounds), boundsReported)] {
		fmt.Fprintf(w, "  %.1f%%\t%s\t%.1f\t%s\t%s\n", 100*b.Share, percent(b.Calls, a.Calls), b.PerCall, b.Why, shorten(b.SQL))
	}
	if slices.ContainsFunc(a.Bounds, func(b Bound) bool { return b.Why == takesIDs }) {
		fmt.Fprintln(w, "\nTo spare the first shard, give busy sequences a CACHE, such as 10000, and set sequences.blocks = \"proxy\". "+
			"Ids from different proxies are then out of order.")
	}
}

// Change describes the step without its table: "key repo_id".
func (s *Step) Change() string { return strings.TrimPrefix(s.String(), s.Table.String()+": ") }

// shorten puts a statement on one line. It keeps the end, which has the conditions.
func shorten(text string) string {
	sql := []rune(strings.Join(strings.Fields(text), " "))
	if len(sql) > statementWidth {
		sql = slices.Concat(sql[:statementWidth/3], []rune(" … "), sql[len(sql)-statementWidth*2/3:])
	}
	return string(sql)
}

// explain returns the placement of a table in words, and the reason for it.
func (p *Plan) explain(t *topology.Table) (place, why string) {
	why = p.why[t.TableName]
	switch {
	case t.Settled:
		f := &t.ForeignKeys[slices.IndexFunc(t.ForeignKeys, func(f topology.ForeignKey) bool { return f.Colocation })]
		if why = "that column is NOT NULL and ON DELETE CASCADE"; !f.Cascades {
			why = "that column is a part of the primary key"
		}
		return "with " + Short(p.Schema.ParentOf(f).TableName) + ", by " + t.KeyColumn(), why
	case t.Kind.OnFirstShard():
		return "on the first shard", cmp.Or(why, "a rule says so")
	case t.Kind.ByKey():
		return "sharded by " + t.KeyColumn(), cmp.Or(why, "a rule names that column")
	case why == "" && !p.Schema.Undecided(t):
		why = "a rule says so"
	}
	return "on every shard", cmp.Or(why, "no column says to whom a row belongs")
}

func writeRefused(w io.Writer, judged []Judged, calls int64) {
	judged = slices.DeleteFunc(slices.Clone(judged), func(j Judged) bool { return !j.Refuses() })
	if len(judged) == 0 {
		return
	}
	fmt.Fprintln(w, "\nRefused:")
	for _, j := range judged[:min(len(judged), statementsReported)] {
		fmt.Fprintf(w, "  %s\t%s\t%s\n", percent(j.Calls, calls), j.Plan, shorten(j.SQL))
		if j.Why != "" {
			fmt.Fprintf(w, "  \t\t  %s. %s\n", j.Why, j.Hint)
		}
	}
	if len(judged) > statementsReported {
		fmt.Fprintf(w, "  and %d more, which shardctl lint --shards lists\n", len(judged)-statementsReported)
	}
}

// WriteList writes a list with its title, if it is not empty.
func WriteList(w io.Writer, title string, list []string) {
	if len(list) > 0 {
		fmt.Fprintf(w, "\n%s:\n  %s\n", title, strings.Join(list, "\n  "))
	}
}

// staleViews returns the materialized views that would have the rows of one shard only.
func (p *Plan) staleViews(shards int) (names []string) {
	var reads []Statement
	for name, t := range p.Schema.Tables {
		if t.Stored {
			reads = append(reads, Statement{SQL: "TABLE " + name.SQL(), First: "TABLE " + name.SQL()})
		}
	}
	judged, _ := p.Judge(reads, shards) // Write has made the same map
	for _, j := range judged {
		if j.Refuses() {
			names = append(names, strings.TrimPrefix(j.SQL, "TABLE "))
		}
	}
	slices.Sort(names)
	return names
}

// costs returns what the schema alone says of writes that need more than one shard.
func (p *Plan) costs() (list []string) {
	for _, x := range globalindex.All(p.Schema) {
		list = append(list, fmt.Sprintf("%s: a new value of %s is also written to a global index, mostly on another shard",
			Short(x.Table.TableName), x.Unique.Name))
	}
	for _, r := range globalindex.Unbound(p.Schema) {
		list = append(list, fmt.Sprintf("%s: %s leads to other shards; a row that refers to a row of %s there is also written to that shard",
			Short(r.Table.TableName), strings.Join(r.Key.Columns, ", "), Short(r.Parent.TableName)))
	}
	var copied []string
	for _, t := range p.Tables() {
		if t.Kind.Replicated() {
			copied = append(copied, Short(t.TableName))
		}
	}
	if slices.Sort(list); len(copied) > 0 {
		list = append(list, strings.Join(copied, ", ")+": each write runs on every shard")
	}
	return list
}

func percent(part, whole int64) string {
	if whole == 0 {
		return "-"
	}
	return fmt.Sprintf("%.1f%%", 100*float64(part)/float64(whole))
}

func sizeText(bytes int64) string {
	for _, unit := range []string{"kB", "MB"} {
		if bytes /= 1024; bytes < 10_000 {
			return fmt.Sprint(bytes, " ", unit)
		}
	}
	return fmt.Sprint(bytes/1024, " GB")
}
