package admin

import (
	"crypto/ed25519"
	"crypto/rand"
	"crypto/x509"
	"encoding/json"
	"encoding/pem"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"
	"time"

	"shardproxy/changes/consumers"
	"shardproxy/proxy/cluster"
	"shardproxy/proxy/replay"
	"shardproxy/rebalance/coordinator"
	"shardproxy/wire"
)

// everything is a fixed state with the limits of a real cluster.
type everything struct {
	*fixed
	real *cluster.Cluster
}

func (e everything) Usage() []cluster.Usage      { return e.real.Usage() }
func (e everything) Limits() []cluster.LimitInfo { return e.real.Limits() }

// scrapeAll returns the series that Prometheus has of a proxy with a catalog, gossip, a move, TLS and traces.
func scrapeAll(t *testing.T) map[string]labelSet {
	f := newFixed(t)
	f.counters.Reads = map[string]int64{"replica": 1}
	f.live.ServerTLS = trustedUntil(t, morning)
	cfg := cluster.Config{Fixed: cluster.Fixed{Topology: f.snapshot}, Live: *f.live}
	cfg.Router.CacheEntries, cfg.Router.MaxTokens, cfg.Router.MaxBytes = 100, 100, 1000
	shared, err := cluster.New(cfg)
	if err != nil {
		t.Fatal(err)
	}
	registry := NewRegistry(everything{f, shared})
	AddVersion(registry, "1.2.3")
	AddCatalog(registry, func() string { return "the catalog does not answer" })
	AddTraces(registry, func() (int64, int64, int64) { return 1, 2, 3 })
	AddGossip(registry, &rings{}, f)
	AddJournal(registry, func() *replay.State { return new(replay.State) })
	AddStreams(registry, func() []consumers.Summary {
		return []consumers.Summary{{Consumer: "warehouse", Behind: 5, Retained: 7, Overfull: "s1", Gone: []string{"s2", "s3"}}}
	})
	AddGain(registry, measured{f})
	AddAutoPlacement(registry, func() (int64, int64) { return 1, 2 })
	AddMoves(registry, func() []coordinator.Status { return []coordinator.Status{{}} }, func() int64 { return 2 })
	url, _ := httpServer(t, HTTPConfig{Metrics: registry})
	_, text := get(t, url+"/metrics")
	for _, want := range []string{
		`shardproxy_build_info{version="1.2.3"} 1`, `shardproxy_catalog_up 0`, `shardproxy_moves_stalled 2`, `shardproxy_trace_spans_total{result="dropped"} 3`,
		`shardproxy_stream_behind_bytes{consumer="warehouse"} 5`, `shardproxy_stream_retained_bytes{consumer="warehouse"} 7`,
		`shardproxy_stream_lost_shards{consumer="warehouse"} 2`, `shardproxy_stream_alarm{consumer="warehouse",reason="lost",shard="s2"} 1`,
		`shardproxy_gain{of="cluster"} 1.5`, `shardproxy_table_alarm{reason="large",table="public.countries"} 1`,
		`shardproxy_certificate_expiry_timestamp_seconds{setting="server_tls.root_cert"} 1.7726112e+09`,
	} {
		if !strings.Contains(text, "\n"+want+"\n") {
			t.Errorf("a scrape has no %s", want)
		}
	}
	series := make(map[string]labelSet)
	label := regexp.MustCompile(`(\w+)="([^"]*)"`)
	for _, line := range regexp.MustCompile(`(?m)^(\w+)(.*)`).FindAllStringSubmatch(text+"up 1", -1) {
		if series[line[1]] == nil {
			series[line[1]] = labelSet{"job": {"shardproxy"}, "instance": {"proxy"}}
		}
		for _, l := range label.FindAllStringSubmatch(line[2], -1) {
			series[line[1]][l[1]] = append(series[line[1]][l[1]], l[2])
		}
	}
	return series
}

// trustedUntil returns a configuration whose CA expires at end.
func trustedUntil(t *testing.T, end time.Time) *wire.ClientTLS {
	key := ed25519.NewKeyFromSeed(make([]byte, ed25519.SeedSize))
	ca := &x509.Certificate{NotAfter: end}
	der, err := x509.CreateCertificate(rand.Reader, ca, ca, key.Public(), key)
	if err != nil {
		t.Fatal(err)
	}
	file := filepath.Join(t.TempDir(), "ca.crt")
	if err := os.WriteFile(file, pem.EncodeToMemory(&pem.Block{Type: "CERTIFICATE", Bytes: der}), 0o600); err != nil {
		t.Fatal(err)
	}
	c, err := wire.LoadClientTLS(wire.ClientTLSFiles{Mode: wire.SSLVerifyCA, RootCert: file})
	if err != nil {
		t.Fatal(err)
	}
	return c
}

// labelInText matches a label in a legend of Grafana, or in an annotation of an alert.
var labelInText = regexp.MustCompile(`\{\{(?: \$labels\.)?(\w+)`)

// checkQuery checks a query, and that its result has the labels which text names.
func checkQuery(t *testing.T, series map[string]labelSet, query, text string) {
	t.Helper()
	labels, err := labelsOfQuery(strings.ReplaceAll(query, "$__rate_interval", "1m"), series)
	if err != nil {
		t.Errorf("%s: %v", query, err)
		return
	}
	for _, name := range labelInText.FindAllStringSubmatch(text, -1) {
		if labels[name[1]] == nil {
			t.Errorf("%s: the result has no label %s", query, name[1])
		}
	}
}

func TestBoard(t *testing.T) {
	text, err := os.ReadFile("../configs/grafana-board.json")
	if err != nil {
		t.Fatal(err)
	}
	var board struct {
		Templating struct {
			List []struct{ Name, Type, Query string }
		}
		Panels []struct {
			Type, Title string
			Datasource  struct{ UID string }
			Targets     []struct{ Expr, LegendFormat string }
		}
	}
	if err := json.Unmarshal(text, &board); err != nil || len(board.Panels) == 0 {
		t.Fatalf("the board has %d panels: %v", len(board.Panels), err)
	}
	series, variables := scrapeAll(t), map[string]bool{"__rate_interval": true, "__all": true}
	for _, v := range board.Templating.List {
		if variables[v.Name] = true; v.Type == "query" {
			query, label, _ := strings.Cut(strings.TrimPrefix(v.Query, "label_values("), ", ")
			checkQuery(t, series, query, "{{"+label)
		}
	}
	for _, name := range regexp.MustCompile(`\$\{?(\w+)`).FindAllStringSubmatch(string(text), -1) {
		if !variables[name[1]] {
			t.Errorf("the board has no variable %s", name[1])
		}
	}
	for _, p := range board.Panels {
		if p.Type != "row" && (len(p.Targets) == 0 || p.Datasource.UID != "${datasource}") {
			t.Errorf("panel %q has %d queries to %q, want some to the variable datasource", p.Title, len(p.Targets), p.Datasource.UID)
		}
		for _, target := range p.Targets {
			checkQuery(t, series, target.Expr, target.LegendFormat)
		}
	}
}

func TestAlertRules(t *testing.T) {
	text, err := os.ReadFile("../configs/prometheus-alerts.yml")
	if err != nil {
		t.Fatal(err)
	}
	series, rules := scrapeAll(t), strings.Split(string(text), "- alert: ")[1:]
	if len(rules) == 0 {
		t.Fatal("the file has no rule")
	}
	for _, rule := range rules {
		_, rest, _ := strings.Cut(rule, "expr: ")
		query, annotations, _ := strings.Cut(rest, "\n")
		checkQuery(t, series, query, annotations)
	}
}

func TestWrongQueriesAreFound(t *testing.T) {
	series := map[string]labelSet{"m": {"a": {"x"}}}
	for _, query := range []string{
		``, `n`, `m{b="x"}`, `m{a="y"}`, `m{a=x}`, `m[5m]`, `rate(m)`, `rate(m[5])`, `sum(m`, `sum(m))`, `sum by (b) (m)`, `m / sum(m)`, `m and 1`,
		`topk(m)`, `time(1)`, `histogram_quantile(0.5, m)`, `m m`,
	} {
		if _, err := labelsOfQuery(query, series); err == nil {
			t.Errorf("labelsOfQuery(%q) finds no fault", query)
		}
	}
}
