package cluster

import "shardproxy/wire"

// Limit is the name of a setting that makes clients wait, refuses a statement, or ends a session.
type Limit string

const (
	LimitWaiting  Limit = "pool.waiting_max"
	LimitAcquire  Limit = "pool.acquire_timeout"
	LimitUser     Limit = "limits.user_transactions"
	LimitKey      Limit = "limits.key_transactions"
	LimitRate     Limit = "users.max_rate"
	LimitScatters Limit = "limits.max_scatters"
	LimitWide     Limit = "pool.wide_transactions"

	LimitQuery           Limit = "limits.query_timeout"
	LimitIdleTransaction Limit = "limits.idle_transaction_timeout"
	LimitIdleClient      Limit = "limits.client_idle_timeout"
	LimitTaking          Limit = "limits.client_write_timeout"
)

// limits has all of them, in the order of SHOW LIMITS.
var limits = []Limit{
	LimitWaiting, LimitAcquire, LimitUser, LimitKey, LimitRate, LimitScatters, LimitQuery, LimitIdleTransaction, LimitIdleClient, LimitTaking, LimitWide,
}

// OverLimit counts a refusal by a limit, and returns the error for the client.
func (s *Cluster) OverLimit(by Limit, why string, args ...any) *wire.Error {
	s.Stats.Refused(by)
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
	refused := s.Stats.Limits()
	waiting := make(map[Limit]int)
	for _, p := range s.Pools.All() {
		waiting[LimitAcquire] += p.Stats().Waiting
	}
	_, waiting[LimitScatters] = s.ScatterTurns.Count()
	_, waiting[LimitWide] = s.WideTurns.Count()
	_, waiting[LimitUser] = s.Shares.Users.Count()
	for i := range s.Shares.Keys {
		_, n := s.Shares.Keys[i].Count()
		waiting[LimitKey] += n
	}
	list := make([]LimitInfo, len(limits))
	for i, l := range limits {
		list[i] = LimitInfo{Setting: string(l), Waiting: waiting[l], Refused: refused[l]}
	}
	return list
}
