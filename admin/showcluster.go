package admin

import (
	"slices"
	"time"

	"shardproxy/proxy/cluster"
	"shardproxy/topology"
)

// showLeases lists what this proxy knows of the fences of the nodes that it uses.
func (c *Console) showLeases() [][]any {
	at := placesOf(c.src.Snapshot())
	list := c.src.Leases()
	slices.SortFunc(list, func(a, b cluster.LeaseInfo) int { return comparePlaces(at.of(a.Key), at.of(b.Key), a.Key, b.Key) })
	var rows [][]any
	for _, l := range list {
		row := []any{orNull(at.of(l.Key).shard), l.Key.Address, l.Key.User, nil, nil, ""}
		if l.Fenced {
			row[3] = int64(l.Fence)
		}
		age := time.Since(l.Confirmed)
		if !l.Confirmed.IsZero() {
			row[4] = age.Milliseconds()
		}
		switch {
		case l.Confirmed.IsZero():
			row[5] = "not asked" // no statement was sent there yet, or the fence could not be read
		case l.Stale:
			row[5] = "stale" // this proxy's map is too old for the fence, so no statement is sent there
		case !l.Fenced:
			row[5] = "no fence"
		case age > topology.LeaseTime:
			row[5] = "expired" // the node is asked again before the next statement is sent
		default:
			row[5] = "valid"
		}
		rows = append(rows, row)
	}
	return rows
}
