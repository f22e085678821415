package fence

import (
	"errors"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
	"pgregory.net/rapid"

	"shardproxy/topology"
)

func TestBehindMap(t *testing.T) {
	content := topology.Content{
		Cluster: "c", Epoch: 9, Ranges: topology.EqualRanges(2),
		Shards: []topology.Shard{
			{Name: "a", Nodes: []topology.Node{{Host: "a", Port: 1, Database: "d"}}}, {Name: "b", Nodes: []topology.Node{{Host: "b", Port: 1, Database: "d"}}},
		},
	}
	snap, err := topology.New(content)
	if err != nil {
		t.Fatal(err)
	}
	quarter := []topology.KeyRange{{End: 1 << 62}}
	rest := []topology.KeyRange{{Start: 1 << 62, End: 1 << 63}}
	for _, c := range []struct {
		name string
		st   State
		hold []topology.KeyRange
		want *BehindError
	}{
		{"as the map says", State{Epoch: 3, Owned: half(false)}, nil, nil},
		{"a later fence, or one of a cutover", State{Epoch: 10, Owned: quarter}, nil, nil},
		{"by another hand at the same epoch", State{Epoch: 9, Owned: quarter}, nil, nil},
		{"from before it got a range", State{Epoch: 8, Owned: quarter}, nil, &BehindError{Shard: "a", Fence: 8, Map: 9, Came: rest}},
		{"from before it lost one", State{Epoch: 1, Owned: all}, nil, &BehindError{Shard: "a", Fence: 1, Map: 9, Went: half(true)}},
		{"what is being cut over", State{Epoch: 8, Owned: quarter}, rest, nil},
		{"and something else", State{Epoch: 8}, rest, &BehindError{Shard: "a", Fence: 8, Map: 9, Came: quarter}},
	} {
		now := snap
		if c.hold != nil {
			content.Moving = []topology.Moving{{ID: 1, Source: "a", Target: "b", Ranges: c.hold, Hold: 10}}
			if now, err = topology.New(content); err != nil {
				t.Fatal(err)
			}
		}
		if diff := cmp.Diff(c.want, BehindMap(now, 0, c.st)); diff != "" {
			t.Errorf("%s: BehindMap (-want +got):\n%s", c.name, diff)
		}
	}
}

// TestWithout checks Without and Union against the membership of single hashes.
func TestWithout(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		draw := func(name string) (list []topology.KeyRange) {
			at := topology.KeyHash(0)
			for range rapid.IntRange(0, 4).Draw(t, name) {
				start := at + topology.KeyHash(rapid.IntRange(0, 3).Draw(t, "gap"))
				at = start + topology.KeyHash(rapid.IntRange(1, 4).Draw(t, "length"))
				list = append(list, topology.KeyRange{Start: start, End: at})
			}
			if len(list) > 0 && rapid.Bool().Draw(t, "to the end") {
				list[len(list)-1].End = 0
			}
			return list
		}
		owned, cut := draw("owned"), draw("cut")
		left, both := Without(owned, cut), Union(owned, cut)
		for h := range topology.KeyHash(40) {
			if got, want := contains(left, h), contains(owned, h) && !contains(cut, h); got != want {
				t.Fatalf("Without(%v, %v) = %v, which has %d: %v, want %v", owned, cut, left, h, got, want)
			}
			if got, want := contains(both, h), contains(owned, h) || contains(cut, h); got != want {
				t.Fatalf("Union(%v, %v) = %v, which has %d: %v, want %v", owned, cut, both, h, got, want)
			}
		}
	})
}

// TestInstallLeavesAnOldDatabase: a fence from before a move shows that the database was restored from a backup.
// Install must not replace it, because that would hide the restore.
func TestInstallLeavesAnOldDatabase(t *testing.T) {
	s := newShard(t, "CREATE TABLE users (id int PRIMARY KEY)")
	old := State{Shard: "s1", Epoch: 3, Owned: all}
	s.install(old)
	now := State{Shard: "s1", Epoch: 5, Owned: half(false)}
	var behind *BehindError
	if err := Install(t.Context(), s.query, now, s.tables()); !errors.As(err, &behind) || behind.Fence != 3 || len(behind.Went) != 1 {
		t.Errorf("Install on a fence that is behind = %v, want a BehindError of epoch 3 with one range in Went", err)
	}
	if diff := cmp.Diff(old, s.read()); diff != "" {
		t.Errorf("the fence after the refused Install (-want +got):\n%s", diff)
	}
	if found := s.check(now); len(found) != 1 || !strings.Contains(found[0], "older than the map") {
		t.Errorf("Check of a fence that is behind = %q, want that it is older than the map", found)
	}
	s.set(now)
	if found := s.check(now); found != nil {
		t.Errorf("Check after Set = %q, want no problem", found)
	}
}

// TestRestores: LastRestore returns what BeginRestore and EndRestore have written. The proxies rely on it while a
// database is brought back.
func TestRestores(t *testing.T) {
	s := newShard(t, "")
	look := func(want Restore) {
		t.Helper()
		got, err := LastRestore(t.Context(), s.query)
		if diff := cmp.Diff(want, got); err != nil || diff != "" {
			t.Errorf("LastRestore: error %v (-want +got):\n%s", err, diff)
		}
	}
	look(Restore{})
	for _, epoch := range []topology.Epoch{7, 9} {
		begun := Restore{Epoch: epoch, Came: half(epoch == 9)}
		if err := BeginRestore(t.Context(), s.query, begun, `o'brien\`); err != nil {
			t.Fatal(err)
		}
		look(begun)
		if err := EndRestore(t.Context(), s.query, epoch); err != nil {
			t.Fatal(err)
		}
		begun.Ended = true
		look(begun)
	}
}
