package main

import (
	"log/slog"
	"net/http"
	"os"

	"shardproxy/internal/config"
	"shardproxy/internal/version"
	"shardproxy/proxy/tracing"
)

// newTracer returns the tracer of a configuration that has passed Check, nil if traces are off.
func newTracer(c *config.Traces, log *slog.Logger) *tracing.Tracer {
	if c.Endpoint == "" {
		return nil
	}
	header := make(http.Header)
	for _, line := range c.Headers {
		name, value, _ := config.ReadHeader(line)
		header.Add(name, value)
	}
	host, _ := os.Hostname() // spans are useful without it
	return tracing.New(tracing.Config{
		Endpoint: c.Endpoint, Header: header, OneIn: c.OneIn, Service: c.ServiceName, Instance: host, Version: version.Text(), Log: log,
	})
}
