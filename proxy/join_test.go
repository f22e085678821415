package proxy

import (
	"context"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5/pgproto3"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/cluster"
	"shardproxy/shard/fence"
	"shardproxy/topology"
	"shardproxy/topology/inspect"
)

// joining is a shard that is being added. Nobody may connect to it.
var joining = topology.Shard{Name: "s4", State: topology.ShardJoining, Nodes: []topology.Node{{Host: "127.0.0.1", Port: 1, Database: "none"}}}

// TestBeganWithAllShards: a transaction stays with its map, if the statement that it began with has left out a new shard.
func TestBeganWithAllShards(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	c.wantPipe("1 2 C:UPDATE 0 1 2 C:BEGIN Z:T", append(append(run("UPDATE r SET v = v"), run("BEGIN")...), &pgproto3.Sync{})...)
	k.srv.Publish(k.apply(topology.AddShard{Shard: joining}))
	c.want("INSERT INTO r VALUES (1, 'row')", "C:INSERT 0 1 Z:T")
	c.want("ROLLBACK", "C:ROLLBACK Z:I")
	k.atRest()
}

// TestJoinedElsewhere: a shard that has joined, and has another primary since, is not left out by who knows only the one before.
func TestJoinedElsewhere(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	k.srv.Publish(k.apply(topology.AddShard{Shard: joining}))
	c.want("BEGIN ISOLATION LEVEL REPEATABLE READ", "C:BEGIN Z:T")
	c.want("SELECT v FROM t WHERE user_id = "+itoa(k.keyOn(0, 0)), "T C:SELECT 0 Z:T")
	replica := topology.Node{Host: "127.0.0.1", Port: 2, Database: "none", Role: topology.Replica}
	k.srv.Publish(k.apply(topology.Batch{
		k.moveOf(0, 1), // so that it cannot go over to this map
		topology.SetShardState{Name: "s4", State: topology.ShardActive},
		topology.AddNode{Shard: "s4", Node: replica},
		topology.SetPrimary{Shard: "s4", Node: replica},
	}))
	c.want("INSERT INTO r VALUES (1, 'row')", "E:40001 Z:E")
	c.want("ROLLBACK", "C:ROLLBACK Z:I")
	k.atRest()
}

// TestJoinUnderOneSnapshot: a transaction that reads by one snapshot goes on when a shard is added, or a cutover was taken back, as
// no key has another owner.
func TestJoinUnderOneSnapshot(t *testing.T) {
	for name, change := range map[string]topology.Change{"join": topology.AddShard{Shard: joining}, "burn": topology.BurnEpoch{}} {
		t.Run(name, func(*testing.T) {
			k := newKit(t)
			key := itoa(k.keyOn(0, 0))
			c := k.connect()
			c.want("BEGIN ISOLATION LEVEL REPEATABLE READ", "C:BEGIN Z:T")
			c.want("SELECT v FROM r", "T C:SELECT 0 Z:T")
			c.want("SELECT v FROM t WHERE user_id = "+key, "T C:SELECT 0 Z:T")
			next := k.apply(change)
			k.fence(0, next)
			k.srv.Publish(next)
			c.want("INSERT INTO t VALUES ("+key+", 'row')", "C:INSERT 0 1 Z:T")
			c.want("COMMIT", "C:COMMIT Z:I")
			k.atRest()
		})
	}
}

// raise fences a shard for the map by which another one joins, as package join does: beside writers of sharded tables.
func (k *kit) raise(shard int, snap *topology.Snapshot) {
	k.t.Helper()
	k.fenceBy(shard, snap, func(ctx context.Context, query inspect.Query, st fence.State, tables []fence.Table) error {
		return fence.Raise(ctx, query, st.Epoch, slices.DeleteFunc(tables, func(t fence.Table) bool { return t.Key != "" }))
	})
}

// TestWritersGoOnBehindAJoin: a transaction that has written on a shard writes there by the next map, also where the portal of its last
// statement is still to be closed.
func TestWritersGoOnBehindAJoin(t *testing.T) {
	k := newKit(t)
	key := itoa(k.keyOn(0, 0))
	portal := func(name string) []pgproto3.FrontendMessage {
		return []pgproto3.FrontendMessage{parse("", "UPDATE t SET v = v WHERE user_id = $1"), bind(name, "", key), executeM(name, 0), syncM}
	}
	for name, before := range map[string][]pgproto3.FrontendMessage{
		"unnamed": nil,
		"named":   {&pgproto3.Close{ObjectType: 'P', Name: "named"}},
	} {
		t.Run(name, func(*testing.T) {
			c := k.connect()
			c.want("BEGIN", "C:BEGIN Z:T")
			of, closed := "", ""
			if before != nil {
				of, closed = name, "3 "
			}
			c.wantPipe("1 2 C:UPDATE 0 Z:T", portal(of)...)
			next := k.apply(topology.BurnEpoch{})
			k.raise(0, next)
			k.srv.Publish(next)
			c.wantPipe(closed+"1 2 C:UPDATE 0 Z:T", join(before, run("UPDATE r SET v = v"))...)
			c.want("COMMIT", "C:COMMIT Z:I")
			k.atRest()
		})
	}
}

// TestJoinWhileWaitingForBackend: a write for all shards that waits for a backend behind other work of its transaction waits for a shard
// that joins meanwhile, too.
func TestJoinWhileWaitingForBackend(t *testing.T) {
	const all = "INSERT INTO r VALUES (1, 'row')"
	for _, begin := range []string{"", "BEGIN", "BEGIN ISOLATION LEVEL REPEATABLE READ"} {
		for _, protocol := range []string{"simple", "extended"} {
			t.Run(begin+" "+protocol, func(t *testing.T) {
				k := newKit(t, func(c *cluster.Config) { c.Pools.Max = 1 })
				holder, c := k.connect(), k.connect()
				holder.want("BEGIN", "C:BEGIN Z:T")
				holder.want("SELECT v FROM t WHERE user_id = "+itoa(k.keyOn(0, 0)), "T C:SELECT 0 Z:T")
				one, end := "UPDATE t SET v = v WHERE user_id = "+itoa(k.keyOn(1, 0)), " Z:I"
				if begin != "" {
					c.want(begin, "C:BEGIN Z:T")
					c.want(one, "C:UPDATE 0 Z:T")
					end = " Z:T"
				}
				if protocol == "simple" {
					c.send(&pgproto3.Query{String: one + ";" + all})
				} else {
					c.send(join(run(one), run(all))...)
				}
				waitFor(t, "it waits for a backend", func() bool {
					return slices.ContainsFunc(k.srv.PoolStats(), func(p backend.Stats) bool { return p.Waiting == 1 })
				})
				next := k.apply(topology.AddShard{Shard: joining})
				k.raise(0, next)
				k.srv.Publish(next)
				holder.want("ROLLBACK", "C:ROLLBACK Z:I")
				waitFor(t, "it waits for the shard", func() bool { return k.srv.Stats.Held.Load() == 1 })
				k.srv.Publish(k.apply(topology.RemoveShard{Name: joining.Name}))
				if got := c.answer("Z"); !strings.HasSuffix(got, "C:INSERT 0 1"+end) {
					t.Errorf(`answer("Z") = %s, want C:INSERT 0 1%s`, got, end)
				}
				if begin != "" {
					c.want("COMMIT", "C:COMMIT Z:I")
				}
				k.atRest()
			})
		}
	}
}
