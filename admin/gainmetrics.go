package admin

import (
	"strings"

	"github.com/prometheus/client_golang/prometheus"

	"shardproxy/topology"
)

// gainMetrics returns the counters from which Prometheus computes the gain and the writes of tables, over all proxies.
func gainMetrics() []metric {
	return []metric{
		counter("client_statements_total", "Statements of clients, without BEGIN, COMMIT and SET.", nil,
			func(p *picture, emit func(float64, ...string)) { emit(float64(p.Statements)) }),
		counter("shard_statements_total", "Statements that a shard has executed for this proxy, without BEGIN, COMMIT and SET.", []string{"shard"},
			func(p *picture, emit func(float64, ...string)) {
				if p.leftOut.shards == 0 {
					each(p.Executed, emit)
				}
			}),
		counter("table_writes_total", "Statements of clients that write a table.", []string{"table", "kind"},
			func(p *picture, emit func(float64, ...string)) {
				for name, n := range p.Writes {
					if t := p.snapshot.Schema.Tables[name]; t != nil {
						emit(float64(n), tableLabel(name), t.Kind.String())
					}
				}
			}),
	}
}

// tableLabel returns a name that no other table has.
func tableLabel(name topology.TableName) string {
	return strings.ToValidUTF8(typedName(name), "\uFFFD")
}

// AddGain adds the gain, and the sizes and alarms of tables. Only the proxy that watches has the figures of the cluster: see gain.Monitor.
func AddGain(r *prometheus.Registry, g Gain) {
	r.MustRegister(&gainCollector{
		source: g,
		gain:   prometheus.NewDesc("shardproxy_gain", "Statements of clients, divided by those on the busiest shard, in the last minute.", []string{"of"}, nil),
		bytes: prometheus.NewDesc("shardproxy_table_bytes", "Size of a table with its indexes: on all shards, or of one copy of a reference table.",
			[]string{"table", "kind"}, nil),
		alarm: prometheus.NewDesc("shardproxy_table_alarm", "Reference tables that are written often or are large: see SHOW TABLE STATS.",
			[]string{"table", "reason"}, nil),
	})
}

// gainCollector exports the monitor's last report, so a scrape asks no shard and no peer.
type gainCollector struct {
	source             Gain
	gain, bytes, alarm *prometheus.Desc
}

// Describe implements prometheus.Collector.
func (c *gainCollector) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{c.gain, c.bytes, c.alarm} {
		ch <- d
	}
}

// Collect implements prometheus.Collector.
func (c *gainCollector) Collect(ch chan<- prometheus.Metric) {
	emit := func(d *prometheus.Desc, value float64, labels ...string) {
		ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, value, labels...)
	}
	if g, ok := c.source.Own().Gain(); ok {
		emit(c.gain, g, "proxy")
	}
	r, watches := c.source.Watched()
	if !watches {
		return
	}
	if g, ok := r.Gain(); ok {
		emit(c.gain, g, "cluster")
	}
	for _, t := range r.Tables[:min(len(r.Tables), detailMost)] {
		if t.Bytes >= 0 {
			emit(c.bytes, float64(t.Bytes), tableLabel(t.TableName), t.Kind.String())
		}
		for _, a := range t.Alarms {
			emit(c.alarm, 1, tableLabel(t.TableName), a.Reason)
		}
	}
}
