package admin

import (
	"github.com/prometheus/client_golang/prometheus"

	"shardproxy/rebalance"
	"shardproxy/rebalance/coordinator"
)

// AddMoves adds the metrics of the moves that this proxy coordinates, which status returns. The metrics of other
// proxies do not have these moves. stalled counts the moves of the whole cluster.
func AddMoves(r *prometheus.Registry, status func() []coordinator.Status, stalled func() int64) {
	r.MustRegister(prometheus.NewGaugeFunc(
		prometheus.GaugeOpts{Name: "shardproxy_moves_stalled", Help: "Moves of the cluster that make no progress: see SHOW MOVES."},
		func() float64 { return float64(stalled()) }))
	r.MustRegister(&moveCollector{
		status: status,
		moves:  prometheus.NewDesc("shardproxy_moves", "Moves of key ranges that this proxy carries out, by state.", []string{"state"}, nil),
		alarm: prometheus.NewDesc("shardproxy_move_alarm", "Moves that this proxy carries out and that somebody must look at, by the reason.",
			[]string{"reason"}, nil),
	})
}

// moveCollector reads the moves at each scrape, and stores nothing.
type moveCollector struct {
	status       func() []coordinator.Status
	moves, alarm *prometheus.Desc
}

// Describe implements prometheus.Collector.
func (c *moveCollector) Describe(ch chan<- *prometheus.Desc) {
	ch <- c.moves
	ch <- c.alarm
}

// Collect implements prometheus.Collector.
func (c *moveCollector) Collect(ch chan<- prometheus.Metric) {
	states, alarms := make(map[string]int), make(map[string]int)
	for _, reason := range rebalance.Alarms() { // also those that are 0, so that an alert ends when its reason does
		alarms[reason] = 0
	}
	for _, st := range c.status() {
		if st.Move.State.Terminal() {
			continue
		}
		states[st.Move.State.String()]++
		if reason := st.Move.Alarm(); reason != "" {
			alarms[reason]++
		}
	}
	for state, n := range states {
		ch <- prometheus.MustNewConstMetric(c.moves, prometheus.GaugeValue, float64(n), state)
	}
	for reason, n := range alarms {
		ch <- prometheus.MustNewConstMetric(c.alarm, prometheus.GaugeValue, float64(n), reason)
	}
}
