package cluster

import (
	"cmp"
	"time"
)

// Timeouts limit statements and idle clients. 0 means no limit. A user's own values override the general ones.
type Timeouts struct {
	Query           time.Duration // of a statement, from its message to its answer
	IdleTransaction time.Duration // of a client's silence within a transaction
	IdleClient      time.Duration // of a client's silence outside a transaction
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

// Timed reports whether any timeout is set, in general or for a user.
func (l *Live) Timed() bool {
	for _, u := range l.Users {
		if u.Timeouts != (Timeouts{}) {
			return true
		}
	}
	return l.Timeouts != Timeouts{}
}
