package tracing

import (
	"context"
	"encoding/binary"
	"math/rand/v2"
	"net"
	"strconv"
	"strings"
	"time"

	"go.opentelemetry.io/otel/propagation"
	"go.opentelemetry.io/otel/trace"
	commonpb "go.opentelemetry.io/proto/slim/otlp/common/v1"
	tracepb "go.opentelemetry.io/proto/slim/otlp/trace/v1"
)

// Caller is the span of the application that has sent a statement. The zero value stands for none.
type Caller struct{ span trace.SpanContext }

// ParseCaller reads the two values of a W3C trace context. It returns no caller if traceparent is not valid.
func ParseCaller(traceparent, tracestate string) Caller {
	values := propagation.MapCarrier{"traceparent": traceparent, "tracestate": strings.Clone(tracestate)} // the result keeps parts of it
	return Caller{trace.SpanContextFromContext(propagation.TraceContext{}.Extract(context.Background(), values))}
}

// Known reports whether there is a caller.
func (c Caller) Known() bool { return c.span.IsValid() }

// Sampled reports whether the application records the trace.
func (c Caller) Sampled() bool { return c.span.IsSampled() }

// Round is what a trace tells of one round of a client. It must have no literal, parameter or message of an error.
type Round struct {
	Caller         Caller
	Start, End     time.Time
	User, Database string
	Operation      string   // first word of the first statement
	Statements     []string // without literals and comments
	Code           string   // SQLSTATE of the error that the client got, or ""
	Shards         int      // how many it has used
	Visits         []Visit  // to these shards, or to the first of them
}

// Visit is the work of a round on one shard, from the first message to the last answer.
type Visit struct {
	Shard      string
	Address    string // host:port of the node
	Replica    bool
	Start, End time.Time
	Code       string // SQLSTATE of an error, or ""
}

// appendSpans appends the span of the round, and a child of it for each visit.
func (r *Round) appendSpans(spans []*tracepb.Span) []*tracepb.Span {
	round := newSpan(r.Operation, tracepb.Span_SPAN_KIND_SERVER, r.Start, r.End, r.Code,
		text("db.namespace", r.Database), text("db.operation.name", r.Operation), text("db.query.text", strings.Join(r.Statements, "; ")),
		text("user.name", r.User), number("shardproxy.shards", r.Shards))
	if r.Caller.Known() {
		id, parent := r.Caller.span.TraceID(), r.Caller.span.SpanID()
		round.TraceId, round.ParentSpanId, round.TraceState = id[:], parent[:], r.Caller.span.TraceState().String()
	} else {
		round.TraceId = append(newID(), newID()...)
	}
	spans = append(spans, round)
	for _, v := range r.Visits {
		host, portText, _ := net.SplitHostPort(v.Address)
		port, _ := strconv.Atoi(portText)
		role := "primary"
		if v.Replica {
			role = "replica"
		}
		child := newSpan("shard "+v.Shard, tracepb.Span_SPAN_KIND_CLIENT, v.Start, v.End, v.Code,
			text("shardproxy.shard", v.Shard), text("shardproxy.role", role), text("server.address", host), number("server.port", port))
		child.TraceId, child.ParentSpanId, child.TraceState = round.TraceId, round.SpanId, round.TraceState
		spans = append(spans, child)
	}
	return spans
}

func newSpan(name string, kind tracepb.Span_SpanKind, start, end time.Time, code string, attributes ...*commonpb.KeyValue) *tracepb.Span {
	s := &tracepb.Span{
		SpanId: newID(), Name: valid(name), Kind: kind, Flags: uint32(trace.FlagsSampled),
		StartTimeUnixNano: uint64(start.UnixNano()), EndTimeUnixNano: uint64(start.Add(end.Sub(start)).UnixNano()), // the wall clock may have jumped
		Attributes: append(attributes, text("db.system.name", "postgresql")),
	}
	if code != "" {
		s.Status = &tracepb.Status{Code: tracepb.Status_STATUS_CODE_ERROR}
		s.Attributes = append(s.Attributes, text("db.response.status_code", code), text("error.type", code))
	}
	return s
}

// newID returns 8 random bytes, which are not all zero.
func newID() []byte { return binary.BigEndian.AppendUint64(nil, max(rand.Uint64(), 1)) }

func text(key, value string) *commonpb.KeyValue {
	return &commonpb.KeyValue{Key: key, Value: &commonpb.AnyValue{Value: &commonpb.AnyValue_StringValue{StringValue: valid(value)}}}
}

func number(key string, value int) *commonpb.KeyValue {
	return &commonpb.KeyValue{Key: key, Value: &commonpb.AnyValue{Value: &commonpb.AnyValue_IntValue{IntValue: int64(value)}}}
}

// valid makes a text of a client fit for OTLP: one string that is not UTF-8 would spoil its whole batch.
func valid(s string) string { return strings.ToValidUTF8(s, "\uFFFD") }
