package session

import (
	"slices"

	"shardproxy/proxy/attempt"
	"shardproxy/proxy/backend"
	"shardproxy/proxy/branch"
	"shardproxy/proxy/dispatch"
	"shardproxy/proxy/fanout"
	"shardproxy/router"
	"shardproxy/topology"
)

// portal is a prepared statement with its parameters.
type portal struct {
	kind  portalKind
	prep  *prepared
	shard topology.ShardID // onShard: where it exists
	bound *boundPortal     // onShards: its parameters and shards
	keys  router.Keys      // onShards, or if it writes: the shard keys that it concerns

	merging *fanout.Merging // onShards: the merge that gives its rows, once it has begun; else nil
	left    *leftover       // onShards: what the client can still take, once it has run to its end; else nil

	sequence int    // transaction.Block.Sequence when it was made
	head     []byte // the RowDescription for the client, if the shard's portal is that of a final step, or with sets; else nil

	sets []backend.Setting // ours: what its calls of set_config set, see bindSetConfig

	policyValues *branch.PolicyValues // as Bind has computed them
}

// portalKind says where a portal exists.
type portalKind uint8

const (
	noPortal portalKind = iota
	onShard             // exists on a backend
	onShards            // only in the proxy: Execute binds it on each of its shards
	ours                // only in the proxy, which runs the statement itself
)

// boundPortal has the parameters of a statement that goes to several shards.
type boundPortal struct {
	route
	dispatch.Bound
	epoch     topology.Epoch // epoch of the map that shards belongs to
	overtaken bool           // see overtakePortals

	// What Bind has learned for a statement with a locate.RowCheck.
	known    map[router.Entry][]topology.KeyHash
	followed attempt.Followed
}

func (p *portal) overtake(written *topology.Table) {
	same := func(table *topology.Table) bool { return table.TableName == written.TableName }
	if p.kind == onShards && p.prep.template.IsQuery() && slices.ContainsFunc(p.prep.template.Tables, same) {
		p.bound.overtaken = true
	}
}

// rename finds the shard of a portal in a new map, where it may have another number. If the shard has gone, the portal
// is gone with its transaction.
func (p *portal) rename(old, now *topology.Snapshot) {
	if p.kind != onShard {
		return
	}
	id, ok := now.ShardByName(old.Shards[p.shard].Name)
	if !ok {
		*p = portal{}
		return
	}
	p.shard = id
}

// StayOn implements dispatch.Portal.
func (p *portal) StayOn(shard topology.ShardID, head []byte) {
	p.kind, p.shard, p.head = onShard, shard, head
}

// StayMerging implements dispatch.Portal.
func (p *portal) StayMerging(g *fanout.Merging) { p.merging = g }
