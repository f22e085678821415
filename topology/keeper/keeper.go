package keeper

import (
	"bytes"
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"shardproxy/internal/sleep"
	"shardproxy/topology"
	"shardproxy/topology/catalog"
	"shardproxy/topology/gossip"
)

// kindDelta is the kind of the gossip messages that a Keeper sends. Their payload is an encoded Delta.
const kindDelta = 1

// catalogTime is how long a starting proxy waits for the catalog before it uses its state file.
const catalogTime = 5 * time.Second

// Config says where a proxy gets its map from.
type Config struct {
	Catalog   *catalog.Catalog
	Cluster   string // name of the cluster that the map must belong to
	StateFile string // "": there is none, and the proxy cannot start without the catalog
	OnSchema  func() // called when a peer has changed tables; must be quick; may be nil
	Log       *slog.Logger
}

// Keeper holds a proxy's map. It reads the map from the catalog, and learns of changes from the catalog and from peers. It writes
// the last map to a file, so that the proxy can start while the catalog cannot be reached. It implements gossip.Handler.
//
//	catalog ──Watch──┐                      ┌──► publish: the proxy's sessions
//	peers ──Deliver──┼──► take (newer only) ┼──► peers: Broadcast
//	DBA ──Apply──────┘                      └──► state file, by Run: nobody waits for the disk
//
// A Keeper only takes a map with a higher epoch than its own. Each epoch comes from the catalog, so it does not matter who has sent the map.
type Keeper struct {
	cfg         Config
	id          string // names this process to the proxies that watch the catalog
	publish     func(*topology.Snapshot)
	current     atomic.Pointer[topology.Snapshot]
	inForce     atomic.Pointer[topology.Snapshot] // the last map for which publish has returned
	since       atomic.Int64                      // when current was set, in nanoseconds since 1970
	trouble     atomic.Pointer[string]
	gossip      atomic.Pointer[gossip.Group]
	asking      atomic.Bool   // a call of Behind is reading the catalog
	telling     atomic.Bool   // a message to the catalog about changed tables will be sent: see SchemaChanged
	announcedAt atomic.Int64  // when the last such message was sent, in nanoseconds since 1970
	unkept      chan struct{} // has an element if the state file may not have the latest map

	mu sync.Mutex // held while a new map is set, so that maps are published in order
}

// New makes a Keeper. It calls publish with each new map, one at a time. Start and Run begin the work.
func New(cfg Config, publish func(*topology.Snapshot)) *Keeper {
	return &Keeper{cfg: cfg, publish: publish, id: rand.Text(), unkept: make(chan struct{}, 1)}
}

// Start loads the first map from the catalog, or from the state file if the catalog does not answer.
func (k *Keeper) Start(ctx context.Context) error {
	limited, cancel := context.WithTimeout(ctx, catalogTime)
	defer cancel()
	s, err := k.cfg.Catalog.Load(limited)
	if err == nil && s.Cluster != k.cfg.Cluster {
		return fmt.Errorf("the catalog holds the cluster %q, the configuration names %q", s.Cluster, k.cfg.Cluster)
	}
	if err != nil {
		if k.cfg.StateFile == "" || errors.Is(err, catalog.ErrMissing) {
			return err
		}
		from, e := ReadStateFile(k.cfg.StateFile, k.cfg.Cluster)
		if e != nil {
			return errors.Join(err, e)
		}
		k.failed(fmt.Sprintf("; serving epoch %d from the state file", from.Epoch), err)
		s = from
	}
	k.take(s)
	return nil
}

// Run follows the catalog, and keeps the state file up to date, until ctx ends.
func (k *Keeper) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	if k.cfg.StateFile != "" {
		wg.Go(func() { k.keep(ctx) })
	}
	return k.cfg.Catalog.Watch(ctx, func(epoch topology.Epoch, err error) {
		if err == nil {
			err = k.follow(ctx, epoch)
		}
		switch {
		case err == nil:
			if k.trouble.Swap(nil) != nil {
				k.cfg.Log.Info("the catalog is back", "epoch", epoch)
			}
		case ctx.Err() == nil:
			k.failed("", err)
		}
	}, func(from string) {
		if from != k.id {
			k.SchemaNews()
		}
	})
}

// Behind is called when a shard's fence has an epoch above that of our map. So there must be a map of that epoch, or a later one. Behind reads it from
// the catalog, without waiting for the answer.
func (k *Keeper) Behind(epoch topology.Epoch) {
	if have := k.current.Load(); have == nil || have.Epoch >= epoch || k.asking.Swap(true) {
		return
	}
	go func() {
		defer k.asking.Store(false)
		ctx, cancel := context.WithTimeout(context.Background(), catalogTime)
		defer cancel()
		if err := k.follow(ctx, epoch); err != nil {
			k.cfg.Log.Debug("the catalog does not give the map that a shard is fenced for", "epoch", epoch, "error", err)
		}
	}()
}

// Trouble says why the map may be out of date. It returns "" if there is no known reason.
func (k *Keeper) Trouble() string {
	if t := k.trouble.Load(); t != nil {
		return *t
	}
	return ""
}

// failed notes that the catalog cannot be reached, and what follows from that. If an earlier call has noted such a text, failed keeps it:
// for example, that the map comes from the state file is true until the catalog can be reached. It then only adds that the catalog refuses the login.
func (k *Keeper) failed(then string, err error) {
	refusal := k.cfg.Catalog.Refusal(err)
	what := cmp.Or(refusal, "the catalog does not answer") + then
	if before := k.trouble.Load(); before != nil {
		if refusal == "" || strings.HasPrefix(*before, refusal) {
			return
		}
		_, then, more := strings.Cut(*before, "; serving")
		if what = refusal; more {
			what += "; serving" + then
		}
	}
	k.trouble.Store(&what)
	k.cfg.Log.Warn(what, "error", err)
}

// follow brings the map to the catalog's epoch. If the catalog still has the changes since our epoch, it reads only those.
func (k *Keeper) follow(ctx context.Context, epoch topology.Epoch) error {
	have := k.current.Load()
	if have != nil && have.Epoch >= epoch {
		return nil
	}
	if have != nil {
		deltas, err := k.cfg.Catalog.ChangesSince(ctx, have.Epoch)
		if err == nil && k.takeDeltas(deltas) {
			return nil
		}
	}
	s, err := k.cfg.Catalog.Load(ctx)
	if err != nil {
		return err
	}
	k.take(s)
	return nil
}

// takeDeltas applies changes one after the other. It returns true if the map is newer than before.
func (k *Keeper) takeDeltas(deltas []topology.Delta) bool {
	k.mu.Lock()
	defer k.mu.Unlock()
	s := k.current.Load()
	before := s
	for _, d := range deltas {
		if d.Epoch <= s.Epoch {
			continue
		}
		next, err := s.Follow(d)
		if err != nil {
			return false
		}
		s = next
	}
	if s == before {
		return false
	}
	k.takeLocked(s)
	return true
}

// take sets the map to s if s is newer.
func (k *Keeper) take(s *topology.Snapshot) {
	k.mu.Lock()
	defer k.mu.Unlock()
	k.takeLocked(s)
}

func (k *Keeper) takeLocked(s *topology.Snapshot) {
	if have := k.current.Load(); have != nil && have.Epoch >= s.Epoch {
		return
	}
	k.current.Store(s)
	k.since.Store(time.Now().UnixNano())
	k.publish(s)
	k.inForce.Store(s)
	k.cfg.Log.Info("topology", "epoch", s.Epoch, "shards", len(s.Shards), "ranges", len(s.Ranges()))
	if g := k.gossip.Load(); g != nil {
		g.Announce()
	}
	sleep.Wake(k.unkept)
}

// keep writes each new map to the state file until ctx ends. Before it returns, it writes the latest map if the file does not have it yet.
func (k *Keeper) keep(ctx context.Context) {
	for ended := false; !ended; {
		select {
		case <-k.unkept:
		case <-ctx.Done():
			ended = true
			select {
			case <-k.unkept:
			default:
				return
			}
		}
		k.mu.Lock()
		s := k.current.Load()
		k.mu.Unlock()
		if err := WriteStateFile(k.cfg.StateFile, s); err != nil {
			k.cfg.Log.Error("the topology cannot be kept in the state file", "error", err)
		}
	}
}

// Apply changes the topology in the catalog, and uses the new map at once. The error is ErrConflict if another change came first.
func (k *Keeper) Apply(ctx context.Context, c topology.Change, who catalog.Actor) (*topology.Snapshot, error) {
	return k.commit(ctx, c, func(base *topology.Snapshot) (*topology.Snapshot, error) {
		return k.cfg.Catalog.Commit(ctx, base, c, who)
	})
}

// ApplyForMove is Apply for a change that a move needs: see Catalog.CommitForMove.
func (k *Keeper) ApplyForMove(ctx context.Context, c topology.Change, l catalog.Lease, move, rev int64, who catalog.Actor) (*topology.Snapshot, error) {
	return k.commit(ctx, c, func(base *topology.Snapshot) (*topology.Snapshot, error) {
		return k.cfg.Catalog.CommitForMove(ctx, base, c, l, move, rev, who)
	})
}

func (k *Keeper) commit(ctx context.Context, c topology.Change, commit func(base *topology.Snapshot) (*topology.Snapshot, error)) (*topology.Snapshot, error) {
	next, err := commit(k.current.Load())
	if err != nil {
		var conflict catalog.ErrConflict
		if errors.As(err, &conflict) { // our map is out of date
			_ = k.follow(ctx, conflict.Have)
		}
		return nil, err
	}
	k.spread(next, c)
	return next, nil
}

// FlipMove is Catalog.FlipMove. It also uses the new map at once.
func (k *Keeper) FlipMove(
	ctx context.Context, base *topology.Snapshot, c topology.Change, l catalog.Lease, r topology.MoveRecord, who catalog.Actor,
) (*topology.Snapshot, error) {
	next, err := k.cfg.Catalog.FlipMove(ctx, base, c, l, r, who)
	if err != nil {
		return nil, err
	}
	k.spread(next, c)
	return next, nil
}

// spread sends the change c to the peers, and uses the new map. It sends first, because it may take some time until a proxy uses a map.
// If the change is too big for a message, the peers fetch it from a proxy that has the map.
func (k *Keeper) spread(next *topology.Snapshot, c topology.Change) {
	g := k.gossip.Load()
	broadcast := g == nil || g.Broadcast(kindDelta, next.Delta(c).Encode())
	k.take(next)
	if !broadcast {
		g.Broadcast(0, nil)
	}
}

// Catalog returns the catalog that the maps come from.
func (k *Keeper) Catalog() *catalog.Catalog { return k.cfg.Catalog }

// Confirmed waits until all live peers use a map of this epoch or a later one. If ctx ends before that, it returns an error.
func (k *Keeper) Confirmed(ctx context.Context, epoch topology.Epoch) error {
	if g := k.gossip.Load(); g != nil {
		return g.Wait(ctx, epoch)
	}
	return nil
}

// tellPause is the shortest time between two messages to the catalog about changed tables, for a proxy with gossip. A migration changes many tables, and
// each message is a transaction in the catalog.
const tellPause = 100 * time.Millisecond

// SchemaChanged tells the other proxies that tables have changed. It does so by gossip, and also by the catalog, because gossip may not reach all proxies.
// It does not wait for the catalog.
func (k *Keeper) SchemaChanged() {
	g := k.gossip.Load()
	if g == nil {
		go k.tellSchema()
		return
	}
	g.SchemaChanged()
	if k.telling.Swap(true) {
		return // a message is about to be sent, which is enough for this change, too
	}
	time.AfterFunc(time.Until(time.Unix(0, k.announcedAt.Load()).Add(tellPause)), func() {
		k.announcedAt.Store(time.Now().UnixNano())
		k.telling.Store(false)
		k.tellSchema()
	})
}

// tellSchema tells the other proxies by the catalog that tables have changed.
func (k *Keeper) tellSchema() {
	ctx, cancel := context.WithTimeout(context.Background(), catalogTime)
	defer cancel()
	if err := k.cfg.Catalog.TellSchema(ctx, k.id); err != nil {
		k.cfg.Log.Debug("a change of tables was not told by the catalog", "error", err)
	}
}

// SchemaNews calls Config.OnSchema, because a peer has changed tables.
func (k *Keeper) SchemaNews() {
	if k.cfg.OnSchema != nil {
		k.cfg.OnSchema()
	}
}

// Gossip sets the group by which the Keeper reaches the peers. It must be called before g runs.
func (k *Keeper) Gossip(g *gossip.Group) { k.gossip.Store(g) }

// Local returns the map that this proxy uses. No statement that was planned with an earlier map runs any more.
func (k *Keeper) Local() gossip.MapState {
	s := k.inForce.Load()
	if s == nil {
		return gossip.MapState{}
	}
	return gossip.MapState{Epoch: s.Epoch, Checksum: s.Checksum()}
}

// Deliver takes a change that a peer has broadcast.
func (k *Keeper) Deliver(from string, _ gossip.MapState, kind byte, payload []byte) {
	if kind != kindDelta || k.current.Load() == nil {
		return
	}
	d, err := topology.DecodeDelta(payload)
	if err != nil {
		k.cfg.Log.Warn("a change that cannot be read came by gossip", "peer", from, "error", err)
		return
	}
	k.takeDeltas([]topology.Delta{d})
}

// CatchUp fetches the map of a peer that has a later one. If the peer has another map of the same epoch, something is wrong, and only the
// catalog can say which map is right.
func (k *Keeper) CatchUp(ctx context.Context, peer string, at gossip.MapState) error {
	have := k.Local()
	if have.Epoch == at.Epoch && have.Checksum != at.Checksum {
		s, err := k.cfg.Catalog.Load(ctx)
		if err != nil {
			return fmt.Errorf("peer %s has another map of epoch %d, and the catalog cannot be asked: %w", peer, at.Epoch, err)
		}
		if s.Epoch == have.Epoch && s.Checksum() != have.Checksum {
			k.cfg.Log.Error("our map differed from the catalog's at the same epoch", "epoch", have.Epoch)
			k.mu.Lock()
			k.current.Store(nil)
			k.takeLocked(s)
			k.mu.Unlock()
			return nil
		}
		k.take(s)
		return nil
	}
	g := k.gossip.Load()
	if g == nil {
		return nil
	}
	data, err := g.Fetch(ctx, peer)
	if err != nil {
		return err
	}
	s, err := topology.DecodeSnapshot(data)
	if err != nil {
		return err
	}
	if s.Cluster != k.cfg.Cluster {
		return fmt.Errorf("peer %s sent the map of cluster %q", peer, s.Cluster)
	}
	k.take(s)
	return nil
}

// WriteMap writes the whole map of this proxy to w, for a peer.
func (k *Keeper) WriteMap(_ gossip.MapState, w io.Writer) error {
	s := k.current.Load()
	if s == nil {
		return errors.New("there is no map yet")
	}
	_, err := io.Copy(w, bytes.NewReader(s.Encode()))
	return err
}

// Snapshot returns the map that this proxy uses, without a schema. It returns nil before Start.
func (k *Keeper) Snapshot() *topology.Snapshot { return k.current.Load() }

// Since returns when this process began to use the map.
func (k *Keeper) Since() time.Time { return time.Unix(0, k.since.Load()) }

var _ gossip.Handler = (*Keeper)(nil)
