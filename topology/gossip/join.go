package gossip

import (
	"context"
	"fmt"
	"log/slog"
	"math/rand/v2"
	"net"
	"slices"
	"strconv"
	"strings"
	"time"

	"shardproxy/internal/sleep"
)

const (
	joinsMax     = 8                      // addresses in one round, so that a long list does not delay the next round
	joinPauseMin = 250 * time.Millisecond // between two rounds of a proxy without peers
	joinPauseMax = 3 * time.Second        // short, to notice soon when the network works again; a round only costs a few packets
	lookupMax    = 5 * time.Second
)

// joinLoop looks for other proxies until ctx ends. While this proxy has no peers, it tries the seeds, with growing pauses. Later it
// still tries seeds that are not members, and lost peers. Without that, the two halves of a cluster that was cut in two would never
// find each other again, because memberlist forgets dead peers.
func (g *Group) joinLoop(ctx context.Context) {
	pause := joinPauseMin
	warned := false
	for {
		targets := g.joinTargets(ctx)
		for _, addr := range targets {
			g.join(ctx, addr)
		}
		alone := g.peers.size() == 1
		switch {
		case !alone && warned:
			g.log.Info("gossip: found the other proxies")
			warned = false
		case alone && len(targets) > 0 && !warned && ctx.Err() == nil:
			g.log.Warn("gossip: no seed let this proxy in; it serves alone and goes on trying", "seeds", g.cfg.Seeds)
			warned = true
		}
		wait := g.cfg.Timing.Rejoin
		switch conflict := time.Unix(0, g.conflict.Load()); {
		case alone:
			wait, pause = min(pause, wait), min(pause*8/5, joinPauseMax)
		case time.Since(conflict) < 2*wait: // this proxy has a new address: try more often, until its old address counts as dead
			wait, pause = min(g.cfg.Timing.Probe, wait), joinPauseMin
		default:
			pause = joinPauseMin
		}
		if sleep.For(ctx, jitter(wait)) != nil {
			return
		}
	}
}

func (g *Group) join(ctx context.Context, addr string) {
	if ctx.Err() != nil {
		return
	}
	if _, err := g.list.Load().Join([]string{addr}); err != nil && ctx.Err() == nil {
		reason := strings.Join(strings.Fields(err.Error()), " ") // memberlist returns a list with several lines
		reason = strings.TrimPrefix(reason, "1 error occurred: * ")
		level := slog.LevelWarn
		if g.peers.size() > 1 {
			level = slog.LevelDebug // if there are other peers, it does not matter much that one cannot be reached
		}
		msg := "gossip: cannot join " + addr + ": is it up, with the same cluster name and key?"
		g.limited.tell(level, msg, msg, "error", reason)
	}
}

// joinTargets returns the addresses to try: those of the seeds and of some dead peers, without the addresses of members. If another
// address has had our name a short time ago, it also returns members, because they may not know this proxy.
func (g *Group) joinTargets(ctx context.Context) []string {
	var seeds []string
	for _, seed := range g.cfg.Seeds {
		addrs, err := lookupSeed(ctx, seed)
		if err != nil && ctx.Err() == nil {
			g.limited.warn("gossip: seed "+seed+" cannot be looked up", "error", err)
		}
		seeds = append(seeds, addrs...)
	}
	here, dead := g.peers.addresses()
	here[g.Address()] = true
	if time.Since(time.Unix(0, g.conflict.Load())) < 2*g.cfg.Timing.Rejoin {
		here = map[string]bool{g.Address(): true}
		for _, to := range g.peers.random(1) {
			dead = append(dead, to.Addr)
		}
	}
	rand.Shuffle(len(seeds), func(i, j int) { seeds[i], seeds[j] = seeds[j], seeds[i] })
	seeds = slices.DeleteFunc(seeds, func(a string) bool { return here[a] })
	dead = slices.DeleteFunc(dead, func(a string) bool { return here[a] || slices.Contains(seeds, a) })
	rand.Shuffle(len(dead), func(i, j int) { dead[i], dead[j] = dead[j], dead[i] })
	targets := append(seeds[:min(len(seeds), joinsMax-2)], dead[:min(len(dead), 2)]...)
	return targets
}

// addresses returns the addresses of the members, and of dead peers. It leaves out those that have left by themselves.
func (t *peerTable) addresses() (here map[string]bool, dead []string) {
	t.mu.Lock()
	defer t.mu.Unlock()
	here = make(map[string]bool, t.members)
	for _, e := range t.peers {
		switch e.status() {
		case PeerAlive, PeerSuspect:
			here[e.addr.Addr] = true
		case PeerDead:
			dead = append(dead, e.addr.Addr)
		}
	}
	return here, dead
}

// lookupSeed returns all addresses of a seed as ip:port.
func lookupSeed(ctx context.Context, seed string) ([]string, error) {
	host, port, err := splitAddress(seed, DefaultPort)
	if err != nil {
		return nil, err
	}
	if net.ParseIP(host) != nil {
		return []string{net.JoinHostPort(host, strconv.Itoa(port))}, nil
	}
	ctx, cancel := context.WithTimeout(ctx, lookupMax)
	defer cancel()
	ips, err := net.DefaultResolver.LookupNetIP(ctx, "ip", host)
	if err != nil {
		return nil, err
	}
	addrs := make([]string, 0, len(ips))
	for _, ip := range ips {
		addrs = append(addrs, net.JoinHostPort(ip.Unmap().String(), strconv.Itoa(port)))
	}
	return addrs, nil
}

// advertise returns the address to which peers connect. A name is only looked up once, at the start.
func (g *Group) advertise(network network) (string, int, error) {
	bound := network.GetAutoBindPort()
	if g.cfg.Advertise == "" {
		return "", bound, nil
	}
	host, port, err := splitAddress(g.cfg.Advertise, bound)
	if err != nil {
		return "", 0, fmt.Errorf("advertise: %w", err)
	}
	addrs, err := lookupSeed(context.Background(), net.JoinHostPort(host, strconv.Itoa(port)))
	if err != nil {
		return "", 0, fmt.Errorf("advertise: %w", err)
	}
	ip, _, _ := net.SplitHostPort(addrs[0])
	return ip, port, nil
}
