package replicas_test

import (
	"testing"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/branch/branchtest"
	"shardproxy/proxy/cluster"
	"shardproxy/proxy/replicas"
	"shardproxy/router"
	"shardproxy/topology"
)

type session = branchtest.Session

func newSession(t *testing.T) *session {
	return branchtest.NewSession(t, branchtest.Unconnected(t, cluster.Live{Reads: cluster.Reads{Mode: topology.ReadMode{From: topology.ReadSession}}}))
}

func readOnly() *router.Template {
	return &router.Template{Kind: router.Keyed, Traits: router.Traits{Replica: true}}
}

func TestChooseMode(t *testing.T) {
	nothing := func(*session) {}
	readOnlyBlock := func(s *session) { s.Control("BEGIN"); s.Tx.OnlyReads = true }
	serializable := func(s *session) {
		s.Params.Apply(backend.NoSettings.With("default_transaction_isolation", "serializable"))
	}
	for _, c := range []struct {
		name               string
		before             func(*session)
		has                replicas.Holdings
		replica, fallsBack bool
	}{
		{name: "alone", before: nothing, replica: true, fallsBack: true},
		{name: "behind other work", before: nothing, has: replicas.Holdings{Busy: true}},
		{name: "SET to primary", before: func(s *session) { s.Reads.Mode.From = topology.ReadPrimary }},
		{name: "session pooling", before: func(s *session) { s.Client.Pooling = cluster.SessionPooling }},
		{name: "nested", before: func(s *session) { s.Reads.StayOnPrimaries() }},
		{name: "serializable", before: serializable},
		{name: "in a block", before: func(s *session) { s.Control("BEGIN") }},
		{name: "first in READ ONLY", before: readOnlyBlock, replica: true, fallsBack: true},
		{name: "later in READ ONLY", before: readOnlyBlock, has: replicas.Holdings{Replica: true, Begun: true}, replica: true},
		{name: "pinned in READ ONLY", before: readOnlyBlock, has: replicas.Holdings{Tied: true}},
	} {
		s := newSession(t)
		c.before(s)
		branchtest.Expect(t, c.name+": ChooseMode", s.Reads.ChooseMode(readOnly(), c.has), c.fallsBack)
		branchtest.Expect(t, c.name+": OnReplicas", s.Reads.OnReplicas(), c.replica)
	}
	branchtest.Expect(t, "a write: ChooseMode", newSession(t).Reads.ChooseMode(&router.Template{Kind: router.Keyed}, replicas.Holdings{}), false)
}

func TestFallBack(t *testing.T) {
	for sent, want := range map[bool]string{false: "", true: "s"} {
		s := newSession(t)
		s.Reads.ChooseMode(readOnly(), replicas.Holdings{})
		if s.Out.Suspend(); sent {
			s.Out.Flush()
		}
		branchtest.Expect(t, "FallBack", s.Reads.FallBack(func() {}), !sent)
		branchtest.Expect(t, "messages", branchtest.Types(s.Flush()), want)
		s.Reads.ChooseMode(readOnly(), replicas.Holdings{})
		branchtest.Expect(t, "OnReplicas in the same round", s.Reads.OnReplicas(), sent)
	}
}
