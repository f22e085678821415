package admin

import (
	"github.com/prometheus/client_golang/prometheus"

	"shardproxy/changes/consumers"
)

// AddStreams adds the metrics of the consumers of changes. Only the proxy that watches them has any: see consumers.Watcher.
func AddStreams(r *prometheus.Registry, summaries func() []consumers.Summary) {
	desc := func(name, help string, labels ...string) *prometheus.Desc {
		return prometheus.NewDesc("shardproxy_stream_"+name, help, append([]string{"consumer"}, labels...), nil)
	}
	r.MustRegister(&streamCollector{
		summaries: summaries,
		behind:    desc("behind_bytes", "Log that a consumer has not confirmed, on the shard where that is most."),
		retained:  desc("retained_bytes", "Log that a server keeps for a consumer, on the shard where that is most."),
		lost:      desc("lost_shards", "Shards on which the replication slot of a consumer is lost or missing."),
		alarm:     desc("alarm", "Consumers that somebody must look at, with the reason and a shard: see SHOW STREAMS.", "reason", "shard"),
	})
}

// streamCollector exports the watcher's last summaries, so a scrape asks no shard.
type streamCollector struct {
	summaries                     func() []consumers.Summary
	behind, retained, lost, alarm *prometheus.Desc
}

// Describe implements prometheus.Collector.
func (c *streamCollector) Describe(ch chan<- *prometheus.Desc) {
	for _, d := range []*prometheus.Desc{c.behind, c.retained, c.lost, c.alarm} {
		ch <- d
	}
}

// Collect implements prometheus.Collector.
func (c *streamCollector) Collect(ch chan<- prometheus.Metric) {
	for _, s := range c.summaries() {
		emit := func(d *prometheus.Desc, value int64, labels ...string) {
			ch <- prometheus.MustNewConstMetric(d, prometheus.GaugeValue, float64(value), append([]string{s.Consumer}, labels...)...)
		}
		emit(c.behind, s.Behind)
		emit(c.retained, s.Retained)
		emit(c.lost, int64(len(s.Gone)))
		if s.Overfull != "" {
			emit(c.alarm, 1, "retained", s.Overfull)
		}
		if len(s.Gone) > 0 {
			emit(c.alarm, 1, "lost", s.Gone[0])
		}
	}
}
