package advice

import (
	"cmp"
	"maps"
	"regexp"
	"slices"
	"strconv"

	"shardproxy/proxy/session"
	"shardproxy/shard/globalindex"
	"shardproxy/topology"
)

// Statement is a statement of the application.
type Statement struct {
	SQL   string // with parameters in place of literals
	First string // as it came the first time
	Calls int64
}

// Judged is a statement with the way in which it would run.
type Judged struct {
	Statement
	session.Verdict
	tables  []*topology.Table // none for a schema change, and for a statement with a table that does not exist any more
	looksUp bool              // a global index tells its shard
}

// Judge plans statements for a cluster of some shards, as a proxy would.
func (p *Plan) Judge(statements []Statement, shards int) ([]Judged, error) {
	list := make([]topology.Shard, shards)
	for i := range list {
		list[i].Name = "s" + strconv.Itoa(i+1)
	}
	snap, err := topology.NewSnapshot(1, list, topology.EqualRanges(shards), p.Schema)
	if err != nil {
		return nil, err
	}
	judge, err := session.NewJudge(snap, p.db.searchPath)
	if err != nil {
		return nil, err
	}
	var sequence topology.TableName
	for name, t := range p.Schema.Tables {
		if t.Sequence {
			sequence = name
		}
	}
	judged := make([]Judged, len(statements))
	for i, s := range statements {
		v, t := judge.Verdict(WithSequence(s.SQL, sequence))
		if v.Refuses() && s.First != s.SQL { // the plan may depend on literals
			v, t = judge.Verdict(s.First)
		}
		judged[i] = Judged{Statement: s, Verdict: v}
		if t != nil && !t.Traits.Schema && len(t.Refusal.Unknown) == 0 {
			judged[i].tables, judged[i].looksUp = t.Tables, len(t.Routing.Indexes()) > 0
		}
	}
	return judged, nil
}

// ofSequence matches a call such as nextval whose sequence has become a parameter.
var ofSequence = regexp.MustCompile(`(?i)(\b(?:next|curr|set)val\s*\(\s*)\$\d+`)

// WithSequence names a sequence where a statement has a parameter in its place. Any sequence gives the same plan. The zero name changes nothing.
func WithSequence(sql string, sequence topology.TableName) string {
	if sequence == (topology.TableName{}) {
		return sql
	}
	return ofSequence.ReplaceAllString(sql, "${1}"+topology.Literal(sequence.SQL()))
}

// Outcome is what a plan brings.
type Outcome struct {
	Calls, OnOne, LookUp, Refused int64 // LookUp is a part of OnOne
	Bytes, Spread                 int64 // of all tables, and of the sharded ones
	Crossing                      int   // foreign keys that lead to rows of other shards
}

func (p *Plan) outcome(judged []Judged) Outcome {
	o := Outcome{Crossing: len(globalindex.Unbound(p.Schema))}
	for _, j := range judged {
		o.Calls += j.Calls
		switch {
		case j.Refuses():
			o.Refused += j.Calls
		case j.OnOne():
			if o.OnOne += j.Calls; j.looksUp {
				o.LookUp += j.Calls
			}
		}
	}
	for _, t := range p.Tables() {
		if o.Bytes += p.db.size(t); t.Kind.ByKey() {
			o.Spread += p.db.size(t)
		}
	}
	return o
}

// alternative is another choice, by the flag that makes it.
type alternative struct {
	flag string
	Outcome
}

// These limits keep the search for alternatives within some seconds: each one plans all statements again.
const (
	ownersTried      = 3
	tablesTried      = 10
	alternativesTold = 8
)

// alternatives tries other owners, and other places for the tables that cause the most work. It returns the other owners, and the places that are better in some
// way than those of the plan.
func (p *Plan) alternatives(judged []Judged, shards int) (list []alternative) {
	statements := make([]Statement, len(judged))
	for i, j := range judged {
		statements[i] = j.Statement
	}
	now := p.outcome(judged)
	try := func(flag string, c Choice, wanted func(Outcome) bool) {
		other, err := p.db.Propose(c)
		if err != nil || !slices.ContainsFunc(other.Tables(), func(t *topology.Table) bool { return t.Placement() != p.Schema.Tables[t.TableName].Placement() }) {
			return
		}
		if judged, err := other.Judge(statements, shards); err == nil && wanted(other.outcome(judged)) {
			list = append(list, alternative{flag, other.outcome(judged)})
		}
	}
	owners := p.owners()
	for _, t := range owners[:min(len(owners), ownersTried)] {
		try("--owner "+Short(t.TableName), Choice{t.TableName, p.choice.Places}, func(Outcome) bool { return true })
	}
	better := func(o Outcome) bool {
		if o.Spread < now.Spread/2 { // with few sharded rows all is simple, and nothing is gained
			return false
		}
		return o.OnOne-now.OnOne > now.Calls/200 || o.Refused < now.Refused || o.OnOne >= now.OnOne && (o.Crossing < now.Crossing || o.Spread-now.Spread > now.Bytes/20)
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
		return cmp.Or(cmp.Compare(b.OnOne, a.OnOne), cmp.Compare(b.Spread, a.Spread))
	})
	return list[:min(len(list), alternativesTold)]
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
	list := slices.DeleteFunc(p.Tables(), func(t *topology.Table) bool { return t.Kind.OnFirstShard() }) // a job queue needs its place
	slices.SortStableFunc(list, func(a, b *topology.Table) int {
		return cmp.Or(cmp.Compare(calls[b.TableName], calls[a.TableName]), cmp.Compare(p.db.size(b), p.db.size(a)))
	})
	return list[:min(len(list), tablesTried)]
}

// otherPlaces returns the places that a table could have: by its foreign keys, by its primary key, and on every shard.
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
