package heat

import (
	"fmt"
	"math"
	"testing"
	"time"

	"shardproxy/router"
	"shardproxy/router/shardkey"
	"shardproxy/topology"
)

var noon = time.Date(2026, 3, 4, 12, 0, 0, 0, time.UTC)

const quarter = topology.KeyHash(1) << 62

// fourShards returns a map with a quarter of the ring for each shard, and a table users.
func fourShards(t testing.TB) *topology.Snapshot {
	users := &topology.Table{
		TableName: topology.TableName{Schema: "public", Name: "users"}, Kind: topology.Sharded, KeyType: topology.KeyInt,
		Columns: []topology.Column{{Name: "id", Type: shardkey.OIDInt8, NotNull: true}},
	}
	schema := &topology.Schema{Version: 1, Tables: map[topology.TableName]*topology.Table{users.TableName: users}, Rules: topology.DefaultKeyRules()}
	snap, err := topology.NewSnapshot(1, []topology.Shard{{Name: "s0"}, {Name: "s1"}, {Name: "s2"}, {Name: "s3"}}, topology.EqualRanges(4), schema)
	if err != nil {
		t.Fatal(err)
	}
	return snap
}

// spread adds n samples, with hashes from start on in steps.
func spread(k *Keys, n int, start, step topology.KeyHash) {
	for i := range n {
		k.add(&sample{at: noon.UnixNano(), hash: start + topology.KeyHash(i)*step})
	}
}

func TestRelief(t *testing.T) {
	snap := fourShards(t)
	for _, c := range []struct {
		name         string
		hot, beside  int // on the first shard: samples of the key 5, and of different keys behind it
		others       int // on each other shard
		isolate, cut Relief
	}{
		{"a cold shard takes it", 400, 600, 100, Relief{400, 1}, Relief{450, 1}},
		{"all are busy", 400, 600, 1000, Relief{400, NewShard}, Relief{500, NewShard}},
		{"the key is all of the load", 1000, 10, 100, Relief{}, Relief{}},
		{"the key is a small part", 20, 980, 100, Relief{}, Relief{450, 1}},
	} {
		var k Keys
		spread(&k, c.hot, 5, 0)
		spread(&k, c.beside, 1000, 1)
		for shard := range topology.KeyHash(3) {
			spread(&k, c.others, (shard+1)*quarter, 1)
		}
		p := k.Picture(snap, noon.Add(10*time.Second))
		if got, want := p.Keys(10), (Key{Hash: 5, Load: c.hot, Relief: c.isolate}); len(got) != 1 || got[0] != want {
			t.Errorf("%s: Keys = %+v, want only %+v", c.name, got, want)
		}
		want := Range{KeyRange: snap.Ranges()[0], Load: c.hot + c.beside, Relief: c.cut}
		if c.cut.Load > 0 {
			want.Cut = topology.KeyHash(1000 + c.beside - c.cut.Load)
		}
		if got := p.Ranges(1); len(got) != 1 || got[0] != want {
			t.Errorf("%s: Ranges = %+v, want only %+v", c.name, got, want)
		}
		if got, want := p.PerSecond(c.hot), float64(c.hot*Every)/10; got != want {
			t.Errorf("%s: PerSecond = %v, want %v", c.name, got, want)
		}
	}
}

func TestKeysAreBoundedAndRecent(t *testing.T) {
	var k Keys
	for i := range 3 * samplesMax {
		k.add(&sample{at: noon.Add(time.Duration(i) * time.Millisecond).UnixNano()})
	}
	end := noon.Add(3 * samplesMax * time.Millisecond)
	if list, covers := k.recent(end); len(list) != samplesMax || covers != samplesMax*time.Millisecond {
		t.Errorf("recent = %d samples of %v, want the last %d, a millisecond each", len(list), covers, samplesMax)
	}
	if list, _ := k.recent(end.Add(keysFor)); len(list) != 0 {
		t.Errorf("recent after a quiet minute = %d samples, want none", len(list))
	}
}

func TestStatementsAreEstimated(t *testing.T) {
	var s Statements
	var r Round
	keyed := &router.Template{Kind: router.Keyed, Shape: "keyed"}
	run := func(n, shards int, took time.Duration) {
		for range n {
			r.Add(keyed, shards)
			s.End(&r, noon, took)
		}
	}
	run(400_000, 1, 100*time.Microsecond)
	run(40_000, 1, 8*time.Millisecond)
	run(1, 1, time.Second)
	run(3, 4, time.Millisecond)
	list := s.List(noon.Add(period))
	if len(list) != 2 {
		t.Fatalf("List = %+v, want the statement on one shard and on several", list)
	}
	// The standard deviations are below 1 %.
	if got := list[0]; math.Abs(got.Calls/440_001-1) > 0.1 || math.Abs(got.Seconds/361-1) > 0.1 || got.Longest != time.Second {
		t.Errorf("on one shard: %+v, want about 440001 calls in 361 s, the longest of 1 s", got)
	}
	if got := list[1]; !got.Scatter || got.Calls != 3 || got.Shards != 12 {
		t.Errorf("on several shards: %+v, want a scatter with 3 calls on 4 shards each", got)
	}
	if list := s.List(noon.Add(2 * period)); len(list) != 0 {
		t.Errorf("List after two periods = %+v, want none", list)
	}
}

func TestShapesAreBounded(t *testing.T) {
	var s Statements
	var r Round
	for i := range 5 * shapesMax {
		r.Add(&router.Template{Kind: router.Scatter, Shape: fmt.Sprint(i)}, 2)
		s.End(&r, noon, time.Hour/time.Duration(i+1))
	}
	if list := s.List(noon); len(list) != shapesMax || list[0].Shape != "0" {
		t.Errorf("List has %d shapes and begins with %q, want %d and the slowest, 0", len(list), list[0].Shape, shapesMax)
	}
}

// plain returns what a plain keyed statement does here, with tables that have their size.
func plain(t testing.TB) func() {
	snap := fourShards(t)
	planner, err := router.New(router.DefaultConfig())
	if err != nil {
		t.Fatal(err)
	}
	var scratch router.Scratch
	const sql = "SELECT * FROM users WHERE id = 42"
	tpl, err := planner.Template(snap, &router.Env{SearchPath: []string{"public"}, StdStrings: true}, sql, &scratch)
	if err != nil {
		t.Fatal(err)
	}
	args := &router.Args{SQL: sql, Literals: scratch.Literals}
	if _, err := tpl.Route(snap, args, nil); err != nil || len(args.Keys.List) != 1 {
		t.Fatalf("Route = %v with the keys %v, want one key", err, args.Keys.List)
	}
	var h Heat
	var r Round
	spread(&h.Keys, samplesMax, 0, 1)
	return func() {
		r.Add(tpl, 1)
		h.Keys.Note(tpl, args, args.Keys.List)
		h.Statements.End(&r, noon, 100*time.Microsecond)
	}
}

func TestPlainStatementsDoNotAllocate(t *testing.T) {
	run := plain(t)
	thousands := func() { // AllocsPerRun rounds down, and would hide the samples
		for range 5000 {
			run()
		}
	}
	if n := testing.AllocsPerRun(10, thousands); n != 0 {
		t.Errorf("5000 statements allocate %v times, want 0", n)
	}
}

func BenchmarkPlainStatement(b *testing.B) {
	run := plain(b)
	b.ReportAllocs()
	for b.Loop() {
		run()
	}
}
