package catalog

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"net"
	"strings"
	"sync"
	"sync/atomic"
	"testing"

	"github.com/jackc/pgx/v5"
	"pgregory.net/rapid"

	"shardproxy/internal/pgtest"
	"shardproxy/topology"
	"shardproxy/topology/topologytest"
)

var dba = Actor{User: "dba", From: "10.1.2.3"}

// emptyCatalog returns a Catalog for an empty database, and a connection to that database.
func emptyCatalog(t *testing.T) (*Catalog, *pgx.Conn) {
	t.Helper()
	pg := pgtest.Shared(t)
	db := pg.CreateDatabase(t)
	c, err := Open(pg.DSN(db))
	if err != nil {
		t.Fatal(err)
	}
	return c, pg.Connect(t, db)
}

// filledCatalog is like emptyCatalog, but stores c in the catalog.
func filledCatalog(t *testing.T, c topology.Content) (*Catalog, *pgx.Conn, *topology.Snapshot) {
	t.Helper()
	catalog, conn := emptyCatalog(t)
	s := topologytest.New(t, c)
	if created, err := catalog.Init(t.Context(), s, dba); err != nil || !created {
		t.Fatal(created, err)
	}
	return catalog, conn, s
}

func loadCatalog(t *testing.T, c *Catalog) *topology.Snapshot {
	t.Helper()
	s, err := c.Load(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	return s
}

func TestCatalogInitAndLoad(t *testing.T) {
	for _, content := range []topology.Content{topologytest.RichContent(), topologytest.SmallContent(), topologytest.ScaleContent(500)} {
		c, _, s := filledCatalog(t, content)
		got := loadCatalog(t, c)
		topologytest.SameContent(t, s, got)
		if epoch, err := c.Epoch(t.Context()); err != nil || epoch != s.Epoch {
			t.Errorf("epoch %d, %v", epoch, err)
		}
	}
}

// TestCatalogInitTwice checks that Init may be repeated, also by several at the same time, and does not change an existing topology.
func TestCatalogInitTwice(t *testing.T) {
	c, conn := emptyCatalog(t)
	if _, err := c.Load(t.Context()); !errors.Is(err, ErrMissing) {
		t.Errorf("an empty database: %v", err)
	}
	s := topologytest.New(t, topologytest.SmallContent())
	var wg sync.WaitGroup
	var mu sync.Mutex
	created := 0
	for range 4 {
		wg.Go(func() {
			was, err := c.Init(t.Context(), s, dba)
			mu.Lock()
			defer mu.Unlock()
			if err != nil {
				t.Error(err)
			}
			if was {
				created++
			}
		})
	}
	wg.Wait()
	if created != 1 {
		t.Errorf("%d of 4 created the cluster", created)
	}
	other := topologytest.SmallContent()
	other.Cluster = "other"
	var exists topology.ErrOtherCluster
	if _, err := c.Init(t.Context(), topologytest.New(t, other), dba); !errors.As(err, &exists) || exists.Cluster != "model" {
		t.Errorf("another cluster: %v", err)
	}
	if _, err := c.Commit(t.Context(), topologytest.New(t, other), topology.SplitRange{At: 1}, dba); !errors.As(err, &exists) {
		t.Errorf("a change for another cluster: %v", err)
	}
	topologytest.SameContent(t, s, loadCatalog(t, c))

	if _, err := conn.Exec(t.Context(), "INSERT INTO shardproxy.catalog_version (version, file) VALUES (1000, 'later')"); err != nil {
		t.Fatal(err)
	}
	for name, f := range map[string]func() error{
		"Init":   func() error { _, err := c.Init(t.Context(), s, dba); return err },
		"Load":   func() error { _, err := c.Load(t.Context()); return err },
		"Commit": func() error { _, err := c.Commit(t.Context(), s, topology.SplitRange{At: 1}, dba); return err },
	} {
		if err := f(); err == nil || !strings.Contains(err.Error(), "use a newer shardproxy") {
			t.Errorf("%s on a newer catalog: %v", name, err)
		}
	}
}

// TestCatalogCommit draws changes. After each one, the catalog must have the result of Apply, and the changes in its log must lead to the same map.
func TestCatalogCommit(t *testing.T) {
	c, _, first := filledCatalog(t, topologytest.SmallContent())
	s, made := first, 0
	for seed := 0; made < 60; seed++ {
		change := rapid.Custom(func(t *rapid.T) topology.Change {
			if rapid.IntRange(0, 4).Draw(t, "batch") == 0 {
				return topology.Batch{topologytest.DrawChange(t), topologytest.DrawChange(t)}
			}
			return topologytest.DrawChange(t)
		}).Example(seed)
		if _, err := s.Apply(change); err != nil {
			continue
		}
		next, err := c.Commit(t.Context(), s, change, dba)
		if err != nil {
			t.Fatal(err)
		}
		s = next
		if made++; made%5 == 0 {
			topologytest.SameContent(t, s, withNumbersOf(t, s, loadCatalog(t, c)))
		}
	}
	deltas, err := c.ChangesSince(t.Context(), first.Epoch)
	if err != nil {
		t.Fatal(err)
	}
	followed := first
	for _, d := range deltas {
		if followed, err = followed.Follow(d); err != nil {
			t.Fatal(err)
		}
	}
	topologytest.SameContent(t, s, followed)

	log, err := c.Log(t.Context(), 1000)
	if err != nil || len(log) != made+1 {
		t.Fatalf("%d lines of %d changes, %v", len(log), made, err)
	}
	last := log[0]
	if last.Epoch != s.Epoch || last.Who != dba || last.What != deltas[len(deltas)-1].Change.String() || last.At.IsZero() {
		t.Errorf("%+v", last)
	}
}

// withNumbersOf returns got with the ShardIDs of want. They may differ, because a batch that removes a shard and adds it again
// does not change the shard's place in the catalog.
func withNumbersOf(t *testing.T, want, got *topology.Snapshot) *topology.Snapshot {
	t.Helper()
	c := topology.Content{Cluster: got.Cluster, Epoch: got.Epoch, Rules: got.Rules, Moving: got.Moving()}
	for _, s := range want.Shards {
		if id, ok := got.ShardByName(s.Name); ok {
			c.Shards = append(c.Shards, got.Shards[id])
		}
	}
	for _, r := range got.Ranges() {
		r.Shard, _ = want.ShardByName(got.Shards[r.Shard].Name)
		c.Ranges = append(c.Ranges, r)
	}
	return topologytest.New(t, c)
}

// TestCatalogConcurrentCommits checks that of several changes for one epoch exactly one is made.
func TestCatalogConcurrentCommits(t *testing.T) {
	c, _, base := filledCatalog(t, topologytest.SmallContent())
	for round := range 5 {
		var wg sync.WaitGroup
		var mu sync.Mutex
		var winners []*topology.Snapshot
		for i := range 6 {
			wg.Go(func() {
				at := topology.KeyHash(1+round*6+i) << 40
				next, err := c.Commit(t.Context(), base, topology.SplitRange{At: at}, dba)
				mu.Lock()
				defer mu.Unlock()
				var conflict ErrConflict
				switch {
				case err == nil:
					winners = append(winners, next)
				case !errors.As(err, &conflict):
					t.Error(err)
				case conflict != ErrConflict{Have: base.Epoch + 1, Want: base.Epoch}:
					t.Errorf("%+v at epoch %d", conflict, base.Epoch)
				}
			})
		}
		wg.Wait()
		if len(winners) != 1 {
			t.Fatalf("%d of 6 changes for one epoch were made", len(winners))
		}
		base = winners[0]
		topologytest.SameContent(t, base, loadCatalog(t, c))
	}
}

func TestCatalogCommitRefuses(t *testing.T) {
	c, _, s := filledCatalog(t, topologytest.SmallContent())
	if _, err := c.Commit(t.Context(), s, topology.RemoveShard{Name: "a"}, dba); err == nil || !strings.Contains(err.Error(), "owns key ranges") {
		t.Errorf("what Apply refuses: %v", err)
	}
	differs := topologytest.SmallContent()
	differs.Shards[0].Nodes[0].Port = 2
	if _, err := c.Commit(t.Context(), topologytest.New(t, differs), topology.SplitRange{At: 1}, dba); err == nil ||
		!strings.Contains(err.Error(), "disagree on epoch 1") {
		t.Errorf("another map of the same epoch: %v", err)
	}
	topologytest.SameContent(t, s, loadCatalog(t, c))
}

// cutConn is a connection that breaks after it has sent a COMMIT.
type cutConn struct {
	net.Conn
	cut atomic.Bool // pgx may read in another goroutine
}

func (c *cutConn) Write(b []byte) (int, error) {
	if bytes.Contains(bytes.ToLower(b), []byte("commit\x00")) {
		c.cut.Store(true)
	}
	return c.Conn.Write(b)
}

func (c *cutConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b) // wait for the answer, so that the server has committed
	if c.cut.Load() {
		_ = c.Conn.Close()
		return 0, errors.New("the cable was cut")
	}
	return n, err
}

// TestCatalogCommitResolves checks that a connection that breaks at the COMMIT does not hide that the change was made.
func TestCatalogCommitResolves(t *testing.T) {
	c, _, s := filledCatalog(t, topologytest.SmallContent())
	// cutting returns a Catalog whose connection breaks, and the number of its connections. Each Catalog counts its own, because
	// pgx makes one more connection in the background, to cancel the statement of a broken one.
	cutting := func(fail bool) (*Catalog, *atomic.Int32) {
		cfg, dials := c.cfg.Copy(), new(atomic.Int32)
		cfg.DialFunc = func(ctx context.Context, network, addr string) (net.Conn, error) {
			n := dials.Add(1)
			if n > 1 && fail {
				return nil, errors.New("the catalog is away")
			}
			conn, err := (&net.Dialer{}).DialContext(ctx, network, addr)
			if n > 1 {
				return conn, err
			}
			return &cutConn{Conn: conn}, err
		}
		return newCatalog(cfg), dials
	}
	cut, dials := cutting(false)
	next, err := cut.Commit(t.Context(), s, topology.SplitRange{At: 1}, dba)
	if err != nil || dials.Load() < 2 {
		t.Fatalf("%v after %d connections", err, dials.Load())
	}
	topologytest.SameContent(t, next, loadCatalog(t, c))

	cut, _ = cutting(true)
	if _, err := cut.Commit(t.Context(), next, topology.SplitRange{At: 2}, dba); !errors.Is(err, ErrOutcomeUnknown) {
		t.Errorf("a catalog that stays away: %v", err)
	}
	cut, _ = cutting(true)
	if _, err := cut.Commit(t.Context(), next, topology.SplitRange{At: 3}, dba); !errors.As(err, new(ErrConflict)) {
		t.Errorf("an old epoch: %v", err)
	}
}

func TestCatalogChangesSince(t *testing.T) {
	c, conn, s := filledCatalog(t, topologytest.SmallContent())
	for i := range 3 {
		next, err := c.Commit(t.Context(), s, topology.SplitRange{At: topology.KeyHash(i + 1)}, dba)
		if err != nil {
			t.Fatal(err)
		}
		s = next
	}
	if deltas, err := c.ChangesSince(t.Context(), 4); err != nil || len(deltas) != 0 {
		t.Errorf("nothing new: %v, %v", deltas, err)
	}
	if deltas, err := c.ChangesSince(t.Context(), 2); err != nil || fmt.Sprint(deltas[1].Change) != "split at 0000000000000003" || len(deltas) != 2 {
		t.Errorf("since 2: %v, %v", deltas, err)
	}
	for _, since := range []topology.Epoch{0, 5} {
		if _, err := c.ChangesSince(t.Context(), since); !errors.Is(err, topology.ErrOutOfStep) {
			t.Errorf("since %d: %v", since, err)
		}
	}
	if _, err := conn.Exec(t.Context(), "DELETE FROM shardproxy.changes WHERE epoch = 3"); err != nil {
		t.Fatal(err)
	}
	if _, err := c.ChangesSince(t.Context(), 2); !errors.Is(err, topology.ErrOutOfStep) {
		t.Errorf("a gap: %v", err)
	}
}

// TestMovingIsKept stores a map with moves, and changes these.
func TestMovingIsKept(t *testing.T) {
	c, _, s := filledCatalog(t, topologytest.RichContent())
	for _, change := range []topology.Change{
		topology.SetMoving{Moving: topology.Moving{ID: 5, Source: "s10", Target: "s1", Ranges: []topology.KeyRange{{Start: 1 << 62, End: 1 << 63}}}},
		topology.Batch{
			topology.MoveRange{Start: 1 << 62, End: 1 << 63, Shard: "s1"}, topology.SetMoving{
				Moving: topology.Moving{ID: 5, Source: "s10", Target: "s1", Ranges: []topology.KeyRange{{Start: 1 << 62, End: 1 << 63}}, Hold: 90},
			},
		},
		topology.EndMoving{ID: 3},
		topology.EndMoving{ID: 5},
		topology.EndMoving{ID: 1 << 40},
	} {
		next, err := c.Commit(t.Context(), s, change, dba)
		if err != nil {
			t.Fatal(err)
		}
		topologytest.SameContent(t, next, loadCatalog(t, c))
		s = next
	}
}
