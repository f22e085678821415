package advice

import (
	"cmp"
	"fmt"
	"io"
	"maps"
	"slices"

	"shardproxy/shard/globalindex"
	"shardproxy/topology"
)

// outcome has the figures by which plans are compared.
type outcome struct {
	calls, onOne, lookUp, refused int64 // lookUp is a part of onOne
	bytes, spread                 int64 // of all tables, and of the sharded ones
	crossing                      int   // foreign keys that lead to rows of other shards
}

func (p *Plan) outcomeOf(judged []Judged) outcome {
	o := outcome{crossing: len(globalindex.Unbound(p.Schema))}
	for _, j := range judged {
		o.calls += j.Calls
		switch {
		case j.Refuses():
			o.refused += j.Calls
		case j.OnOne():
			if o.onOne += j.Calls; j.looksUp {
				o.lookUp += j.Calls
			}
		}
	}
	for _, t := range p.Tables() {
		if o.bytes += p.db.size(t); t.Kind.ByKey() {
			o.spread += p.db.size(t)
		}
	}
	return o
}

// alternative is another choice, by the flag that makes it.
type alternative struct {
	flag string
	outcome
}

// These limits keep the search for alternatives within some seconds: each one plans all statements again.
const (
	ownersTried       = 3
	tablesTried       = 10
	alternativesShown = 8
	statementsWeighed = 500 // those with the most calls
)

// alternatives tries other owners, and other places for the tables that cause the most work.
// It returns the other owners, and the places that are better in some way than those of the plan.
func (p *Plan) alternatives(judged []Judged, shards int) (list []alternative) {
	statements := make([]Statement, len(judged))
	for i, j := range judged {
		statements[i] = j.Statement
	}
	now := p.outcomeOf(judged)
	try := func(flag string, c Choice, wanted func(outcome) bool) {
		other, err := p.db.Propose(c)
		if err != nil || !slices.ContainsFunc(other.Tables(), func(t *topology.Table) bool {
			return t.Placement() != p.Schema.Tables[t.TableName].Placement()
		}) {
			return
		}
		judged, err := other.Judge(statements, shards)
		if err != nil {
			return
		}
		if o := other.outcomeOf(judged); wanted(o) {
			list = append(list, alternative{flag, o})
		}
	}
	owners := p.owners()
	for _, t := range owners[:min(len(owners), ownersTried)] {
		try("--owner "+Short(t.TableName), Choice{t.TableName, p.choice.Places}, func(outcome) bool { return true })
	}
	better := func(o outcome) bool {
		if o.spread < now.spread/2 { // with few sharded rows all is simple, and nothing is gained
			return false
		}
		return o.onOne-now.onOne > now.calls/200 || o.refused < now.refused ||
			o.onOne >= now.onOne && (o.crossing < now.crossing || o.spread-now.spread > now.bytes/20)
	}
	for _, t := range p.troubled(judged) {
		for _, place := range p.otherPlaces(t) {
			places := map[topology.TableName]topology.Placement{}
			maps.Copy(places, p.choice.Places)
			places[t.TableName] = place
			try(flag(t.TableName, place), Choice{p.choice.Owner, places}, better)
		}
	}
	slices.SortStableFunc(list, func(a, b alternative) int {
		return cmp.Or(cmp.Compare(b.onOne, a.onOne), cmp.Compare(b.spread, a.spread))
	})
	return list[:min(len(list), alternativesShown)]
}

// troubled returns the tables with the most calls that need several shards, and among equals the largest.
func (p *Plan) troubled(judged []Judged) []*topology.Table {
	calls := map[topology.TableName]int64{}
	for _, j := range judged {
		for _, t := range j.tables {
			if !j.OnOne() {
				calls[t.TableName] += j.Calls
			}
		}
	}
	list := slices.DeleteFunc(p.Tables(), func(t *topology.Table) bool { return t.Kind.OnFirstShard() }) // a job queue must stay a single table
	slices.SortStableFunc(list, func(a, b *topology.Table) int {
		return cmp.Or(cmp.Compare(calls[b.TableName], calls[a.TableName]), cmp.Compare(p.db.size(b), p.db.size(a)))
	})
	return list[:min(len(list), tablesTried)]
}

// otherPlaces returns the placements that a table could have: by its foreign keys, by its primary key, and on every shard.
func (p *Plan) otherPlaces(t *topology.Table) []topology.Placement {
	places := []topology.Placement{{}}
	add := func(place topology.Placement) {
		if !slices.Contains(places, place) {
			places = append(places, place)
		}
	}
	for _, f := range t.ForeignKeys {
		if p.Schema.ColocationKey(t, f.Columns[0]) != nil {
			add(topology.Placement{Parent: f.Columns[0]})
		} else {
			add(topology.Placement{Key: f.Columns[0]})
		}
	}
	if len(t.Primary) > 0 {
		add(topology.Placement{Key: t.Primary[0]})
	}
	return places
}

// owners returns the tables to which the rows of others could belong, those with the most such tables first.
func (p *Plan) owners() []*topology.Table {
	count := map[*topology.Table]int{}
	for _, t := range p.Tables() {
		var owners []*topology.Table
		for i := range t.ForeignKeys {
			f := &t.ForeignKeys[i]
			if owner := p.Schema.ParentOf(f); p.couldOwn(owner, t, f) && !slices.Contains(owners, owner) {
				owners = append(owners, owner)
				count[owner]++
			}
		}
	}
	return slices.SortedFunc(maps.Keys(count), func(a, b *topology.Table) int {
		return cmp.Or(cmp.Compare(count[b], count[a]), cmp.Compare(a.String(), b.String()))
	})
}

// writeAlternatives writes what other choices would bring. judged has the statements with the most calls first.
func (p *Plan) writeAlternatives(w io.Writer, judged []Judged, shards int) {
	judged = judged[:min(len(judged), statementsWeighed)]
	list := p.alternatives(judged, shards)
	if len(list) == 0 {
		return
	}
	fmt.Fprintln(w, "\nALTERNATIVE\tCALLS ON ONE SHARD\tREFUSED\tBYTES SHARDED\tFOREIGN KEYS OVER SHARDS")
	for _, a := range append([]alternative{{"(as above)", p.outcomeOf(judged)}}, list...) {
		fmt.Fprintf(w, "%s\t%s\t%s\t%s\t%d\n", a.flag, percent(a.onOne, a.calls), percent(a.refused, a.calls), percent(a.spread, a.bytes), a.crossing)
	}
}
