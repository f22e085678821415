package entries

import (
	"context"
	"errors"
	"maps"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"shardproxy/internal/sleep"
	"shardproxy/internal/sqlstate"
	"shardproxy/proxy/backend"
	"shardproxy/shard/globalindex"
	"shardproxy/topology"
)

// Entry is an entry of a table, as text in the encoding of the database.
type Entry struct {
	Table, Text string
	Place       int64
}

const (
	sweepEvery = 2 * time.Second // so that the deletions of many transactions share the sweeper's statements
	sweepMax   = 10_000          // entries of one globalindex.Sweep
	sweepTries = 30              // after so many rounds an entry is left to its writer, or to shardctl unique mend
	doubtsMax  = 200_000         // some 30 MB
)

// doubts are the entries that wait for the sweeper. They are lost with the proxy, which costs only space.
type doubts struct {
	wake     chan struct{}
	count    atomic.Int64
	sweeping sync.Mutex // held during a round

	mu    sync.Mutex                // guards tries
	tries map[string]map[string]int // by table and entry
}

func (d *doubts) add(table, entry string, tries int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	if tries >= sweepTries || d.count.Add(1) > doubtsMax {
		return
	}
	if d.tries == nil {
		d.tries = make(map[string]map[string]int)
		sleep.Wake(d.wake)
	}
	if d.tries[table] == nil {
		d.tries[table] = make(map[string]int)
	}
	d.tries[table][entry] = tries
}

func (d *doubts) take() (tries map[string]map[string]int) {
	d.mu.Lock()
	defer d.mu.Unlock()
	d.count.Store(0)
	tries, d.tries = d.tries, nil
	return tries
}

// Doubt has the sweeper remove those of some entries that have no row.
func (s *Store) Doubt(list ...Entry) {
	for _, e := range list {
		s.doubts.add(e.Table, e.Text, 0)
	}
}

// Doubted returns the entries of a table that wait for the sweeper. It waits for the end of a round.
func (s *Store) Doubted(table string) []string {
	s.doubts.sweeping.Lock()
	defer s.doubts.sweeping.Unlock()
	s.doubts.mu.Lock()
	defer s.doubts.mu.Unlock()
	return slices.Collect(maps.Keys(s.doubts.tries[table]))
}

// IsBehind reports whether the sweeper has so much work that transactions should remove their entries themselves.
func (s *Store) IsBehind() bool { return s.doubts.count.Load() > doubtsMax/2 }

// Run sweeps until ctx ends. Later requests fail.
func (s *Store) Run(ctx context.Context) error {
	defer s.end()
	for {
		select {
		case <-ctx.Done():
		case <-s.doubts.wake:
		}
		if err := sleep.For(ctx, sweepEvery); err != nil {
			return err
		}
		s.Sweep(ctx)
	}
}

// Sweep runs one round of the sweeper.
func (s *Store) Sweep(ctx context.Context) {
	s.doubts.sweeping.Lock()
	defer s.doubts.sweeping.Unlock()
	silent := make(map[string]bool)
	for name, tries := range s.doubts.take() {
		for some := range slices.Chunk(slices.Collect(maps.Keys(tries)), sweepMax) {
			for _, entry := range s.sweep(ctx, name, some, silent) {
				s.doubts.add(name, entry, tries[entry]+1)
			}
		}
	}
}

// sweep sweeps entries of one table, and returns those for the next round. silent has the shards that are not asked again in this one.
func (s *Store) sweep(ctx context.Context, name string, list []string, silent map[string]bool) (busy []string) {
	snap, t := s.cfg.Snapshot(), s.Table(name)
	if t == nil || !t.IsSwept(snap.Schema) {
		return nil
	} else if snap.Schema.Tables[t.Table.TableName] != t.Table || snap.Schema.Held != nil { // the schema is changing
		return list
	}
	sweep := globalindex.Sweep{Index: t.Index, Snap: snap, Secret: s.cfg.Secret()}
	sweep.Ask = func(ctx context.Context, id topology.ShardID, call globalindex.Call) (rows [][]string, _ error) {
		shard := s.cfg.Watch.Shard(&snap.Shards[id])
		if silent[shard.Name] {
			return nil, globalindex.ErrSkipped
		}
		shard.Wake(ctx)
		err := s.on(ctx, shard, s.cfg.Stamp(snap), nil, func(ctx context.Context, c *backend.Conn) (err error) {
			rows, err = c.Rows(ctx, call.Inline())
			return err
		})
		if err != nil {
			s.cfg.Log.Debug("entries are swept later", "entries", name, "shard", shard.Name, "error", err)
			silent[shard.Name] = sqlstate.Of(err) == ""
			return nil, globalindex.ErrSkipped
		}
		return rows, nil
	}
	_, busy, err := sweep.Run(ctx, list)
	if errors.Is(err, globalindex.ErrSkipped) {
		return list
	} else if err != nil {
		s.cfg.Log.Warn("entries without rows are left to shardctl unique mend", "entries", name, "error", err)
	}
	return busy
}
