package tracing

import (
	"bytes"
	"context"
	"errors"
	"fmt"
	"io"
	"log/slog"
	"maps"
	"math/rand/v2"
	"net/http"
	"net/url"
	"sync/atomic"
	"time"

	collectorpb "go.opentelemetry.io/proto/slim/otlp/collector/trace/v1"
	commonpb "go.opentelemetry.io/proto/slim/otlp/common/v1"
	resourcepb "go.opentelemetry.io/proto/slim/otlp/resource/v1"
	tracepb "go.opentelemetry.io/proto/slim/otlp/trace/v1"
	"google.golang.org/protobuf/proto"
)

const (
	// VisitsMax bounds the children of a round: a statement may use 100,000 shards.
	VisitsMax = 128

	queueMax    = 2048 // rounds; 30 MB if each is as large as it can be, mostly 1 MB
	batchSpans  = 512  // so many spans are sent at once; collectors take 4 MB
	batchEvery  = time.Second
	sendTime    = 5 * time.Second
	lastTime    = time.Second // for the last spans, when the process ends
	responseMax = 64 << 10    // bytes
)

// Config says where spans go, and how many.
type Config struct {
	Endpoint string      // the whole URL, such as http://127.0.0.1:4318/v1/traces
	Header   http.Header // of each request
	OneIn    int         // of so many rounds without a caller, one is traced; 0: none

	Service, Instance, Version string // name the proxy in its spans
	Log                        *slog.Logger
}

// Tracer takes rounds from sessions and sends them. No session ever waits for it.
type Tracer struct {
	cfg     Config
	client  *http.Client
	queue   chan *Round
	failing bool // the last request has failed; only Run uses it

	sent, failed, dropped atomic.Int64
}

// New makes a Tracer that sends nothing before Run.
func New(cfg Config) *Tracer {
	return &Tracer{cfg: cfg, queue: make(chan *Round, queueMax), client: &http.Client{
		// Spans and credentials go to the endpoint only: to no proxy of the environment, and to no address of a redirect.
		Transport:     &http.Transport{IdleConnTimeout: time.Minute},
		CheckRedirect: func(*http.Request, []*http.Request) error { return http.ErrUseLastResponse },
	}}
}

// Draw reports, by chance, whether a round without a caller is to be traced.
func (t *Tracer) Draw() bool { return t.cfg.OneIn > 0 && rand.IntN(t.cfg.OneIn) == 0 }

// Record takes a round that has ended, or drops it if too many wait. The caller must not use r any more.
func (t *Tracer) Record(r *Round) {
	select {
	case t.queue <- r:
	default:
		t.dropped.Add(int64(1 + len(r.Visits)))
	}
}

// Counts returns how many spans the collector has taken, how many were in requests that failed, and how many found the
// queue full.
func (t *Tracer) Counts() (sent, failed, dropped int64) {
	return t.sent.Load(), t.failed.Load(), t.dropped.Load()
}

// Run sends spans until ctx ends. Then it tries for a moment to send those that are left.
func (t *Tracer) Run(ctx context.Context) error {
	defer t.client.CloseIdleConnections()
	sending, stop := context.WithCancel(context.WithoutCancel(ctx))
	defer stop()
	defer context.AfterFunc(ctx, func() { time.AfterFunc(lastTime, stop) })()
	tick := time.NewTicker(batchEvery)
	defer tick.Stop()
	var batch []*tracepb.Span
	for {
		select {
		case r := <-t.queue:
			if batch = r.appendSpans(batch); len(batch) < batchSpans {
				continue
			}
		case <-tick.C:
		case <-ctx.Done():
			if len(t.queue) > 0 && sending.Err() == nil {
				continue
			}
			t.send(sending, batch)
			return ctx.Err()
		}
		t.send(sending, batch)
		batch = nil
	}
}

// send sends a batch once. The log gets one line when requests begin to fail, and one when they succeed again.
func (t *Tracer) send(ctx context.Context, batch []*tracepb.Span) {
	if len(batch) == 0 {
		return
	}
	sent, err := t.post(ctx, batch)
	switch {
	case err != nil && !t.failing:
		t.cfg.Log.Warn("the collector of traces takes no spans", "error", err)
	case err == nil && t.failing:
		t.cfg.Log.Info("the collector of traces takes spans again")
	}
	t.failing = err != nil
	t.sent.Add(sent)
	t.failed.Add(int64(len(batch)) - sent)
}

// post returns how many spans the collector has accepted.
func (t *Tracer) post(ctx context.Context, batch []*tracepb.Span) (int64, error) {
	body, err := proto.Marshal(&tracepb.TracesData{ResourceSpans: []*tracepb.ResourceSpans{{ // the same bytes as an ExportTraceServiceRequest
		Resource: &resourcepb.Resource{Attributes: []*commonpb.KeyValue{
			text("service.name", t.cfg.Service), text("service.instance.id", t.cfg.Instance), text("service.version", t.cfg.Version),
		}},
		ScopeSpans: []*tracepb.ScopeSpans{{Scope: &commonpb.InstrumentationScope{Name: "shardproxy"}, Spans: batch}},
	}}})
	if err != nil {
		return 0, err
	}
	ctx, cancel := context.WithTimeout(ctx, sendTime)
	defer cancel()
	request, err := http.NewRequestWithContext(ctx, http.MethodPost, t.cfg.Endpoint, bytes.NewReader(body))
	if err != nil {
		return 0, err
	}
	maps.Copy(request.Header, t.cfg.Header)
	request.Header.Set("Content-Type", "application/x-protobuf")
	response, err := t.client.Do(request)
	if failed, ok := errors.AsType[*url.Error](err); ok {
		return 0, failed.Err // without the URL, which may have a token
	} else if err != nil {
		return 0, err
	}
	defer response.Body.Close()
	body, _ = io.ReadAll(io.LimitReader(response.Body, responseMax))
	if response.StatusCode/100 != 2 {
		return 0, fmt.Errorf("it answers %s", response.Status)
	}
	var answer collectorpb.ExportTraceServiceResponse
	_ = proto.Unmarshal(body, &answer) // an answer that cannot be read rejects nothing
	return max(int64(len(batch))-max(answer.GetPartialSuccess().GetRejectedSpans(), 0), 0), nil
}
