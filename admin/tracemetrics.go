package admin

import "github.com/prometheus/client_golang/prometheus"

// AddTraces adds the metric that counts sent, failed and dropped spans: see tracing.Tracer.Counts.
func AddTraces(r *prometheus.Registry, counts func() (sent, failed, dropped int64)) {
	for i, result := range []string{"sent", "failed", "dropped"} {
		r.MustRegister(prometheus.NewCounterFunc(prometheus.CounterOpts{
			Name: "shardproxy_trace_spans_total", Help: "Spans of traces, by what has become of them.", ConstLabels: prometheus.Labels{"result": result},
		}, func() float64 {
			sent, failed, dropped := counts()
			return float64([]int64{sent, failed, dropped}[i])
		}))
	}
}
