package admin

import (
	"maps"
	"time"

	"github.com/prometheus/client_golang/prometheus"

	"shardproxy/proxy/cluster"
)

// The histogram of a shard has only these buckets of a cluster.Histogram, as there may be many shards: 256 µs to 8 s.
const (
	shardBucketFirst = 250 * time.Microsecond
	shardBucketLast  = 10 * time.Second
)

func shardMetrics() []metric {
	return []metric{
		counter("shard_rounds_total", "Rounds that have used a shard, alone or with others.", []string{"shard", "shards"},
			func(p *picture, emit func(float64, ...string)) {
				for _, s := range p.shards {
					alone, _ := histogram(s.Alone.Counts())
					emit(float64(alone), s.Name, "one")
					emit(float64(s.Shared.Load()), s.Name, "several")
				}
			}),
		counter("shard_errors_total", "Errors of a shard that clients got, connections to it that were lost, and connections that sessions did not get.",
			[]string{"shard", "cause"},
			func(p *picture, emit func(float64, ...string)) {
				for _, s := range p.shards {
					for f := range cluster.Faults {
						emit(float64(s.Errors[f].Load()), s.Name, f.String())
					}
				}
			}),
	}
}

// shardDuration returns the histogram of the rounds that have used only one shard.
func shardDuration(desc *prometheus.Desc, s *cluster.ShardStats) prometheus.Metric {
	count, buckets := histogram(s.Alone.Counts())
	maps.DeleteFunc(buckets, func(bound float64, _ uint64) bool {
		return bound < shardBucketFirst.Seconds() || bound > shardBucketLast.Seconds()
	})
	return prometheus.MustNewConstHistogram(desc, count, time.Duration(s.Alone.Nanos.Load()).Seconds(), buckets, s.Name)
}
