package upgrade

import (
	"context"
	"errors"
	"slices"
	"testing"

	"shardproxy/topology"
	"shardproxy/topology/catalog"
	"shardproxy/topology/gossip"
)

func TestOlderProxiesAreNamedOnce(t *testing.T) {
	p := Proxies{
		Peers: func() []gossip.Peer {
			return []gossip.Peer{
				{Name: "new", Addr: "10.0.0.1:7946", Level: topology.KnownLevel},
				{Name: "old", Addr: "10.0.0.2:7946", Version: "1.0.0"},
				{Name: "silent", Addr: "10.0.0.3:7946", Status: gossip.PeerSuspect},
				{Name: "stopped", Addr: "10.0.0.4:7946", Status: gossip.PeerLeft},
				{Name: "cut off", Addr: "10.0.0.5:7946", Status: gossip.PeerDead},
			}
		},
		Catalog: func(context.Context) ([]catalog.Client, error) {
			return []catalog.Client{
				{User: "proxy", Host: "10.0.0.1", Level: topology.KnownLevel}, {User: "proxy", Host: "10.0.0.2"}, {User: "proxy", Host: "10.0.0.5"},
			}, nil
		},
	}
	want := []string{
		"old at 10.0.0.2:7946 (version 1.0.0)", "silent at 10.0.0.3:7946 (version unknown)", "a proxy that uses the catalog as proxy from 10.0.0.5",
	}
	var older *OlderProxiesError
	if err := p.RefuseOlder(t.Context()); !errors.As(err, &older) || !slices.Equal(older.Names, want) {
		t.Errorf("RefuseOlder() = %v, want the names %q", err, want)
	}
}
