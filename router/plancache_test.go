package router

import (
	"fmt"
	"runtime"
	"strings"
	"testing"

	"shardproxy/topology"
)

func liveBytes() int {
	runtime.GC()
	runtime.GC()
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return int(m.HeapAlloc)
}

// The heap is the measure: whatever kind of plan overfills the cache, it keeps about its bound alive, and uses a good part of it.
func TestCacheIsBoundedByBytes(t *testing.T) {
	const bound = 512 << 10
	snap := testSnapshot(t)
	long, terms := strings.Repeat("x", 8000), strings.Repeat(" AND id <> 7", 40)
	for name, test := range map[string]struct {
		sql    string
		plans  int
		pieces bool
	}{
		"keyed":            {sql: "SELECT name AS c%d FROM users WHERE id = 1", plans: 400},
		"many keys":        {sql: "SELECT name AS c%d FROM users WHERE id = 0" + strings.Repeat(" OR id = 1", 300), plans: 60},
		"a long literal":   {sql: "SELECT name AS c%d FROM users WHERE name = '" + long + "' ORDER BY id", plans: 80},
		"a tree":           {sql: "SELECT count(*) AS c%d FROM users WHERE true" + terms, plans: 25},
		"a tree, later on": {sql: "SELECT name AS c%d FROM users WHERE true" + terms, plans: 25, pieces: true},
	} {
		config := DefaultConfig()
		config.CacheEntries = bound / entryBytes
		r, err := New(config)
		if err != nil {
			t.Fatal(err)
		}
		env := &Env{ID: 1, SearchPath: []string{"public"}, StdStrings: true}
		for i := range test.plans {
			sql := fmt.Sprintf(test.sql, i)
			tpl, err := r.Template(snap, env, sql, new(Scratch))
			if err != nil || tpl.Kind == Reject {
				t.Fatalf("%s: Template = %+v, %v", name, tpl, err)
			}
			if test.pieces {
				if _, err := gatherOf(r, snap, env, tpl, sql); err != nil {
					t.Fatal(err)
				}
			}
		}
		if used := r.CacheSize(); used > config.CacheEntries || used < config.CacheEntries/2 {
			t.Errorf("%s: CacheSize() = %d, want nearly %d", name, used, config.CacheEntries)
		}
		full := liveBytes()
		r.cache.entries.InvalidateAll()
		r.cache.entries.CleanUp()
		held := full - liveBytes()
		if held > bound*5/4 || held < bound/5 {
			t.Errorf("%s: the full cache keeps %d bytes alive, want about %d", name, held, bound)
		}
		runtime.KeepAlive(r)
	}
}

func TestForgetBefore(t *testing.T) {
	r := newTestRouter(t, DefaultConfig())
	plan := func(version uint64) *Template {
		tpl, err := r.Template(&topology.Snapshot{Schema: &topology.Schema{Version: version}}, &Env{StdStrings: true}, "SELECT 1", new(Scratch))
		if err != nil {
			t.Fatal(err)
		}
		return tpl
	}
	old, current, newer := plan(1), plan(2), plan(3)
	r.ForgetBefore(2)
	if plan(1) == old || plan(2) != current || plan(3) != newer {
		t.Error("ForgetBefore(2) must drop the plan for version 1, and keep those for 2 and 3")
	}
}
