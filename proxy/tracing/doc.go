// Package tracing sends sampled rounds to an OpenTelemetry collector, by OTLP over HTTP.
//
//	session ── Record ──► queue ── Run ──► batch of spans ── POST ──► collector
//	                        └ full: the round is dropped, and counted
//
// It is the only package that imports OpenTelemetry, and takes from it the W3C trace context and the messages of OTLP.
// It does without the SDK and its exporter: they bring gRPC, and read OTEL_* variables beside the configuration.
package tracing
