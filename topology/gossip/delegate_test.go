package gossip

import (
	"testing"
	"testing/synctest"

	"github.com/hashicorp/memberlist"

	"shardproxy/topology"
)

// A proxy comes back with another version, as in a rolling upgrade.
func TestGossipTellsVersion(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		n := newSimNet(t)
		a := startProxy(t, MapState{5, 55}, simConfig(n, "a"))
		for _, version := range []string{"1.0.0", "1.1.0", ""} {
			cfg := simConfig(n, "b", a.g.Address())
			cfg.Version = version
			b := startProxy(t, MapState{5, 55}, cfg)
			a.until(t, "b with version "+version, func(peers []Peer) bool {
				return len(peers) == 1 && peers[0].Status == PeerAlive && peers[0].Version == version && peers[0].Level == topology.KnownLevel
			})
			b.stop(t)
			a.untilStatus(t, "b", PeerLeft)
		}
	})
}

// Earlier programs send no version, and later ones may send more fields.
func TestGossipReadsMetadataOfOtherVersions(t *testing.T) {
	d := &delegate{&Group{cfg: Config{Cluster: "test"}}}
	want := record{name: "b", stamp: 7}
	head := string(want.append(appendText([]byte{2}, "test")))
	for tail, wantVersion := range map[string]program{"": {}, "\x051.1.0": {"1.1.0", 0}, "\x051.1.0\x00\x00\x00\x07more": {"1.1.0", 7}} {
		rec, version, err := d.member(&memberlist.Node{Name: "b", Meta: []byte(head + tail)})
		if rec != want || version != wantVersion || err != nil {
			t.Errorf("member(record + %q) = %v, %v, %v, want %v, %v", tail, rec, version, err, want, wantVersion)
		}
	}
}
