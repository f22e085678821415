package gossip

import (
	"context"
	"errors"
	"fmt"
	"io"
	"math/rand/v2"
	"slices"
	"sync"
	"time"

	"shardproxy/internal/sleep"
	"shardproxy/topology"
)

const (
	// MapBytesMax is the size of the largest map that Fetch accepts. A map of 100,000 shards with 3 nodes each has about 15 MB.
	MapBytesMax = 256 << 20

	// servesMax is how many maps a proxy sends at the same time. Further peers get the names of others that have the map. So a map
	// spreads like a tree, and not all peers get it from the same one.
	servesMax   = 4
	servedNames = 16

	fetchTries = 6
)

// ErrNoMap says that no peer has sent its map: none that was asked has a later one, or all are busy.
var ErrNoMap = errors.New("gossip: no peer gave its map")

// servedMaps counts the maps that are being sent, and remembers which peers have got our map last.
type servedMaps struct {
	mu      sync.Mutex
	streams int
	maps    int
	epoch   topology.Epoch
	names   []string
}

func (s *servedMaps) begin(what *int, limit int) bool {
	s.mu.Lock()
	defer s.mu.Unlock()
	if *what >= limit {
		return false
	}
	*what++
	return true
}

func (s *servedMaps) end(what *int) {
	s.mu.Lock()
	*what--
	s.mu.Unlock()
}

func (s *servedMaps) served(name string, epoch topology.Epoch) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if epoch != s.epoch {
		s.epoch, s.names = epoch, nil
	}
	if len(s.names) >= servedNames {
		s.names = s.names[1:]
	}
	s.names = append(slices.Clone(s.names), name)
}

func (s *servedMaps) others(epoch topology.Epoch) []string {
	s.mu.Lock()
	defer s.mu.Unlock()
	if epoch != s.epoch {
		return nil
	}
	return s.names
}

// Fetch asks a peer, by TCP, for what this proxy lacks of the peer's map. It returns the bytes that the peer's WriteMap has written. If the
// peer is busy, Fetch asks others that have got the map from there. The bytes are complete and unchanged, or there is an error.
func (g *Group) Fetch(ctx context.Context, peer string) ([]byte, error) {
	for try := range fetchTries {
		b, others, err := g.fetch(ctx, peer)
		if err != nil {
			g.counts.fetchesFailed.Add(1)
			return nil, fmt.Errorf("gossip: map from %s: %w", peer, err)
		}
		if others == nil {
			g.counts.fetches.Add(1)
			return b, nil
		}
		if len(others) > 0 && (try%2 == 0 || rand.IntN(2) == 0) {
			peer = others[rand.IntN(len(others))]
		}
		if sleep.For(ctx, jitter(g.cfg.Timing.Gossip<<try)) != nil {
			return nil, ctx.Err()
		}
	}
	g.counts.fetchesFailed.Add(1)
	return nil, ErrNoMap
}

func (g *Group) fetch(ctx context.Context, peer string) (data []byte, others []string, err error) {
	rec := g.peers.record()
	status, data, err := g.exchange(ctx, peer, rec.append([]byte{requestMap}), MapBytesMax)
	if err != nil || status == responseOK {
		return data, nil, err
	}
	others = []string{}
	for m := (messageReader{b: data}); len(m.b) > 0 && !m.bad; {
		if name := m.text(); name != g.cfg.Node && name != "" {
			others = append(others, name)
		}
	}
	return nil, others, nil
}

// serveMap sends our map to the peer that has sent rec, or the names of other peers to ask.
func (g *Group) serveMap(rec record, w io.Writer) error {
	own := g.peers.record().state
	idle := g.serving.begin(&g.serving.maps, servesMax)
	if idle {
		defer g.serving.end(&g.serving.maps)
	}
	if !idle || !rec.state.behind(own) {
		body := []byte{responseOther}
		for _, name := range g.serving.others(own.Epoch) {
			body = appendText(body, name)
		}
		_, err := w.Write(body)
		return err
	}
	if _, err := w.Write([]byte{responseOK}); err != nil {
		return err
	}
	if err := g.handler.WriteMap(rec.state, w); err != nil {
		return err
	}
	g.counts.served.Add(1)
	g.serving.served(rec.name, own.Epoch)
	return nil
}

const catchUpPauseMax = 10 * time.Second

// catchUpLoop calls CatchUp while a member has a later map. It first waits a little, because the change may still arrive as news.
func (g *Group) catchUpLoop(ctx context.Context) {
	grace := 2*g.cfg.Timing.Gossip + 50*time.Millisecond
	for {
		select {
		case <-ctx.Done():
			return
		case <-g.wake:
		}
		tried, last := MapState{}, ""
		for pause := grace; ; {
			_, at, ok := g.peers.ahead(last)
			if !ok {
				break
			}
			if at.Epoch > tried.Epoch {
				pause = grace // there is a later map than before, so begin with the short pause again
			}
			if g.urgent.Swap(false) {
				pause = g.cfg.Timing.Gossip
			}
			if !g.pause(ctx, jitter(pause), at) {
				return
			}
			peer, at, ok := g.peers.ahead(last)
			if !ok {
				break
			}
			if err := g.handler.CatchUp(ctx, peer, at); err != nil && ctx.Err() == nil {
				g.limited.warn("gossip: cannot catch up", "with", peer, "epoch", at.Epoch, "error", err)
			}
			tried, last = at, peer
			pause = min(2*pause, catchUpPauseMax)
			g.settle()
		}
	}
}

// pause waits for d. It returns earlier if a member has a map later than at, or if our map is up to date. It returns false if ctx has ended.
func (g *Group) pause(ctx context.Context, d time.Duration, at MapState) bool {
	timer := time.NewTimer(d)
	defer timer.Stop()
	for {
		select {
		case <-timer.C:
			return true
		case <-ctx.Done():
			return false
		case <-g.wake:
			if _, now, ok := g.peers.ahead(""); !ok || now.Epoch > at.Epoch && d > g.cfg.Timing.Probe {
				return true
			}
		}
	}
}
