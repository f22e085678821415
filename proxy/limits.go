package proxy

import (
	"shardproxy/wire"
)

// limit is the name of a setting that makes clients wait, refuses a statement, or ends a session.
type limit string

const (
	limitWaiting  limit = "pool.waiting_max"
	limitAcquire  limit = "pool.acquire_timeout"
	limitUser     limit = "limits.user_transactions"
	limitKey      limit = "limits.key_transactions"
	limitRate     limit = "users.max_rate"
	limitScatters limit = "limits.max_scatters"

	limitQuery           limit = "limits.query_timeout"
	limitIdleTransaction limit = "limits.idle_transaction_timeout"
	limitIdleClient      limit = "limits.client_idle_timeout"
	limitTaking          limit = "limits.client_write_timeout"
)

// limits has all of them, in the order of SHOW LIMITS.
var limits = []limit{limitWaiting, limitAcquire, limitUser, limitKey, limitRate, limitScatters, limitQuery, limitIdleTransaction, limitIdleClient, limitTaking}

// overLimit gives the error for what a limit does not allow, and counts it.
func (s *Cluster) overLimit(by limit, why string, args ...any) *wire.Error {
	s.stats.refused(by)
	return wire.Errorf(wire.CodeTooManyConnections, why, args...).WithHint("Try again later, or raise %s.", by)
}

// LimitInfo says what a limit has done.
type LimitInfo struct {
	Setting string
	Waiting int   // clients that wait now
	Refused int64 // statements refused or ended since the start
}

// Limits lists what each limit has done.
func (s *Cluster) Limits() []LimitInfo {
	refused := s.stats.limits()
	waiting := make(map[limit]int)
	for _, p := range s.pools.All() {
		waiting[limitAcquire] += p.Stats().Waiting
	}
	_, waiting[limitScatters] = s.scatterTurns.count()
	_, waiting[limitUser] = s.shares.users.count()
	for i := range s.shares.keys {
		_, n := s.shares.keys[i].count()
		waiting[limitKey] += n
	}
	list := make([]LimitInfo, len(limits))
	for i, l := range limits {
		list[i] = LimitInfo{Setting: string(l), Waiting: waiting[l], Refused: refused[l]}
	}
	return list
}
