package backend

import (
	"context"
	"math/rand/v2"
	"sync"
	"testing"
	"testing/synctest"
	"time"
)

// TestUnusedShardsAreLeftAlone has one or three proxies and the nodes of two shards. Clients of one proxy use one
// shard. The nodes of the other shard are soon not asked any more. When all clients are silent, no node is asked. A
// client that comes back is not led to a primary that has been overtaken meanwhile.
func TestUnusedShardsAreLeftAlone(t *testing.T) {
	for _, proxies := range []int{1, 3} {
		synctest.Test(t, func(t *testing.T) {
			w := newSimWorld(t, 5, proxies, 2*simNodes)
			ctx, stop := context.WithCancel(t.Context())
			var running sync.WaitGroup
			defer running.Wait()
			defer stop()
			var sessions []*Pools
			for _, p := range w.proxies {
				pools := NewPools(&fakes{}, Limits{Max: 2})
				sessions = append(sessions, pools)
				p.watch.Steer(pools)
				if proxies == 1 {
					p.watch.cfg.Peers = nil
				}
				for i := range w.snap.Shards {
					p.watch.Shard(&w.snap.Shards[i])
				}
				running.Go(func() { _ = p.watch.Run(ctx) })
			}
			defer func() {
				for _, pools := range sessions {
					pools.close()
				}
			}()
			running.Go(func() {
				random := rand.New(rand.NewPCG(5, 1))
				for ctx.Err() == nil {
					time.Sleep(simTick)
					w.gossip(random)
				}
			})
			shards := w.snap.Shards
			user := 0 // index of a proxy that does not look after the first shard for the others
			for proxies > 1 && w.proxies[user].Mine(healthPrefix+shards[0].Name) {
				user++
			}
			client := sessions[user].Get(Key{Address: shards[0].Nodes[0].Address()}, shards[0].Name)
			// looks lets the time d pass, in which a client uses the first shard if used is set. It returns how often
			// each primary was asked in the last minute.
			looks := func(d time.Duration, used bool) (asked [2]int64) {
				for end := time.Now().Add(d); time.Now().Before(end); time.Sleep(10 * time.Second) {
					if time.Until(end) == time.Minute {
						for i := range asked {
							asked[i] = -w.servers[shards[i].Nodes[0].Address()].asked.Load()
						}
					}
					if used {
						client.Release(acquire(t, client))
					}
				}
				for i := range asked {
					asked[i] += w.servers[shards[i].Nodes[0].Address()].asked.Load()
				}
				return asked
			}
			if got := looks(takenOver+10*time.Minute, true); got[0] < 50 || got[0] > 130 || got[1] != 0 {
				t.Errorf("%d proxies, one shard in use: the primaries were asked %d times in a minute, want about 60 and 0", proxies, got)
			}
			if got := looks(10*time.Minute, false); got != [2]int64{} {
				t.Errorf("%d proxies, all clients silent: the primaries were asked %d times in a minute, want 0 and 0", proxies, got)
			}
			w.proxies[user].watch.Shard(&shards[0]).Wake(ctx)
			if got := looks(10*time.Minute, true); got[0] < 50 {
				t.Errorf("%d proxies, a client is back at one of them: the primary was asked %d times in a minute, want about 60", proxies, got[0])
			}
			looks(10*time.Minute, false)
			w.promote(0, 1)
			for i, p := range w.proxies {
				s := p.watch.Shard(&shards[0])
				if s.Wake(ctx); s.View().Primary.Host != shards[0].Nodes[1].Host {
					t.Errorf("%d proxies: after Wake, proxy %d takes %s for the primary, want %s", proxies, i, s.View().Primary.Host, shards[0].Nodes[1].Host)
				}
			}
			client = sessions[user].Get(Key{Address: shards[0].Nodes[1].Address()}, shards[0].Name)
			time.Sleep(2 * suspicion)
			w.servers[shards[0].Nodes[1].Address()].asked.Store(0)
			looks(2*time.Minute, true)
			if n := w.servers[shards[0].Nodes[1].Address()].asked.Load(); n < 100 || n > 260 {
				t.Errorf("%d proxies, a client is back: the new primary was asked %d times in two minutes, want about 120", proxies, n)
			}
		})
	}
}
