package upgrade

import (
	"cmp"
	"context"
	"fmt"
	"net"
	"strings"

	"shardproxy/topology"
	"shardproxy/topology/catalog"
	"shardproxy/topology/gossip"
)

// Proxies says where the other proxies of the cluster are found.
type Proxies struct {
	Peers   func() []gossip.Peer                            // nil: there is no gossip
	Catalog func(context.Context) ([]catalog.Client, error) // nil: there is no catalog
}

// OlderProxiesError says that proxies run which would have to stop serving.
type OlderProxiesError struct{ Names []string }

func (e *OlderProxiesError) Error() string {
	return fmt.Sprintf("the cluster must be raised to feature level %d for this, but older proxies still run: %s",
		topology.KnownLevel, strings.Join(e.Names, "; "))
}

// RefuseOlder returns an *OlderProxiesError if a proxy below topology.KnownLevel is in gossip, or is connected to the catalog.
func (p Proxies) RefuseOlder(ctx context.Context) error {
	var names []string
	named := map[string]bool{} // by host
	if p.Peers != nil {
		for _, peer := range p.Peers() {
			if peer.Level < topology.KnownLevel && (peer.Status == gossip.PeerAlive || peer.Status == gossip.PeerSuspect) {
				names = append(names, fmt.Sprintf("%s at %s (version %s)", peer.Name, peer.Addr, cmp.Or(peer.Version, "unknown")))
				host, _, _ := net.SplitHostPort(peer.Addr)
				named[host] = true
			}
		}
	}
	if p.Catalog != nil {
		clients, err := p.Catalog(ctx)
		if err != nil {
			return err
		}
		for _, c := range clients {
			if c.Level < topology.KnownLevel && !named[c.Host] {
				names = append(names, fmt.Sprintf("a proxy that uses the catalog as %s from %s", c.User, cmp.Or(c.Host, "an unknown address")))
				named[c.Host] = true
			}
		}
	}
	if len(names) > 0 {
		return &OlderProxiesError{Names: names}
	}
	return nil
}
