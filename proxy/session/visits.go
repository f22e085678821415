package session

import (
	"slices"
	"time"

	"shardproxy/proxy/cluster"
	"shardproxy/proxy/tracing"
)

// visitsKept bounds the list that a session keeps between rounds.
const visitsKept = 64

// visit is the work of the current round on one shard.
type visit struct {
	stats  *cluster.ShardStats
	traced *tracing.Visit // nil unless the round is traced
}

// visit returns the round's visit to the shard of a lane, and begins one if there is none.
func (s *conversation) visit(l *lane) *visit {
	if l.visit >= len(s.visits) || s.visits[l.visit].stats != l.stats {
		if l.visit = slices.IndexFunc(s.visits, func(v visit) bool { return v.stats == l.stats }); l.visit < 0 {
			l.visit, s.visits = len(s.visits), append(s.visits, visit{stats: l.stats})
		}
	}
	return &s.visits[l.visit]
}

// countFault counts an error on the shard of a lane.
func (s *conversation) countFault(l *lane, cause cluster.Fault, code string) {
	l.stats.Errors[cause].Add(1)
	if s.trace.round != nil {
		s.traceVisit(l).Code = code
	}
}

// countError counts an error that the client is sent.
func (s *conversation) countError(code string) {
	s.cluster.Stats.Failed(code)
	if r := s.trace.round; r != nil && r.Code == "" {
		r.Code = code
	}
}

// countRound counts the round that has ended for the shards that it has used, and ends its trace.
func (s *conversation) countRound(took time.Duration) {
	if s.trace.round != nil {
		s.endTrace(s.asked.Add(took))
	}
	if len(s.visits) == 1 {
		s.visits[0].stats.Alone.Observe(took)
		return
	}
	for _, v := range s.visits {
		v.stats.Shared.Add(1)
	}
	if cap(s.visits) > visitsKept {
		s.visits = nil
	}
}
