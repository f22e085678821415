package cluster

import (
	"strconv"
	"strings"
	"testing"

	"shardproxy/proxy/backend"
	"shardproxy/router"
	"shardproxy/topology"
)

func TestSettingsAreBoundedByBytes(t *testing.T) {
	const large = memoBytesMax / 10
	var envs Envs
	var defaults Defaults
	var keeper SchemaKeeper
	for i := range 30 {
		text := strings.Repeat("x", large) + strconv.Itoa(i)
		settings := backend.NoSettings.With("search_path", text)
		if env := envs.Of(&defaults, settings, "app", false); env != envs.Of(&defaults, settings, "app", false) {
			t.Fatalf("equal settings got two Envs after %d others", i)
		}
		envs.Holding(&router.Env{}, &topology.Temporaries{Text: strconv.Itoa(i), Objects: map[string]*topology.Table{"v": {Definition: text}}})
		if _, err := defaults.Logins.Of(settings, func() (*Login, error) { return &Login{Settings: settings}, nil }); err != nil {
			t.Fatal(err)
		}
		keeper.Statement(text)
		queries := 0
		for range keeper.queries.Range {
			queries++
		}
		for name, n := range map[string]int{
			"Envs": len(envs.byID.of), "temporary Envs": len(envs.temporary.of), "logins": len(defaults.Logins.known.of), "queries": queries,
		} {
			if n < 1 || n > memoBytesMax/large {
				t.Fatalf("%d %s of %d bytes are held, want 1 to %d", n, name, large, memoBytesMax/large)
			}
		}
	}
}

func TestMemoIsBoundedByEntries(t *testing.T) {
	var m memo[int]
	for i := range memoMax + 1 {
		m.put(strconv.Itoa(i), i, 8)
	}
	m.put("too large", 0, memoBytesMax)
	if len(m.of) != 1 || m.of[strconv.Itoa(memoMax)] != memoMax {
		t.Errorf("the memo has %d entries, want only the one that came when it was full", len(m.of))
	}
}
