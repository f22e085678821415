package admin

import (
	"cmp"
	"maps"
	"slices"

	"shardproxy/proxy/backend"
	"shardproxy/topology"
)

// detailMost bounds the nodes, the pools and the shards that have metrics of their own, each with about ten series. A
// scrape of 100,000 shards would otherwise have more than a million series, and take longer than Prometheus waits.
const detailMost = 1000

// workMost bounds the shards that have metrics of their rounds and errors, each with 24 series.
const workMost = 256

// leftOut counts the nodes, pools and shards that have no metrics of their own in a scrape.
type leftOut struct{ nodes, pools, shards, work int }

// shorten limits the series of a scrape. Above detailMost it keeps only the nodes with a trouble, the pools with the longest total wait and the
// writes of reference tables, and it drops the ranges and statements per shard. It keeps the rounds and errors of the first workMost shards.
func (p *picture) shorten() {
	if n := len(p.nodes); n > detailMost {
		p.nodes = slices.DeleteFunc(slices.Clone(p.nodes), func(n backend.NodeInfo) bool { return n.Trouble == backend.Fine })
		p.nodes = p.nodes[:min(len(p.nodes), detailMost)]
		p.leftOut.nodes = n - len(p.nodes)
	}
	if n := len(p.pools); n > detailMost {
		slices.SortStableFunc(p.pools, func(a, b pool) int { return cmp.Compare(b.Waited, a.Waited) })
		p.pools = p.pools[:detailMost]
		p.leftOut.pools = n - detailMost
	}
	if n := len(p.shards); n > workMost {
		p.shards, p.leftOut.work = p.shards[:workMost], n-workMost
	}
	if len(p.Writes) > detailMost {
		p.Writes = maps.Clone(p.Writes)
		maps.DeleteFunc(p.Writes, func(name topology.TableName, _ int64) bool {
			t := p.snapshot.Schema.Tables[name]
			return t == nil || !t.Kind.Replicated()
		})
	}
	if n := len(p.snapshot.Shards); n > detailMost {
		p.leftOut.shards = n
	}
}
