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
	statementsWeighed  = 500 // those with the most calls count for the shares
	statementsReported = 5   // of those that are slow; as many again of those that are refused
	statementWidth     = 130 // in characters
)

// Write writes the advice for people: the place of each table, how the statements would run on some shards, what will be slow, and the alternatives.
// Without statements, schema and sizes decide alone.
func (p *Plan) Write(out io.Writer, statements []Statement, shards int) error {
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
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\n", Short(t.TableName), size(p.db.size(t)), place, why)
	}
	o := p.outcome(judged)
	fmt.Fprintf(w, "\nWith %d shards, each has about %s of today's %s.\n", shards, size(o.Bytes-o.Spread+o.Spread/int64(shards)), size(o.Bytes))
	if o.Calls > 0 {
		fmt.Fprintf(w, "One shard answers %s of the %d calls that use tables; %s first ask a global index for that shard. %s need several shards, %s are refused.\n",
			percent(o.OnOne, o.Calls), o.Calls, percent(o.LookUp, o.Calls), percent(o.Calls-o.OnOne-o.Refused, o.Calls), percent(o.Refused, o.Calls))
	}
	writeStatements(w, "Refused", judged, o.Calls, Judged.Refuses)
	writeStatements(w, "Slow, because several shards work for them", judged, o.Calls, func(j Judged) bool { return !j.OnOne() && !j.Refuses() })
	WriteList(w, "Materialized views that are refused until you drop and create them through a proxy", p.staleViews(shards))
	WriteList(w, "Writes that will cost more", p.costs())
	if !p.db.Fenced {
		p.writeAlternatives(w, judged[:min(len(judged), statementsWeighed)], shards)
	}
	return w.Flush()
}

// explain returns the place of a table in words, and the reason for it.
func (p *Plan) explain(t *topology.Table) (place, why string) {
	why = p.why[t.TableName]
	switch {
	case t.Settled:
		f := &t.ForeignKeys[slices.IndexFunc(t.ForeignKeys, func(f topology.ForeignKey) bool { return f.Colocation })]
		return "with " + Short(p.Schema.ParentOf(f).TableName) + ", by " + t.KeyColumn(), "that column is NOT NULL and ON DELETE CASCADE"
	case t.Kind.OnFirstShard():
		return "on the first shard", cmp.Or(why, "a rule says so")
	case t.Kind.ByKey():
		return "sharded by " + t.KeyColumn(), cmp.Or(why, "a rule names that column")
	case why == "" && !p.Schema.Undecided(t):
		why = "a rule says so"
	}
	return "on every shard", cmp.Or(why, "no column says to whom a row belongs")
}

func writeStatements(w io.Writer, title string, judged []Judged, calls int64, wanted func(Judged) bool) {
	judged = slices.DeleteFunc(slices.Clone(judged), func(j Judged) bool { return !wanted(j) })
	if len(judged) == 0 {
		return
	}
	fmt.Fprintf(w, "\n%s:\n", title)
	for _, j := range judged[:min(len(judged), statementsReported)] {
		sql := []rune(strings.Join(strings.Fields(j.SQL), " "))
		if len(sql) > statementWidth { // the end has the conditions
			sql = slices.Concat(sql[:statementWidth/3], []rune(" … "), sql[len(sql)-statementWidth*2/3:])
		}
		fmt.Fprintf(w, "  %s\t%s\t%s\n", percent(j.Calls, calls), j.Plan, string(sql))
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
		list = append(list, fmt.Sprintf("%s: a new value of %s is also written to a global index, mostly on another shard", Short(x.Table.TableName), x.Unique.Name))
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

func (p *Plan) writeAlternatives(w io.Writer, judged []Judged, shards int) {
	list := p.alternatives(judged, shards)
	if len(list) == 0 {
		return
	}
	fmt.Fprintln(w, "\nALTERNATIVE\tCALLS ON ONE SHARD\tREFUSED\tBYTES SHARDED\tFOREIGN KEYS OVER SHARDS")
	for _, a := range append([]alternative{{"(as above)", p.outcome(judged)}}, list...) {
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%d\n", a.flag, percent(a.OnOne, a.Calls), percent(a.Refused, a.Calls), percent(a.Spread, a.Bytes), a.Crossing)
	}
}

func percent(part, whole int64) string {
	if whole == 0 {
		return "-"
	}
	return fmt.Sprintf("%.1f%%", 100*float64(part)/float64(whole))
}

func size(bytes int64) string {
	for _, unit := range []string{"kB", "MB"} {
		if bytes /= 1024; bytes < 10_000 {
			return fmt.Sprint(bytes, " ", unit)
		}
	}
	return fmt.Sprint(bytes/1024, " GB")
}
