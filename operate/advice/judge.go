package advice

import (
	"regexp"
	"strconv"

	"shardproxy/proxy/explain"
	"shardproxy/proxy/session"
	"shardproxy/topology"
)

// Statement is a statement of the application.
type Statement struct {
	SQL   string // with parameters in place of literals
	First string // as it came the first time; may be ""
	Calls int64

	Served     bool // a proxy has run it with the present placements
	Weightless bool // it must not become refused, but is no part of the load
}

// Judged is a statement with the way in which it would run.
type Judged struct {
	Statement
	explain.Verdict
	tables  []*topology.Table // none for a schema change, and for a statement with a table that does not exist any more
	looksUp bool              // a global index tells its shard
}

// Judge plans statements for a cluster of some shards, as a proxy would.
func (p *Plan) Judge(statements []Statement, shards int) ([]Judged, error) {
	list := make([]topology.Shard, shards)
	for i := range list {
		list[i].Name = "s" + strconv.Itoa(i+1)
	}
	snap, err := topology.NewSnapshot(1, list, topology.EqualRanges(shards), p.db.installed(p.Schema, p.relations))
	if err != nil {
		return nil, err
	}
	judge, err := session.NewExplainer(snap, p.db.searchPath)
	if err != nil {
		return nil, err
	}
	sequence := anySequence(p.Schema)
	judged := make([]Judged, len(statements))
	for i, s := range statements {
		v, t := judge.Verdict(WithSequence(s.SQL, sequence))
		if v.Refuses() && s.First != "" && s.First != s.SQL { // the plan may depend on literals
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

// anySequence returns the name of a sequence, the zero name if there is none.
func anySequence(s *topology.Schema) (sequence topology.TableName) {
	for name, t := range s.Tables {
		if t.Sequence {
			sequence = name
		}
	}
	return sequence
}
