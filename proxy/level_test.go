package proxy

import (
	"strings"
	"testing"

	"shardproxy/operate/upgrade"
	"shardproxy/proxy/cluster"
	"shardproxy/topology"
)

const oldLevel, newLevel = topology.LowestServedLevel, topology.KnownLevel

// setLevels stores feature levels on all shards. Their functions stay.
func (k *kit) setLevels(levels topology.Levels) {
	k.t.Helper()
	for _, db := range shardDatabases() {
		k.pg.Exec(k.t, db, levels.StoreSQL())
	}
	k.srv.Uniques().Changed(k.t.Context())
}

func TestProxyWithoutCatalogLearnsOfUpgrade(t *testing.T) {
	k := newKit(t)
	k.setLevels(topology.Levels{Needed: oldLevel, Installed: oldLevel})
	other := k.beside(func(*cluster.Config) {})
	other.connect().does("SELECT count(*) FROM t")

	u := upgrade.Upgrader{Builder: k.srv.Uniques()}
	if _, err := u.BuildIndexes(t.Context(), nil); err != nil || k.srv.Snapshot().Schema.Levels.Needed != oldLevel {
		t.Fatalf("BuildIndexes = %v and leaves %+v, want no error and level %d", err, k.srv.Snapshot().Schema.Levels, oldLevel)
	}
	k.upgrade(nil)
	waitFor(t, "the other proxy has the new level", func() bool { return other.srv.Snapshot().Schema.Levels.Installed == newLevel })
}

func TestLeaseComparesLevels(t *testing.T) {
	k := newKit(t)
	before, begun := topology.Levels{Needed: oldLevel, Installed: oldLevel}, topology.Levels{Needed: newLevel, Installed: oldLevel}
	after := topology.Levels{Needed: newLevel, Installed: newLevel}
	for _, test := range []struct {
		name             string
		first, shard     topology.Levels
		outside, refused bool
	}{
		{"the upgrade begins", before, begun, true, false},
		{"the upgrade ends", begun, after, true, false},
		{"a snapshot from before the upgrade", after, before, false, false},
		{"a restored shard", after, before, true, true},
		{"a restored first shard", before, after, true, true},
	} {
		k.setLevels(test.first)
		_, _, err := k.srv.Level.ReadLease("s2", true, test.outside, func(string) ([][]string, error) {
			return [][]string{{"1", "repeatable read", test.shard.Comment()}}, nil
		})
		if (err != nil) != test.refused {
			t.Errorf("%s: ReadLease = %v, want refused = %v", test.name, err, test.refused)
		}
	}
}

func TestUpgradeChecksRightsFirst(t *testing.T) {
	k := newFewRolesKit(t, "")
	k.upgrade(nil)
	k.connectAs("guest").does("CREATE TABLE stars (user_id bigint, code text UNIQUE)")
	k.setLevels(topology.Levels{Needed: oldLevel, Installed: oldLevel})
	k.pg.Exec(t, "postgres", "REVOKE guest FROM keeper")
	u := upgrade.Upgrader{Builder: k.srv.Uniques()}
	_, err := u.Upgrade(t.Context(), false, nil)
	k.pg.Exec(t, "postgres", "GRANT guest TO keeper")
	if levels := k.srv.Snapshot().Schema.Levels; err == nil || !strings.Contains(err.Error(), "its owner guest") || levels.UpgradeBegun() {
		t.Errorf("Upgrade = %v and leaves %+v, want an error that names the owner, and no change", err, levels)
	}
	k.upgrade(nil)
}
