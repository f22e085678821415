package tracing

import (
	"context"
	"io"
	"log/slog"
	"net/http"
	"net/http/httptest"
	"sync"
	"testing"
	"time"

	"go.uber.org/goleak"

	"shardproxy/proxy/tracing/tracingtest"
)

func TestMain(m *testing.M) { goleak.VerifyTestMain(m) }

// start runs a Tracer. stop ends it, and waits for Run.
func start(t *testing.T, endpoint string) (tracer *Tracer, stop func()) {
	tracer = New(Config{Endpoint: endpoint, Header: http.Header{"Authorization": {"Bearer t"}}, Service: "shop", Log: slog.New(slog.DiscardHandler)})
	ctx, cancel := context.WithCancel(context.Background())
	var wg sync.WaitGroup
	wg.Go(func() { _ = tracer.Run(ctx) })
	stop = func() { cancel(); wg.Wait() }
	t.Cleanup(stop)
	return tracer, stop
}

func TestLastSpansAreSent(t *testing.T) {
	collector := tracingtest.NewCollector(t)
	tracer, stop := start(t, collector.URL)
	now := time.Now()
	tracer.Record(&Round{
		Operation: "SELECT", User: "caf\xe9", Start: now, End: now.Add(time.Second),
		Visits: []Visit{{Shard: "s1", Address: "[::1]:5433", Replica: true, Start: now, End: now, Code: "22012"}},
	})
	stop()
	round, visit := collector.Next(), collector.Next()
	if len(round.Trace) != 32 || round.Parent != "" || round.End-round.Start != 1e9 || round.Failed || round.Attributes["user.name"] != "caf\uFFFD" ||
		round.Attributes["service.name"] != "shop" || round.Header.Get("Authorization") != "Bearer t" {
		t.Errorf("the span of the round = %+v", round)
	}
	if a := visit.Attributes; visit.Trace != round.Trace || visit.Parent != round.ID || !visit.Failed ||
		a["server.address"] != "::1" || a["server.port"] != "5433" || a["shardproxy.role"] != "replica" {
		t.Errorf("the span of the visit = %+v", visit)
	}
}

// TestCollectorThatHangs: Record never waits, and neither does the end of the process.
func TestCollectorThatHangs(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(_ http.ResponseWriter, r *http.Request) {
		_, _ = io.Copy(io.Discard, r.Body)
		<-r.Context().Done()
	}))
	defer server.Close()
	tracer, stop := start(t, server.URL)
	for range 4 * queueMax {
		tracer.Record(&Round{})
	}
	stop()
	if sent, failed, dropped := tracer.Counts(); sent != 0 || failed == 0 || dropped == 0 {
		t.Errorf("Counts() = %d, %d, %d, want none sent, some failed and some dropped", sent, failed, dropped)
	}
}

func TestRedirectIsNotFollowed(t *testing.T) {
	server := httptest.NewServer(http.RedirectHandler(tracingtest.NewCollector(t).URL, http.StatusTemporaryRedirect))
	defer server.Close()
	tracer, stop := start(t, server.URL)
	tracer.Record(&Round{})
	stop()
	if sent, failed, _ := tracer.Counts(); sent != 0 || failed != 1 {
		t.Errorf("Counts() = %d sent and %d failed, want 0 and 1", sent, failed)
	}
}

func TestRejectedSpansFail(t *testing.T) {
	server := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, _ *http.Request) {
		_, _ = io.WriteString(w, "\x0a\x02\x08\x01") // partial_success { rejected_spans: 1 }
	}))
	defer server.Close()
	tracer, stop := start(t, server.URL)
	tracer.Record(&Round{Visits: make([]Visit, 2)})
	stop()
	if sent, failed, _ := tracer.Counts(); sent != 2 || failed != 1 {
		t.Errorf("Counts() = %d sent and %d failed, want 2 and 1", sent, failed)
	}
}
