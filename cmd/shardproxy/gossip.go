package main

import (
	"context"

	"shardproxy/proxy/cluster"
	"shardproxy/topology/gossip"
	"shardproxy/wire"
)

// peersOf connects the proxy with its peers. A client can then cancel a statement through any proxy, and deadlocks
// among clients of several proxies are found.
func peersOf(g *gossip.Group) cluster.Peers {
	return cluster.Peers{Tag: g.Tag(), Ties: g.Ties, Forward: func(ctx context.Context, tag, pid uint32, secret string) {
		g.ForwardCancel(ctx, tag, pid, secret)
	}}
}

// tiesForPeer returns which sessions of this proxy keep others waiting.
func (s *service) tiesForPeer(of []gossip.Process) []gossip.Tie { return s.server.Ties(of) }

// cancelForPeer cancels a statement of this proxy, because its client has sent the cancel request to another proxy.
func (s *service) cancelForPeer(ctx context.Context, pid uint32, secret string) {
	s.server.CancelHere(ctx, wire.CancelKey{PID: pid, Secret: secret}) // gossip only runs when there is a server
}
