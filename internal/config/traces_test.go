package config

import "testing"

func TestTraces(t *testing.T) {
	for _, c := range []struct {
		endpoint string
		header   Secret
		problem  string
	}{
		{"https://collector.example/v1/traces", "Authorization: Bearer a", ""},
		{"collector.example:4318", "A: b", "traces.endpoint"},
		{"http://collector.example:4318", "A: b", "traces.endpoint"},
		{"http://me:secret@collector.example/v1/traces", "A: b", "traces.endpoint"},
		{"", "A=b", "traces.headers[0]"},
		{"", "A: b\nC: d", "traces.headers[0]"},
	} {
		k, got := &checker{config: Default()}, ""
		k.traces(&Traces{Endpoint: c.endpoint, Headers: []Secret{c.header}, ServiceName: "shardproxy"})
		for _, p := range k.problems {
			got += p.Key
		}
		if got != c.problem {
			t.Errorf("the problem of %q with %q = %q, want %q", c.endpoint, c.header.Reveal(), got, c.problem)
		}
	}
}
