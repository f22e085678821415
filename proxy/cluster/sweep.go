package cluster

import (
	"context"
	"math"
	"runtime"
	"time"

	"shardproxy/internal/sleep"
)

const (
	// restLooks is the number of seconds without any round after which the proxy counts as idle.
	restLooks = 5
	// restEntries is how many entries the caches of plans and of prepared statements may have together at rest: 4 MB at
	// most. An application seldom has more, and so it keeps its plans over a pause. A test suite leaves ten times as many.
	restEntries = 2_000
)

// sweeper is the state of Sweep.
type sweeper struct {
	*Cluster
	schema uint64 // version of the schema at the last look
	rounds int64  // count of rounds at the last look
	silent int    // looks since the last round
}

// Sweep drops what the shared caches no longer need, until ctx ends. All of it can be made again, and sessions keep what they hold.
func (s *Cluster) Sweep(ctx context.Context) error {
	sweep := sweeper{Cluster: s}
	for range sleep.Ticks(ctx, time.Second) {
		sweep.look(s.Snapshot().Schema.Version)
	}
	return ctx.Err()
}

func (s *sweeper) look(schema uint64) {
	if schema != s.schema {
		s.schema = schema
		s.forgetBefore(schema)
	}
	if rounds := s.Stats.Queries.Load(); rounds != s.rounds {
		s.rounds, s.silent = rounds, 0
		return
	}
	if s.silent++; s.silent != restLooks {
		return
	}
	if s.Router.CacheSize()+s.Statements.Len() > restEntries {
		s.forgetBefore(math.MaxUint64)
		s.Envs.forgetTemporary()
		runtime.GC() // nothing allocates now, so Go would find the memory free only after minutes
	}
}

// forgetBefore drops the plans and prepared statements for older schemas.
func (s *sweeper) forgetBefore(schema uint64) {
	s.Router.ForgetBefore(schema)
	s.Statements.ForgetBefore(schema)
}
