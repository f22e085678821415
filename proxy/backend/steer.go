package backend

import "time"

// Steer makes the pools of sessions follow what the Watch finds. While a primary is away, sessions that need it wait,
// and go on after the first look that finds a primary. When another node takes over, Steer cuts off all work on the
// old primary, in these pools and in the others, because a commit there would be lost. Call Steer before Run.
func (w *Watch) Steer(sessions *Pools, others ...*Pools) {
	w.sessions, w.others = sessions, others
	for _, pools := range append(w.others, sessions) {
		pools.watch = w
	}
}

// Failovers counts how often a shard was found to have another primary.
func (w *Watch) Failovers() int64 { return w.failovers.Load() }

// Missing says that a session could not work with the shard's primary at address. It returns false if the shard has
// another primary by now.
func (s *Shard) Missing(address string, why error) bool {
	primary := s.View().Primary
	if primary.Address() != address {
		return false
	}
	s.watch.sessions.Away(s.Name, address, why)
	s.watch.sessions.gates.of(s.Name).doubt(address)
	s.Suspect(primary)
	return true
}

const (
	// settled is how long a server that is shutting down may take to end all connections after it has ended the first
	// one.
	settled       = 100 * time.Millisecond
	settledAgain  = 5 * time.Millisecond
	settledWithin = time.Second
)

// Stays reports whether the primary goes on answering after it ended a connection at the time since. If so, an
// administrator wanted to end only that connection. Stays waits for the answer. It also returns true when canceled is
// closed meanwhile.
func (s *Shard) Stays(since time.Time, canceled <-chan struct{}) bool {
	again := time.NewTicker(settledAgain)
	defer again.Stop()
	for time.Since(since) < settledWithin {
		s.mu.Lock()
		primary := s.view.Load().Primary
		heard := primary.heard
		s.mu.Unlock()
		if !primary.Up() || s.away() {
			return false
		}
		if heard.After(since.Add(settled)) {
			return true
		}
		s.Look()
		select {
		case <-again.C:
		case <-canceled:
			return true
		}
	}
	return false
}

// steer applies each judgement to the pools of sessions. before is the View that was in force until then, or nil. The
// caller holds mu.
func (s *Shard) steer(before *View) {
	now, sessions := s.view.Load(), s.watch.sessions
	if sessions == nil || now == nil {
		return
	}
	address := now.Primary.Address()
	if before != nil && before.Primary != now.Primary {
		s.watch.failovers.Add(1)
		for _, pools := range append(s.watch.others, sessions) {
			pools.CutOff(before.Primary.Address())
			pools.Reconnect(func(p *Pool) bool { return p.key.Address == address }) // connections that were made while the node was a replica
		}
	}
	// Waiting does not help against a pooler: a session that connects gets an error that says what to do.
	if now.Primary.Up() || now.Primary.Trouble() == Pooled {
		sessions.back(s.Name, address, now.Primary.heard)
	} else if sessions.Away(s.Name, address, now.Primary.err) {
		s.watch.hasten()
	}
}

// leaveReplica ends the work of sessions on a replica that does not answer any more: they would wait for as long as
// it hangs. If a peer has found the silence (heard), this proxy first looks itself, because only the peer may be
// unable to reach the replica.
func (s *Shard) leaveReplica(replica *Node, heard bool) {
	switch sessions := s.watch.sessions; {
	case sessions == nil || !sessions.busy(replica.Address()):
	case heard:
		s.Suspect(replica)
	default:
		sessions.CutOff(replica.Address())
	}
}

// away reports whether sessions wait for a primary of the shard, or would have to.
func (s *Shard) away() bool {
	return s.watch.sessions != nil && !s.watch.sessions.awaySince(s.Name).IsZero()
}

// due returns when the next regular look begins, since Watch.began. The looks at all shards begin together, so that
// an idle process wakes up once for all of them.
func (s *Shard) due() time.Duration {
	last, every := time.Duration(s.last.Load()), s.every()
	if every != lookEvery {
		return last + every
	}
	return max(last.Truncate(every)+every, last+every/2)
}

// every returns the time between two looks. It is short after the primary went away, and grows with the time that the
// primary has been away.
func (s *Shard) every() time.Duration {
	var since time.Time
	if s.watch.sessions != nil {
		since = s.watch.sessions.awaySince(s.Name)
	}
	switch {
	case since.IsZero() && s.alone.Load():
		return lookAlone
	case since.IsZero():
		return lookEvery
	}
	return min(max(time.Since(since)/10, watchTick), lookEvery)
}
