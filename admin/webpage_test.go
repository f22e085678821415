package admin

import (
	"context"
	"html"
	"net/http"
	"net/http/httptest"
	"regexp"
	"slices"
	"strings"
	"testing"
	"testing/synctest"
	"time"

	"shardproxy/admin/page"
	"shardproxy/operate/doctor"
	"shardproxy/proxy/backend"
	"shardproxy/proxy/cluster"
	"shardproxy/topology/gossip"
	"shardproxy/topology/topologytest"
)

// pageOf returns the page for a user whose password is right: its status, its size, and its words without the markup.
func pageOf(t *testing.T, c *Console, user, query string) (status, size int, words string) {
	t.Helper()
	r := httptest.NewRequestWithContext(t.Context(), http.MethodGet, "/"+query, nil)
	r.SetBasicAuth(user, "right")
	w := httptest.NewRecorder()
	c.Page(page.Anywhere, func(context.Context, page.Login) error { return nil }).ServeHTTP(w, r)
	words = html.UnescapeString(regexp.MustCompile(`<[^>]*>`).ReplaceAllString(w.Body.String(), " "))
	return w.Code, w.Body.Len(), strings.Join(strings.Fields(words), " ")
}

func TestPageShowsTheConsolesTables(t *testing.T) {
	src, cfg := newFixed(t), testConfig()
	cfg.Heat = heatOf(t, src.snapshot, "SELECT * FROM users WHERE id = 2", "SELECT 'secret' FROM users")
	c := NewConsole(cfg, src)
	if status, _, _ := pageOf(t, c, "app", ""); status != http.StatusUnauthorized {
		t.Errorf("a user without a role gets the status %d, want 401", status)
	}
	_, _, words := pageOf(t, c, "watcher", "")
	for _, want := range []string{
		"2 clients waiting", "1 of 3 nodes down", "2 shards 3 ranges · epoch 7", "s1 active 2 75.00% 100.0%",
		"10.0.1.1:5433/app s1 replica does not follow the primary 1,500 8,192 0 0 0", "shardctl node remove s1 10.0.1.1:5433/app",
		"10.0.0.2:5432 s2 app transaction 1 0 2 2.5", "2 public.users s1 100.0%", "0x0000000000000000 s1 100.0%",
		"SELECT $1 FROM users no condition", "1 2 50.00 50", "shardctl explain 'SELECT $1 FROM users'", "WHERE id = $1 keyed 1 50.00 50.00",
		"No key range is moving.",
	} {
		if !strings.Contains(words, want) {
			t.Errorf("the page lacks %q", want)
		}
	}
	if t.Failed() {
		t.Log(words)
	}
	if _, err := c.ask(t.Context(), "root", "UNIQUE MEND"); err == nil {
		t.Error("ask(UNIQUE MEND) = nil, want a refusal of what changes something")
	}
}

func TestPageOfManyShards(t *testing.T) {
	src := newFixed(t)
	src.snapshot, src.nodes = topologytest.New(t, topologytest.ScaleContent(10_000)), nil
	for _, s := range src.snapshot.Shards {
		for _, n := range s.Nodes {
			src.nodes = append(src.nodes, backend.NodeInfo{Node: n, Shard: s.Name})
		}
	}
	src.nodes[3*9000+1].Trouble = backend.Astray
	c := NewConsole(testConfig(), src)
	if _, size, words := pageOf(t, c, "root", ""); size > 200<<10 || !strings.Contains(words, "s009000 replica does not follow") {
		t.Errorf("the page has %d bytes, want at most 200 KiB, and the node in trouble:\n%s", size, words)
	}
	if _, _, words := pageOf(t, c, "root", "?shard=s007777"); !strings.Contains(words, "s007777 active") || strings.Contains(words, "s000000 active") {
		t.Errorf("the page for one shard lacks it, or lists another one:\n%s", words)
	}
}

func wantOnPage(t *testing.T, c *Console, want string) {
	t.Helper()
	if _, _, words := pageOf(t, c, "watcher", ""); !strings.Contains(words, want) {
		t.Errorf("the page lacks %q:\n%s", want, words)
	}
}

func TestPageKeepsAnHourOfRates(t *testing.T) {
	c := NewConsole(testConfig(), newFixed(t))
	wantOnPage(t, c, "The first figures come")
	from := cluster.Counters{Errors: map[string]int64{"40001": 4}}
	for rate := int64(100); rate > 0; rate-- {
		to := cluster.Counters{Rounds: 60 * rate, LatencySum: 90 * time.Millisecond, Waited: 2 * time.Minute, Errors: map[string]int64{"40001": 6, "23505": 1}}
		c.addRates(ratesOf(from, to, time.Minute))
	}
	wantOnPage(t, c, "1 queries a second peak 60 1.50 ms a query peak 1.50 2.00 clients waiting peak 2.00 3 errors a minute")
}

func TestPageListsProxiesInTroubleFirst(t *testing.T) {
	cfg, peers := testConfig(), slices.Repeat([]gossip.Peer{{Name: "well", Map: gossip.MapState{Epoch: 7}}}, 1000)
	peers[500] = gossip.Peer{Name: "behind", Addr: "b:1", Map: gossip.MapState{Epoch: 6}, Version: "1.2"}
	peers[900] = gossip.Peer{Name: "gone", Addr: "g:1", Status: gossip.PeerDead}
	cfg.Peers = func() []gossip.Peer { return peers }
	c := NewConsole(cfg, newFixed(t))
	wantOnPage(t, c, "Last heard behind b:1 alive 6 1.2 – gone g:1 dead – – well")
	wantOnPage(t, c, "The 12 most urgent of 1000")
}

func TestPageShowsTheDoctorsLastFindings(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		cfg, results := testConfig(), make(chan error, 1)
		cfg.Doctor = func(context.Context, doctor.Care) ([]doctor.Finding, error) { // a run too many is a deadlock
			return []doctor.Finding{
				{Check: "catalog", Status: doctor.OK, Detail: "well"},
				{Check: "peers", Status: doctor.Warning, Detail: "late"},
				{Check: "schema", Subject: "s2", Status: doctor.Error, Detail: "differs", Hint: "mend it"},
			}, <-results
		}
		c := NewConsole(cfg, newFixed(t))
		go func() { _ = c.Run(t.Context()) }()
		results <- nil
		_, _ = c.examiner.examine(t.Context(), doctor.Deep)
		wantOnPage(t, c, "has not examined")

		c.examiner.request()
		c.examiner.request()
		wantOnPage(t, c, "The doctor is at work.")
		results <- nil
		time.Sleep(90 * time.Second)
		wantOnPage(t, c, "Findings of 1m30s ago. Check Status Finding schema s2 error differs mend it peers warning late A finding")

		results <- context.DeadlineExceeded
		c.examiner.request()
		synctest.Wait()
		wantOnPage(t, c, "1m30s ago. The last run did not finish: context deadline exceeded. Check")
	})
}
