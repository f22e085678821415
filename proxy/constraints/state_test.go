package constraints

import (
	"testing"

	"shardproxy/proxy/branch/branchtest"
	"shardproxy/proxy/cluster"
	"shardproxy/router"
	"shardproxy/shard/fence"
	"shardproxy/topology"
	"shardproxy/wire"
)

func newSettler(t *testing.T) *Settler {
	s := branchtest.NewSession(t, branchtest.Unconnected(t, cluster.Live{}))
	return New(s.Client, s.Round, s.Stmt, s.Params, s.Set, nil, nil, nil, nil)
}

func TestReportsBelongToOneStatement(t *testing.T) {
	s, write := newSettler(t), &router.Template{Effects: router.Effects{Reports: true}}
	s.ExpectTry(write)()
	branchtest.Expect(t, "IsListening after a missed try", s.IsListening(), false)
	s.ExpectReports(write)
	end := s.Nest()
	branchtest.Expect(t, "IsListening in a nested statement", s.IsListening(), false)
	end()
	branchtest.Expect(t, "IsListening after a nested statement", s.IsListening(), true)
	s.ForgetStatement()
	branchtest.Expect(t, "IsListening in the next statement", s.IsListening(), false)
}

func TestWantedKeysEndWithTheirRows(t *testing.T) {
	for _, c := range []struct {
		name  string
		event func(*Settler)
		want  bool
	}{
		{"the statement", (*Settler).ForgetStatement, true},
		{"the round", (*Settler).EndRound, true},
		{"a return to a later savepoint", func(s *Settler) { s.RollBackTo(3) }, true},
		{"a return to an earlier savepoint", func(s *Settler) { s.RollBackTo(2) }, false},
		{"the transaction", (*Settler).EndTransaction, false},
	} {
		s := newSettler(t)
		s.open.wanted = []wantedKey{{since: 2}}
		c.event(s)
		branchtest.Expect(t, "LacksParents after "+c.name, s.LacksParents(), c.want)
	}
}

func TestRewordError(t *testing.T) {
	fenced := wire.Error{Code: "23514", Schema: fence.Schema, Constraint: fence.ConstraintOwner}
	for _, c := range []struct {
		name     string
		e        wire.Error
		onCopies bool
		want     string
	}{
		{"the client's own duplicate", wire.Error{Code: "23505", Schema: "public"}, true, "23505"},
		{"a fence", fenced, false, "23514"},
		{"a fence in a cascade", fenced, true, "0A000"},
		{"a lost report", wire.Error{Code: "22P02", Where: topology.IndexSchema + ".told()"}, false, "0A000"},
	} {
		s, e := newSettler(t), c.e
		s.ExpectOnCopies(c.onCopies, c.onCopies)
		branchtest.Expect(t, c.name+": RewordError", s.RewordError(&e, false, false), c.want != c.e.Code)
		branchtest.Expect(t, c.name+": SQLSTATE", e.Code, c.want)
	}
}
