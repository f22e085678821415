package admin

import (
	"context"
	"io"
	"log/slog"
	"net"
	"net/http"
	"os"
	"strconv"
	"strings"
	"sync/atomic"
	"testing"

	"github.com/google/go-cmp/cmp"
	"github.com/prometheus/client_golang/prometheus"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/cluster"
	"shardproxy/topology"
)

// httpServer starts an HTTP. stop ends it and returns the result of Serve.
func httpServer(t *testing.T, cfg HTTPConfig) (url string, stop func() error) {
	t.Helper()
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	cfg.Log = slog.New(slog.DiscardHandler)
	if cfg.Metrics == nil {
		cfg.Metrics = NewRegistry(newFixed(t))
	}
	ctx, cancel := context.WithCancel(context.Background())
	done := make(chan error, 1)
	go func() { done <- NewHTTP(cfg).Serve(ctx, listener) }()
	stop = func() error {
		cancel()
		err := <-done
		done <- err
		return err
	}
	t.Cleanup(func() { _ = stop(); http.DefaultClient.CloseIdleConnections() })
	return "http://" + listener.Addr().String(), stop
}

func get(t *testing.T, url string) (status int, body string) {
	t.Helper()
	request, err := http.NewRequestWithContext(testContext(t), http.MethodGet, url, nil)
	if err != nil {
		t.Fatal(err)
	}
	response, err := http.DefaultClient.Do(request)
	if err != nil {
		t.Fatal(err)
	}
	defer response.Body.Close()
	text, err := io.ReadAll(response.Body)
	if err != nil {
		t.Fatal(err)
	}
	return response.StatusCode, string(text)
}

// TestMetrics compares a scrape with testdata/metrics.txt. The pedantic registry checks that each metric is
// described, and that none comes twice.
func TestMetrics(t *testing.T) {
	registry := prometheus.NewPedanticRegistry()
	registry.MustRegister(NewCollector(newFixed(t), false))
	url, _ := httpServer(t, HTTPConfig{Metrics: registry})
	status, got := get(t, url+"/metrics")
	if status != http.StatusOK {
		t.Fatalf("GET /metrics = status %d, want 200: %s", status, got)
	}
	const file = "testdata/metrics.txt"
	if *update {
		if err := os.WriteFile(file, []byte(got), 0o644); err != nil {
			t.Fatal(err)
		}
	}
	want, err := os.ReadFile(file)
	if err != nil {
		t.Fatal(err)
	}
	if diff := cmp.Diff(string(want), got); diff != "" {
		t.Errorf("GET /metrics (-want +got):\n%s", diff)
	}
}

func TestHistogram(t *testing.T) {
	count, buckets := histogram([]int64{1, 0, 5, 7}) // below 1, 2 and 4 µs, and above
	if want := map[float64]uint64{1e-6: 1, 2e-6: 1, 4e-6: 6}; count != 13 || !cmp.Equal(buckets, want) {
		t.Errorf("histogram = %d, %v, want 13, %v", count, buckets, want)
	}
}

func TestRegistryOfProcess(t *testing.T) {
	url, _ := httpServer(t, HTTPConfig{})
	_, body := get(t, url+"/metrics")
	for _, name := range []string{"shardproxy_epoch 7", "go_goroutines ", "process_resident_memory_bytes "} {
		if !strings.Contains(body, "\n"+name) {
			t.Errorf("GET /metrics has no %s", name)
		}
	}
}

// TestOddLabels: a name that is not valid UTF-8 does not make the scrape fail.
func TestOddLabels(t *testing.T) {
	src := newFixed(t)
	src.pools[0].Key.User = "caf\xe9"
	url, _ := httpServer(t, HTTPConfig{Metrics: NewRegistry(src)})
	if status, body := get(t, url+"/metrics"); status != http.StatusOK || !strings.Contains(body, "user=\"caf\uFFFD\"") {
		t.Errorf("GET /metrics with a name in Latin-1 = status %d, want 200 and a replaced letter: %.500s", status, body)
	}
}

func TestHealth(t *testing.T) {
	var reasons atomic.Pointer[[]string]
	reasons.Store(&[]string{"no shard answers yet", "draining"})
	url, stop := httpServer(t, HTTPConfig{NotReady: func() []string { return *reasons.Load() }})
	check := func(path string, wantStatus int, want string) {
		t.Helper()
		if status, body := get(t, url+path); status != wantStatus || body != want {
			t.Errorf("GET %s = %d %q, want %d %q", path, status, body, wantStatus, want)
		}
	}
	check("/healthz", 200, "ok\n")
	check("/readyz", 503, "no shard answers yet\ndraining\n")
	reasons.Store(&[]string{})
	check("/readyz", 200, "ready\n")
	check("/debug/pprof/", 404, "404 page not found\n")
	if err := stop(); err != context.Canceled {
		t.Errorf("Serve = %v, want context.Canceled", err)
	}
	if conn, err := net.Dial("tcp", strings.TrimPrefix(url, "http://")); err == nil {
		conn.Close()
		t.Error("the address still accepts connections after Serve has returned")
	}
}

func TestPprof(t *testing.T) {
	url, _ := httpServer(t, HTTPConfig{Pprof: true})
	if status, body := get(t, url+"/debug/pprof/goroutine?debug=1"); status != 200 || !strings.Contains(body, "goroutine profile") {
		t.Errorf("GET /debug/pprof/goroutine = %d %.100s, want 200 and a profile", status, body)
	}
}

func TestRunNeedsItsAddress(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	h := NewHTTP(HTTPConfig{Address: listener.Addr().String(), Metrics: prometheus.NewRegistry(), Log: slog.New(slog.DiscardHandler)})
	if err := h.Run(testContext(t)); err == nil || !strings.Contains(err.Error(), "in use") {
		t.Errorf("Run on an address in use = %v, want an error that says so", err)
	}
}

// TestServeEndsWithListener: Serve returns an error when other code closes the listener.
func TestServeEndsWithListener(t *testing.T) {
	listener, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	listener.Close()
	h := NewHTTP(HTTPConfig{Metrics: prometheus.NewRegistry(), Log: slog.New(slog.DiscardHandler)})
	if err := h.Serve(testContext(t), listener); err == nil || err == context.Canceled {
		t.Errorf("Serve with a closed listener = %v, want its error", err)
	}
}

// TestManyShards: the size of a scrape is bounded for any number of shards. /metrics?detail=all has the metrics that
// it leaves out.
func TestManyShards(t *testing.T) {
	const shards = 5_000
	src := newFixed(t)
	src.nodes, src.shards = nil, nil
	for i := range shards {
		name := "s" + strconv.Itoa(i)
		node := topology.Node{Host: name, Port: 5432, Database: "app"}
		src.nodes = append(src.nodes, backend.NodeInfo{Node: node, Shard: name})
		src.shards = append(src.shards, &cluster.ShardStats{Name: name})
		src.pools = append(src.pools, backend.Stats{Key: backend.Key{Address: node.Address(), Database: "app", User: "app"}})
	}
	ill := &src.nodes[shards-1]
	ill.Trouble = backend.Silent
	url, _ := httpServer(t, HTTPConfig{Metrics: NewRegistry(src), Details: NewDetails(src)})
	_, text := get(t, url+"/metrics")
	if lines := strings.Count(text, "\n"); lines > 20_000 {
		t.Errorf("a scrape has %d lines, want at most 20,000", lines)
	}
	for _, want := range []string{
		`shardproxy_node_up{database="app",node="` + ill.Address() + `",shard="` + ill.Shard + `"} 0`,
		`shardproxy_metrics_left_out{of="nodes"} 4999`,
		`shardproxy_metrics_left_out{of="shard_rounds"} 4744`,
	} {
		if !strings.Contains(text, want) {
			t.Errorf("a scrape has no %s", want)
		}
	}
	_, text = get(t, url+"/metrics?detail=all")
	if n := strings.Count(text, "\nshardproxy_node_up{"); n != shards {
		t.Errorf("the details have the metrics of %d nodes, want %d", n, shards)
	}
}
