package admin

import (
	"maps"
	"math"
	"slices"
	"strings"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/collectors"

	"shardproxy/proxy/backend"
	"shardproxy/topology"
)

// metric is one family of metrics. read reads its values at a scrape.
type metric struct {
	desc *prometheus.Desc
	kind prometheus.ValueType
	read func(p *picture, emit func(value float64, labels ...string))
}

func gauge(name, help string, labels []string, read func(*picture, func(float64, ...string))) metric {
	return metric{prometheus.NewDesc("shardproxy_"+name, help, labels, nil), prometheus.GaugeValue, read}
}

func counter(name, help string, labels []string, read func(*picture, func(float64, ...string))) metric {
	m := gauge(name, help, labels, read)
	m.kind = prometheus.CounterValue
	return m
}

// Collector reads a Source at each scrape and makes Prometheus metrics of it. It stores nothing.
type Collector struct {
	src     Source
	whole   bool // has metrics of every node, pool and shard, however many there are
	metrics []metric
	rounds  *prometheus.Desc
	byShard *prometheus.Desc
}

// NewCollector returns a Collector of src. Unless whole is set, at most detailMost nodes, pools and shards have
// metrics of their own.
func NewCollector(src Source, whole bool) *Collector {
	return &Collector{
		src:     src,
		whole:   whole,
		metrics: slices.Concat(workMetrics(), poolMetrics(), topologyMetrics(), nodeMetrics(), driftMetrics(), shardMetrics(), gainMetrics(), healthMetrics()),
		rounds: prometheus.NewDesc("shardproxy_round_duration_seconds",
			"From a client's message to ReadyForQuery.", nil, nil),
		byShard: prometheus.NewDesc("shardproxy_shard_round_duration_seconds",
			"From a client's message to ReadyForQuery, for rounds that have used only this shard.", []string{"shard"}, nil),
	}
}

// NewRegistry returns a registry with a Collector of src, and with metrics of the process and of Go.
func NewRegistry(src Source) *prometheus.Registry {
	r := prometheus.NewRegistry()
	r.MustRegister(NewCollector(src, false), collectors.NewGoCollector(),
		collectors.NewProcessCollector(collectors.ProcessCollectorOpts{}))
	return r
}

// NewDetails returns a registry that only has a whole Collector of src.
func NewDetails(src Source) *prometheus.Registry {
	r := prometheus.NewRegistry()
	r.MustRegister(NewCollector(src, true))
	return r
}

// Describe implements prometheus.Collector.
func (c *Collector) Describe(ch chan<- *prometheus.Desc) {
	for _, m := range c.metrics {
		ch <- m.desc
	}
	ch <- c.rounds
	ch <- c.byShard
}

// Collect implements prometheus.Collector.
func (c *Collector) Collect(ch chan<- prometheus.Metric) {
	p := pictureOf(c.src)
	if !c.whole {
		p.shorten()
	}
	for _, m := range c.metrics {
		m.read(p, func(value float64, labels ...string) {
			for i, l := range labels { // names may come from clients in any encoding
				labels[i] = strings.ToValidUTF8(l, "\uFFFD")
			}
			ch <- prometheus.MustNewConstMetric(m.desc, m.kind, value, labels...)
		})
	}
	count, buckets := histogram(p.Latency)
	ch <- prometheus.MustNewConstHistogram(c.rounds, count, p.LatencySum.Seconds(), buckets)
	for _, s := range p.shards {
		ch <- shardDuration(c.byShard, s)
	}
}

// histogram returns the cumulative buckets of a histogram, by upper bound in seconds. Class i of the input counts
// durations below 2^i microseconds. The last class has no upper bound.
func histogram(classes []int64) (count uint64, buckets map[float64]uint64) {
	buckets = make(map[float64]uint64, len(classes))
	for i, n := range classes {
		count += uint64(n)
		if i < len(classes)-1 {
			buckets[math.Ldexp(1, i)/1e6] = count
		}
	}
	return count, buckets
}

func workMetrics() []metric {
	return []metric{
		gauge("clients", "Sessions of clients.", nil,
			func(p *picture, emit func(float64, ...string)) { emit(float64(p.clients)) }),
		counter("client_connections_total", "Clients that have logged in.", nil,
			func(p *picture, emit func(float64, ...string)) { emit(float64(p.Clients)) }),
		counter("client_received_bytes_total", "Bytes from clients whose sessions have ended.", nil,
			func(p *picture, emit func(float64, ...string)) { emit(float64(p.Received)) }),
		counter("client_sent_bytes_total", "Bytes to clients whose sessions have ended.", nil,
			func(p *picture, emit func(float64, ...string)) { emit(float64(p.Sent)) }),
		counter("transactions_total", "Rounds that left no transaction open.", nil,
			func(p *picture, emit func(float64, ...string)) { emit(float64(p.Transactions)) }),
		counter("statements_total", "Statements, by the kind of their plan.", []string{"kind"},
			func(p *picture, emit func(float64, ...string)) { each(p.ByKind, emit) }),
		counter("replica_reads_total", "Statements that replicas may answer, for each shard: by who did, or why the primary had to.", []string{"by"},
			func(p *picture, emit func(float64, ...string)) { each(p.Reads, emit) }),
		counter("cuts_total", "Attempts at snapshots of several shards that agree, by outcome.", []string{"outcome"},
			func(p *picture, emit func(float64, ...string)) { each(p.Cuts, emit) }),
		gauge("failover_waiting", "Sessions that wait for the primary of a shard.", nil,
			func(p *picture, emit func(float64, ...string)) { emit(float64(p.Awaiting)) }),
		gauge("failover_shards", "Shards that have no primary which answers.", nil,
			func(p *picture, emit func(float64, ...string)) { emit(float64(p.Away)) }),
		counter("failovers_total", "Shards that were found to have another primary.", nil,
			func(p *picture, emit func(float64, ...string)) { emit(float64(p.Failovers)) }),
		counter("failover_reruns_total", "Rounds of clients that were run again because a server was lost.", nil,
			func(p *picture, emit func(float64, ...string)) { emit(float64(p.Reruns)) }),
		counter("sequence_requests_total", "How often sessions have asked the first shard for numbers of a sequence.", nil,
			func(p *picture, emit func(float64, ...string)) { emit(float64(p.NumberRequests)) }),
		counter("sequence_statements_total", "Statements on the first shard that these requests have shared.", nil,
			func(p *picture, emit func(float64, ...string)) { emit(float64(p.NumberStatements)) }),
		gauge("scatters", "Statements over several shards that run, or wait for their turn.", []string{"state"},
			func(p *picture, emit func(float64, ...string)) {
				emit(float64(p.scatters.Running), "running")
				emit(float64(p.scatters.Waiting), "waiting")
			}),
		gauge("limit_waiting", "Clients that wait because of a limit.", []string{"limit"},
			func(p *picture, emit func(float64, ...string)) {
				for _, l := range p.limits {
					emit(float64(l.Waiting), l.Setting)
				}
			}),
		counter("limit_refused_total", "Statements that a limit has refused, and what it has ended.", []string{"limit"},
			func(p *picture, emit func(float64, ...string)) {
				for _, l := range p.limits {
					emit(float64(l.Refused), l.Setting)
				}
			}),
		counter("errors_total", "Errors sent to clients.", []string{"sqlstate"},
			func(p *picture, emit func(float64, ...string)) { each(p.Errors, emit) }),
		counter("panics_total", "Sessions that ended by a panic.", nil,
			func(p *picture, emit func(float64, ...string)) { emit(float64(p.Panics)) }),
		counter("plan_cache_hits_total", "Statements whose plan was in the cache.", nil,
			func(p *picture, emit func(float64, ...string)) { emit(float64(p.hits)) }),
		counter("plan_cache_misses_total", "Statements whose plan had to be made.", nil,
			func(p *picture, emit func(float64, ...string)) { emit(float64(p.misses)) }),
	}
}

func each(counts map[string]int64, emit func(float64, ...string)) {
	for _, label := range slices.Sorted(maps.Keys(counts)) {
		emit(float64(counts[label]), label)
	}
}

func poolMetrics() []metric {
	labels := []string{"node", "database", "user"}
	return []metric{
		gauge("pool_backends", "Connections to nodes.", append(slices.Clone(labels), "state"),
			func(p *picture, emit func(float64, ...string)) {
				for _, l := range p.pools {
					emit(float64(l.active), l.Key.Address, l.Key.Database, l.Key.User, "active")
					emit(float64(l.Idle), l.Key.Address, l.Key.Database, l.Key.User, "idle")
					emit(float64(l.connecting), l.Key.Address, l.Key.Database, l.Key.User, "connecting")
				}
			}),
		gauge("pool_waiting", "Sessions that wait for a connection.", labels,
			func(p *picture, emit func(float64, ...string)) {
				for _, l := range p.pools {
					emit(float64(l.Waiting), l.Key.Address, l.Key.Database, l.Key.User)
				}
			}),
		gauge("pool_longest_wait_seconds", "Wait so far of the session that waits longest for a connection.", labels,
			func(p *picture, emit func(float64, ...string)) {
				for _, l := range p.pools {
					emit(l.LongestWait.Seconds(), l.Key.Address, l.Key.Database, l.Key.User)
				}
			}),
		counter("pool_wait_seconds_total", "Time that sessions have waited for connections.", labels,
			func(p *picture, emit func(float64, ...string)) {
				for _, l := range p.pools {
					emit(l.Waited.Seconds(), l.Key.Address, l.Key.Database, l.Key.User)
				}
			}),
	}
}

func topologyMetrics() []metric {
	return []metric{
		gauge("epoch", "Number of the topology that new statements are planned with.", nil,
			func(p *picture, emit func(float64, ...string)) { emit(float64(p.snapshot.Epoch)) }),
		gauge("paused_shards", "Shards for which an operator holds back new work.", nil,
			func(p *picture, emit func(float64, ...string)) { emit(float64(p.paused)) }),
		gauge("shards", "Shards.", nil,
			func(p *picture, emit func(float64, ...string)) { emit(float64(len(p.snapshot.Shards))) }),
		gauge("ranges", "Key ranges, by the shard that owns them.", []string{"shard"},
			func(p *picture, emit func(float64, ...string)) {
				if p.leftOut.shards > 0 {
					return
				}
				owned := make(map[topology.ShardID]int)
				for _, r := range p.snapshot.Ranges() {
					owned[r.Shard]++
				}
				for i, s := range p.snapshot.Shards {
					emit(float64(owned[topology.ShardID(i)]), s.Name)
				}
			}),
		gauge("metrics_left_out", "Nodes, pools and shards without metrics of their own, as there are too many: /metrics?detail=all has them.", []string{"of"},
			func(p *picture, emit func(float64, ...string)) {
				emit(float64(p.leftOut.nodes), "nodes")
				emit(float64(p.leftOut.pools), "pools")
				emit(float64(p.leftOut.shards), "shards")
				emit(float64(p.leftOut.work), "shard_rounds")
			}),
		gauge("tables", "Tables and views.", []string{"kind"},
			func(p *picture, emit func(float64, ...string)) {
				kinds := make(map[topology.TableKind]int)
				for _, t := range p.snapshot.Schema.Tables {
					kinds[t.Kind]++
				}
				for _, k := range append(topology.PlacedKinds(), topology.View) {
					emit(float64(kinds[k]), k.String())
				}
			}),
		gauge("unplaced_tables", "Tables whose rows cannot be placed: see SHOW TABLES.", nil,
			func(p *picture, emit func(float64, ...string)) {
				n := 0
				for _, t := range p.snapshot.Schema.Tables {
					if t.Problem != "" {
						n++
					}
				}
				emit(float64(n))
			}),
	}
}

func nodeMetrics() []metric {
	labels := []string{"shard", "node", "database"}
	replicas := func(value func(backend.NodeInfo) float64) func(*picture, func(float64, ...string)) {
		return func(p *picture, emit func(float64, ...string)) {
			for _, n := range p.nodes {
				if n.Role == topology.Replica && !n.Asked.IsZero() {
					emit(value(n), n.Shard, n.Address(), n.Database)
				}
			}
		}
	}
	return []metric{
		gauge("node_info", "1 for every node of the topology, by the role that it was found to have.", append(slices.Clone(labels), "role"),
			func(p *picture, emit func(float64, ...string)) {
				for _, n := range p.nodes {
					emit(1, n.Shard, n.Address(), n.Database, n.Role.String())
				}
			}),
		gauge("node_up", "1 for every node that answers and is what it should be, 0 for the others: see SHOW NODES.", labels,
			func(p *picture, emit func(float64, ...string)) {
				for _, n := range p.nodes {
					emit(float64(number(n.Trouble == backend.Fine)), n.Shard, n.Address(), n.Database)
				}
			}),
		gauge("node_alarms", "Nodes that work, but not for their shard, as a second primary: somebody must look after them.", nil,
			func(p *picture, emit func(float64, ...string)) { emit(float64(p.alarms)) }),
		gauge("node_lag_seconds", "How old the data of a replica is, about, where this proxy has asked it.", labels,
			replicas(func(n backend.NodeInfo) float64 { return n.Lag.Seconds() })),
		gauge("node_lag_bytes", "Log that a replica has to replay, where this proxy has asked it.", labels,
			replicas(func(n backend.NodeInfo) float64 { return float64(n.Behind) })),
	}
}
