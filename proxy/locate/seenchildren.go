package locate

import (
	"context"
	"fmt"
	"slices"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/entries"
	"shardproxy/topology"
)

// A new counterpart is no crossing. So a transaction with one snapshot may have missed a child by its counterparts, and then join the child's shard.
// It reads these counterparts again whenever a shard joins, and lets no shard check them in a try.

// recheckedMax is the most counterparts that globalindex.Caller.Find gives.
const recheckedMax = 10_001

// noteSeen keeps the answer to a query for branch.Cuts.Agree.
func (s *childSearch) noteSeen(q counterpartQuery, seen [][]string) {
	if !s.branches.Cuts.MayJoinLater() {
		return
	}
	referrers, locator := s.referrers, s.Locator
	leads := func(row []string, joined []topology.ShardID) bool {
		return slices.ContainsFunc(referrers, func(r topology.Referrer) bool {
			return int64(r.Tag) == backend.ParseInt(row[1]) && r.Table.TableName == q.finder.Of.TableName &&
				(r.Table.Colocation != nil || slices.Contains(joined, locator.client.Routes.Snap.Owner(topology.FromSigned(backend.ParseInt(row[2])))))
		})
	}
	known := make(map[[3]string]bool, len(seen))
	for _, row := range seen {
		known[[3]string(row)] = true
	}
	name := fmt.Sprint(q.shard, q.finder.Entries.Name, q.finder.Of.TableName, q.places)
	s.tx.Snapshots.AddCheck(name, func(ctx context.Context, joined []topology.ShardID) func() (bool, error) {
		step := entries.FindCounterparts(q.finder.Entries, q.places, recheckedMax)
		request := locator.branches.SendShared(ctx, q.shard, false, step)
		return func() (bool, error) {
			answered, err := locator.branches.AwaitShared(ctx, q.shard, request)
			return !answered || len(step.Rows) == recheckedMax ||
				slices.ContainsFunc(step.Rows, func(row []string) bool { return !known[[3]string(row)] && leads(row, joined) }), err
		}
	})
}
