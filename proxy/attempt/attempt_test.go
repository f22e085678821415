package attempt_test

import (
	"io"
	"strings"
	"testing"

	"shardproxy/proxy/attempt"
	"shardproxy/proxy/branch/branchtest"
	"shardproxy/proxy/cluster"
	"shardproxy/proxy/lane"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

type session = branchtest.Session

func newSession(t *testing.T) *session {
	return branchtest.NewSession(t, branchtest.Unconnected(t, cluster.Live{}))
}

func TestMayRepeat(t *testing.T) {
	stale, nothing := new(attempt.StaleError), func(*session) {}
	inBlock := func(s *session) { s.Stmt.Attempt.OnlyStatement = false }
	refused := func(s *session) {
		for range attempt.RefusalsMax {
			s.Stmt.History.Retries.Add(s.Stmt.Snap.Epoch)
		}
	}
	for _, c := range []struct {
		name   string
		before func(*session)
		err    error
		want   bool
	}{
		{"an old map", nothing, stale, true},
		{"a held key", nothing, router.Held, true},
		{"another error", nothing, lane.ErrSent, false},
		{"in a block", inBlock, stale, false},
		{"undone in a block", inBlock, &attempt.StaleError{Undone: true}, true},
		{"barred", func(s *session) { s.Stmt.BarRerun() }, stale, false},
		{"answered", func(s *session) { s.Out.Suspend() }, stale, false},
		{"retracted", func(s *session) { s.Out.Suspend(); s.Stmt.RetractAnswer() }, stale, true},
		{"sent", func(s *session) { s.Out.Suspend(); s.Flush(); s.Stmt.RetractAnswer() }, stale, false},
		{"refused too often", refused, stale, false},
		{"refused by an earlier map", func(s *session) { refused(s); s.Client.Routes.Snap.Epoch++ }, stale, true},
		{"a replica", func(s *session) { s.Round.AllowPrimary(true) }, new(attempt.ReplicaError), true},
		{"a replica without a fallback", nothing, new(attempt.ReplicaError), false},
	} {
		s := newSession(t)
		s.Stmt.Attempt.OnlyStatement = true
		s.Stmt.BeginAnswer()
		c.before(s)
		branchtest.Expect(t, c.name+": MayRepeat", s.Stmt.MayRepeat(c.err), c.want)
	}
}

func TestRestart(t *testing.T) {
	for _, c := range []struct {
		name string
		run  func(*session)
		want int
	}{
		{"a shutdown", func(s *session) { s.Round.NoteLoss(nil, &wire.Error{Code: wire.CodeCrashShutdown}) }, attempt.RerunsMax},
		{"a crash", func(s *session) { s.Round.NoteLoss(nil, io.EOF) }, 1},
		{"the statement's own FATAL", func(s *session) { s.Round.NoteLoss(nil, &wire.Error{Code: wire.CodeOutOfMemory}) }, 0},
		{"an effect", func(s *session) { s.Round.Bar() }, 0},
		{"a sent answer", func(s *session) { s.Out.Flush() }, 0},
		{"a failed transaction", func(s *session) { s.Round.Dead = true }, 0},
		{"an ended transaction", func(s *session) { s.Round.Open = true }, 0},
	} {
		s, reruns := newSession(t), 0
		s.Input.Write(wire.AppendQuery(nil, "SELECT 1"))
		for again := true; again && reruns <= attempt.RerunsMax; {
			_, err := s.Client.NextMessage(100) // fails unless Restart has put the message back
			branchtest.Must(t, err)
			s.Round.SendFailure(wire.Errorf(wire.CodeConnectionFailure, "lost"), &lane.LostError{Err: io.EOF})
			c.run(s)
			again = s.Round.Restart(true, func() { reruns++ })
		}
		branchtest.Expect(t, "reruns after "+c.name, reruns, c.want)
		branchtest.Expect(t, "messages after "+c.name, branchtest.Types(s.Flush()), "E")
	}
}

func TestTentative(t *testing.T) {
	for _, c := range []struct {
		name             string
		kept             []byte
		rowBytes         int
		want             string
		retracts, reruns bool
	}{
		{"short", nil, 10, "", true, true},
		{"with ParseComplete", wire.AppendEmpty(nil, '1'), 10, "1", true, true},
		{"with ParameterStatus", wire.AppendParameterStatus(nil, "a", "b"), 10, "S", true, false},
		{"too long", nil, attempt.HoldMax, "DC", false, false},
	} {
		s := newSession(t)
		answer, err := s.Stmt.Tentatively(1000, func() error {
			s.Out.Keep(c.kept)
			s.Out.Write(wire.AppendDataRow(nil, strings.Repeat("x", c.rowBytes)))
			s.Out.Pause()
			s.Out.Complete("SELECT 1")
			s.Round.Bar()
			return nil
		})
		branchtest.Must(t, err)
		branchtest.Expect(t, c.name+": Count", answer.Count(), 1)
		branchtest.Expect(t, c.name+": IsHeld", answer.IsHeld(), c.retracts)
		if answer.Retract() {
			answer.Forget()
		}
		branchtest.Expect(t, c.name+": IsPossible", s.Round.IsPossible(), c.reruns)
		branchtest.Expect(t, c.name+": messages", branchtest.Types(s.Flush()), c.want)
	}
}

func TestNest(t *testing.T) {
	s := newSession(t)
	outer := attempt.Attempt{OnlyStatement: true, Savepoints: 1}
	s.Stmt.Attempt, s.Stmt.Shards, s.Stmt.History.Retries.Times = outer, []topology.ShardID{1}, 2
	s.Out.Suspend()

	end := s.Stmt.Nest()
	branchtest.Expect(t, "the inner attempt", s.Stmt.Attempt, attempt.Attempt{Start: s.Out.Position()})
	branchtest.Expect(t, "the inner retries", s.Stmt.History.Retries.Times, 0)
	s.Stmt.Shards = append(s.Stmt.Shards, 0)
	s.Out.Complete("SELECT 0")
	s.Stmt.RetractAnswer()
	s.Stmt.BarRerun()
	end()

	branchtest.Expect(t, "the outer attempt", s.Stmt.Attempt, outer)
	branchtest.Expect(t, "the outer retries", s.Stmt.History.Retries.Times, 2)
	branchtest.Expect(t, "the outer shard", s.Stmt.Shards[0], 1)
	branchtest.Expect(t, "IsPossible", s.Round.IsPossible(), false)
	branchtest.Expect(t, "messages", branchtest.Types(s.Flush()), "s")
}

func TestMayCommit(t *testing.T) {
	for sql, want := range map[string]bool{"CALL p()": true, "; /* c */ do $$ $$": true, "SELECT call()": false, "-- do": false} {
		branchtest.Expect(t, "MayCommit("+sql+")", attempt.MayCommit(sql), want)
	}
}
