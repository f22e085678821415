package keeper

import (
	"context"
	"errors"
	"log/slog"
	"path/filepath"
	"strings"
	"sync"
	"testing"
	"time"

	"shardproxy/internal/pgtest"
	"shardproxy/topology"
	"shardproxy/topology/catalog"
	"shardproxy/topology/gossip"
)

// published collects the maps that a Keeper publishes.
type published struct {
	mu   sync.Mutex // guards maps
	maps []*topology.Snapshot
}

func (p *published) add(s *topology.Snapshot) {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.maps = append(p.maps, s)
}

func (p *published) epoch() topology.Epoch {
	p.mu.Lock()
	defer p.mu.Unlock()
	if len(p.maps) == 0 {
		return 0
	}
	return p.maps[len(p.maps)-1].Epoch
}

func twoShards(t *testing.T) *topology.Snapshot {
	t.Helper()
	s, err := topology.New(topology.Content{
		Cluster: "kept", Epoch: 1, Ranges: topology.EqualRanges(2), Rules: topology.DefaultKeyRules(),
		Shards: []topology.Shard{
			{Name: "a", Nodes: []topology.Node{{Host: "h1", Port: 1, Database: "d"}}},
			{Name: "b", Nodes: []topology.Node{{Host: "h2", Port: 1, Database: "d"}}},
		},
	})
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func until(t *testing.T, what string, holds func() bool) {
	t.Helper()
	for deadline := time.Now().Add(time.Minute); !holds(); time.Sleep(5 * time.Millisecond) {
		if time.Now().After(deadline) {
			t.Fatalf("%s: not within a minute", what)
		}
	}
}

// This test has two keepers of one catalog. Each must get the other's changes. A keeper that starts without the catalog must use its state file.
func TestKeeper(t *testing.T) {
	server := pgtest.Start(t)
	store, err := catalog.Open(server.DSN("postgres"))
	if err != nil {
		t.Fatal(err)
	}
	log := slog.New(slog.DiscardHandler)
	file := filepath.Join(t.TempDir(), "map")
	cfg := Config{Catalog: store, Cluster: "kept", StateFile: file, Log: log}
	var first, second, third published
	k := New(cfg, first.add)
	if err := k.Start(t.Context()); !errors.Is(err, catalog.ErrMissing) {
		t.Fatalf("an empty database: %v", err)
	}
	if _, err := store.Init(t.Context(), twoShards(t), catalog.Actor{User: "test"}); err != nil {
		t.Fatal(err)
	}
	if err := New(Config{Catalog: store, Cluster: "other", Log: log}, third.add).Start(t.Context()); err == nil || !strings.Contains(err.Error(), `"kept"`) {
		t.Errorf("another cluster: %v", err)
	}
	if err := k.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	other := New(Config{Catalog: store, Cluster: "kept", Log: log}, second.add)
	if err := other.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	ctx, stop := context.WithCancel(t.Context())
	var wg sync.WaitGroup
	defer wg.Wait()
	defer stop()
	wg.Go(func() { _ = other.Run(ctx) })
	kept, stopKept := context.WithCancel(t.Context())
	defer stopKept()
	ended := make(chan struct{})
	go func() {
		defer close(ended)
		_ = k.Run(kept)
	}()

	next, err := k.Apply(t.Context(), topology.MoveRange{Start: 0, End: 1 << 62, Shard: "b"}, catalog.Actor{User: "test"})
	if err != nil || next.Epoch != 2 || first.epoch() != 2 {
		t.Fatalf("epoch %d published after %v, %v", first.epoch(), next, err)
	}
	until(t, "the other keeper follows", func() bool { return second.epoch() == 2 })
	if other.Local() != k.Local() {
		t.Errorf("maps differ: %v and %v", other.Local(), k.Local())
	}

	// Both change the map at the same time. One succeeds. The other gets an error, and then has the new map.
	errs := make(chan error, 2)
	for i, keeper := range []*Keeper{k, other} {
		go func() {
			_, err := keeper.Apply(t.Context(), topology.SplitRange{At: topology.KeyHash(i+1) << 60}, catalog.Actor{User: "test"})
			errs <- err
		}()
	}
	var conflicts int
	for range 2 {
		var conflict catalog.ErrConflict
		if err := <-errs; errors.As(err, &conflict) {
			conflicts++
		} else if err != nil {
			t.Error(err)
		}
	}
	until(t, "both have the newest map", func() bool {
		epoch, err := store.Epoch(t.Context())
		return err == nil && first.epoch() == epoch && second.epoch() == epoch || conflicts == 0
	})

	stopKept()
	<-ended // now the state file has the last map
	server.Stop()
	until(t, "the loss of the catalog is noticed", func() bool { return other.Trouble() != "" })
	again := New(cfg, third.add)
	if err := again.Start(t.Context()); err != nil {
		t.Fatal(err)
	}
	if again.Local() != k.Local() || again.Trouble() == "" {
		t.Errorf("from the file: %v, trouble %q; want %v", again.Local(), again.Trouble(), k.Local())
	}
	if _, err := again.Apply(t.Context(), topology.SplitRange{At: 77}, catalog.Actor{}); err == nil {
		t.Error("a change without the catalog")
	}
	if err := New(Config{Catalog: store, Cluster: "kept", Log: log}, third.add).Start(t.Context()); err == nil {
		t.Error("a start with neither catalog nor file")
	}
}

// This test delivers changes again, late, and without those before them. The keeper must take each change once.
func TestKeeperDeliver(t *testing.T) {
	var got published
	k := New(Config{Cluster: "kept", Log: slog.New(slog.DiscardHandler)}, got.add)
	base := twoShards(t)
	k.Deliver("peer", gossip.MapState{}, kindDelta, base.Delta(topology.SplitRange{At: 5}).Encode()) // before the keeper has a map
	k.take(base)
	change := topology.SplitRange{At: 5}
	next, err := base.Apply(change)
	if err != nil {
		t.Fatal(err)
	}
	delta := next.Delta(change).Encode()
	for range 2 {
		k.Deliver("peer", gossip.MapState{}, kindDelta, delta)
	}
	later, err := next.Apply(topology.SplitRange{At: 6})
	if err != nil {
		t.Fatal(err)
	}
	after, err := later.Apply(topology.SplitRange{At: 7})
	if err != nil {
		t.Fatal(err)
	}
	k.Deliver("peer", gossip.MapState{}, kindDelta, after.Delta(topology.SplitRange{At: 7}).Encode()) // the change before this one is missing
	k.Deliver("peer", gossip.MapState{}, kindDelta, []byte("garbage"))
	if got.epoch() != 2 || k.Local() != (gossip.MapState{Epoch: 2, Checksum: next.Checksum()}) || len(got.maps) != 2 {
		t.Errorf("%d maps, the last of epoch %d", len(got.maps), got.epoch())
	}
}

// This test checks that Local only returns a map when all sessions use it, and that Snapshot returns it before that.
func TestKeeperConfirmsLate(t *testing.T) {
	var k *Keeper
	k = New(Config{Cluster: "kept", Log: slog.New(slog.DiscardHandler)}, func(s *topology.Snapshot) {
		if at := k.Local().Epoch; at >= s.Epoch || k.Snapshot() != s {
			t.Errorf("epoch %d is confirmed while %d is published", at, s.Epoch)
		}
	})
	base := twoShards(t)
	next, err := base.Apply(topology.SplitRange{At: 5})
	if err != nil {
		t.Fatal(err)
	}
	for _, s := range []*topology.Snapshot{base, next} {
		k.take(s)
		if k.Local() != (gossip.MapState{Epoch: s.Epoch, Checksum: s.Checksum()}) {
			t.Errorf("confirmed: %v", k.Local())
		}
	}
}
