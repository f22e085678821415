package quota_test

import (
	"testing"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/branch/branchtest"
	"shardproxy/proxy/cluster"
	"shardproxy/router"
	"shardproxy/topology"
)

// twoSessions returns sessions that do not wait for their turn.
func twoSessions(t *testing.T, live cluster.Live) (first, second *branchtest.Session) {
	c := branchtest.Unconnected(t, live)
	return branchtest.NewSession(t, c), branchtest.NewSession(t, c)
}

func TestAcquireShare(t *testing.T) {
	for _, c := range []struct {
		name        string
		users, keys int
		shard       topology.ShardID
		key         topology.KeyHash
		want        string
	}{
		{"no limit", 0, 0, 0, 1, ""},
		{"the same shard", 1, 0, 0, 2, "53300"},
		{"another shard", 1, 0, 1, 1, ""},
		{"the same key", 0, 1, 0, 1, "53300"},
		{"another key", 0, 1, 0, 2, ""},
		{"another key on the same shard", 1, 1, 0, 2, "53300"},
	} {
		first, second := twoSessions(t, cluster.Live{UserTransactions: c.users, KeyTransactions: c.keys})
		first.Stmt.Args.Keys.List, second.Stmt.Args.Keys.List = []topology.KeyHash{1}, []topology.KeyHash{c.key}
		share, err := first.Quota.AcquireShare(t.Context(), 0)
		branchtest.Must(t, err)
		_, err = second.Quota.AcquireShare(t.Context(), c.shard)
		branchtest.Expect(t, c.name+": AcquireShare", branchtest.Code(err), c.want)
		if first.Quota.ReleaseShare(share); err != nil {
			first.Stmt.Args.Keys = second.Stmt.Args.Keys
			_, err = first.Quota.AcquireShare(t.Context(), c.shard)
			branchtest.Expect(t, c.name+": AcquireShare after the release and the refusal", err, nil)
		}
	}
}

func TestHolderOfABackendExceedsTheLimit(t *testing.T) {
	first, second := twoSessions(t, cluster.Live{UserTransactions: 1})
	second.Client.NoteBackend(new(backend.Conn))
	for _, s := range []*branchtest.Session{first, second} {
		_, err := s.Quota.AcquireShare(t.Context(), 0)
		branchtest.Must(t, err)
	}
}

func TestBeginScatter(t *testing.T) {
	first, second := twoSessions(t, cluster.Live{Scatters: cluster.ScatterLimits{Running: 1, Shards: 2}})
	begin := func(s *branchtest.Session, kind router.Kind, shards int) string {
		return branchtest.Code(s.Quota.BeginScatter(t.Context(), &router.Template{Kind: kind}, make([]topology.ShardID, shards)))
	}
	branchtest.Expect(t, "too many shards", begin(first, router.Scatter, 3), "42501")
	branchtest.Expect(t, "the first turn", begin(first, router.Scatter, 2), "")
	branchtest.Expect(t, "the same session again", begin(first, router.Scatter, 2), "")
	branchtest.Expect(t, "a second turn", begin(second, router.Scatter, 2), "53300")
	branchtest.Expect(t, "one shard", begin(second, router.Scatter, 1), "")
	branchtest.Expect(t, "an INSERT", begin(second, router.Insert, 2), "")
	branchtest.Expect(t, "a statement for all shards", begin(second, router.All, 3), "")
	first.Quota.EndScatter()
	branchtest.Expect(t, "a turn after EndScatter", begin(second, router.Scatter, 2), "")
}
