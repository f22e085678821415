package cluster

import (
	"time"

	"shardproxy/topology"
)

// ScatterLimits limit statements that go to several shards. They do not concern DDL and writes of reference tables,
// which must run on every shard, nor COPY … FROM. 0 means no limit.
type ScatterLimits struct {
	Shards  int           // shards that one statement may go to
	Running int           // statements of all users at the same time. INSERT does not count, because each of its rows has one shard
	Waiting int           // statements that may wait for their turn
	Wait    time.Duration // how long a statement may wait

	// tables that need a condition on their shard key: no statement may ask all shards for their rows
	Keyed map[topology.TableName]bool
}

// AllScatters is the key in Cluster.ScatterTurns that counts the statements of all users. The other keys are names of users.
const AllScatters = ""

// Scatters says how many statements over several shards run, and how many wait for their turn.
type Scatters struct {
	Running, Waiting int
	ByUser           map[string]int // running statements by user
}

// Scatters counts the statements over several shards.
func (s *Cluster) Scatters() Scatters {
	running, waiting := s.ScatterTurns.Count()
	all := running[AllScatters]
	delete(running, AllScatters)
	return Scatters{Running: all, Waiting: waiting, ByUser: running}
}
