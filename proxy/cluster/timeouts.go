package cluster

import (
	"cmp"
	"time"
)

// Timeouts end what takes too long. 0 is none; those of a user come before those of all.
type Timeouts struct {
	Query           time.Duration // of a statement, from its message to its answer
	IdleTransaction time.Duration // of a client's silence within a transaction
	IdleClient      time.Duration // and outside of one
}

// TimeoutsOf returns the timeouts of a user: its own, or else those for all.
func (l *Live) TimeoutsOf(name string) Timeouts {
	all := l.Timeouts
	if u := l.Users[name]; u != nil {
		all.Query = cmp.Or(u.Timeouts.Query, all.Query)
		all.IdleTransaction = cmp.Or(u.Timeouts.IdleTransaction, all.IdleTransaction)
		all.IdleClient = cmp.Or(u.Timeouts.IdleClient, all.IdleClient)
	}
	return all
}

// Timed says that anybody has a timeout.
func (l *Live) Timed() bool {
	for _, u := range l.Users {
		if u.Timeouts != (Timeouts{}) {
			return true
		}
	}
	return l.Timeouts != Timeouts{}
}
