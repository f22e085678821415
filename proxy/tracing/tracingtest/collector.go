// Package tracingtest has a collector of traces for tests.
package tracingtest

import (
	"encoding/hex"
	"io"
	"net/http"
	"net/http/httptest"
	"strconv"
	"testing"
	"time"

	tracepb "go.opentelemetry.io/proto/slim/otlp/trace/v1"
	"google.golang.org/protobuf/proto"
)

// Span is a span as the collector got it. Ids are in hexadecimal.
type Span struct {
	Trace, ID, Parent, State, Name string
	Start, End                     uint64
	Failed                         bool
	Attributes                     map[string]string // with those of its resource
	Header                         http.Header       // of its request
	Request                        string            // all bytes of its request
}

// Collector takes OTLP over HTTP on a free port of the loopback address.
type Collector struct {
	URL   string
	t     *testing.T
	spans chan Span
}

// NewCollector starts a Collector, which ends with the test.
func NewCollector(t *testing.T) *Collector {
	c := &Collector{t: t, spans: make(chan Span, 10_000)}
	server := httptest.NewServer(http.HandlerFunc(c.take))
	t.Cleanup(server.Close)
	c.URL = server.URL + "/v1/traces"
	return c
}

func (c *Collector) take(_ http.ResponseWriter, r *http.Request) {
	body, err := io.ReadAll(r.Body)
	if err != nil {
		return // the sender has given up
	}
	var data tracepb.TracesData
	if err := proto.Unmarshal(body, &data); err != nil || r.URL.Path != "/v1/traces" || r.Header.Get("Content-Type") != "application/x-protobuf" {
		c.t.Errorf("the collector got %s %s with %v: %v", r.Method, r.URL, r.Header, err)
	}
	request := string(body)
	for _, of := range data.ResourceSpans {
		for _, s := range of.ScopeSpans[0].Spans {
			attributes := make(map[string]string)
			for _, a := range append(s.Attributes, of.Resource.Attributes...) {
				if attributes[a.Key] = a.Value.GetStringValue(); a.Value.GetIntValue() != 0 {
					attributes[a.Key] = strconv.FormatInt(a.Value.GetIntValue(), 10)
				}
			}
			c.spans <- Span{
				Trace: hex.EncodeToString(s.TraceId), ID: hex.EncodeToString(s.SpanId), Parent: hex.EncodeToString(s.ParentSpanId), State: s.TraceState,
				Name: s.Name, Start: s.StartTimeUnixNano, End: s.EndTimeUnixNano, Failed: s.Status.GetCode() == tracepb.Status_STATUS_CODE_ERROR,
				Attributes: attributes, Header: r.Header, Request: request,
			}
		}
	}
}

// Next waits for the next span.
func (c *Collector) Next() Span {
	c.t.Helper()
	select {
	case s := <-c.spans:
		return s
	case <-time.After(time.Minute):
		c.t.Fatal("the collector got no span within a minute")
		return Span{}
	}
}
