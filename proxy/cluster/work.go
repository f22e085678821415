package cluster

import (
	"sync"
	"sync/atomic"

	"shardproxy/internal/weight"
	"shardproxy/topology"
)

// Work counts statements since the start of the proxy. BEGIN, COMMIT and SET are left out; the commands of two-phase commit are not.
type Work struct {
	Statements int64                        // that clients have sent
	Executed   map[string]int64             // by shard: for clients, and for the proxy's own work
	Writes     map[topology.TableName]int64 // of clients, by the table that they write

	// Statements and Executed again, by package weight.
	Cost         int64
	ExecutedCost map[string]int64
}

// Work gives the counters of the shards and tables that exist.
func (s *Cluster) Work() Work {
	snap := s.Snapshot()
	w := Work{Statements: s.Stats.Statements.Load(), Executed: make(map[string]int64), Writes: s.Stats.Writes.of(snap.Schema)}
	w.Cost, w.ExecutedCost = s.Stats.Cost.Load(), make(map[string]int64)
	add := func(shard string, statements, cost int64) {
		if _, ok := snap.ShardByName(shard); ok && statements > 0 {
			w.Executed[shard] += statements
			w.ExecutedCost[shard] += cost
		}
	}
	s.Pools.EachCompleted(add)
	s.Service.EachCompleted(func(shard string, statements, _ int64) { add(shard, statements, statements*weight.Service) })
	return w
}

// TableWrites counts the statements that write each table. Those of a partition count for the table above it.
type TableWrites struct {
	mu     sync.RWMutex // guards the map, but not its counters
	byName map[topology.TableName]*atomic.Int64
}

// Add counts one statement that writes the tables.
func (w *TableWrites) Add(tables []*topology.Table) {
	for _, t := range tables {
		name := t.TableName
		if t.Parent != (topology.TableName{}) {
			name = t.Parent
		}
		w.counter(name).Add(1)
	}
}

func (w *TableWrites) counter(name topology.TableName) *atomic.Int64 {
	w.mu.RLock()
	n := w.byName[name]
	w.mu.RUnlock()
	if n != nil {
		return n
	}
	w.mu.Lock()
	defer w.mu.Unlock()
	if w.byName == nil {
		w.byName = make(map[topology.TableName]*atomic.Int64)
	}
	if w.byName[name] == nil {
		w.byName[name] = new(atomic.Int64)
	}
	return w.byName[name]
}

// of returns the counts, and forgets the tables that the schema lacks.
func (w *TableWrites) of(schema *topology.Schema) map[topology.TableName]int64 {
	w.mu.Lock()
	defer w.mu.Unlock()
	counts := make(map[topology.TableName]int64, len(w.byName))
	for name, n := range w.byName {
		if schema.Tables[name] == nil {
			delete(w.byName, name)
		} else {
			counts[name] = n.Load()
		}
	}
	return counts
}
