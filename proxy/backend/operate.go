package backend

func isOf(p *Pool, shard string) bool { return shard == "" || p.Shard() == shard }

// CloseIdle closes the idle connections to a shard, with "" those to all shards.
func (s *Pools) CloseIdle(shard string) {
	for _, p := range s.All() {
		if isOf(p, shard) {
			p.closeIdle()
		}
	}
}

func (p *Pool) closeIdle() {
	p.mu.Lock()
	idle := p.idle
	p.idle = nil
	p.mu.Unlock()
	for _, c := range idle {
		p.discard(c)
	}
}

// Distrust closes the idle connections of a pool after one of its connections broke: the server may have gone.
func (p *Pool) Distrust() { p.closeIdle() }

// Reconnect replaces the connections of the pools for which meant returns true. Idle ones are closed at once, the others when they are released.
func (s *Pools) Reconnect(meant func(*Pool) bool) {
	for _, p := range s.All() {
		if meant(p) {
			p.generation.Add(1)
			p.closeIdle()
		}
	}
}

// SetLimits replaces the limits. Connections above a lower limit are closed as they are released.
func (s *Pools) SetLimits(limits Limits) {
	s.limits.Store(&limits)
	s.budget.setLimit(limits.Total)
	for _, p := range s.All() {
		p.mu.Lock()
		n := min(max(limits.Max-p.open, 0), len(p.waiters))
		for _, w := range p.waiters[:n] {
			w.end(grant{}) // there is room to dial
		}
		p.waiters = p.waiters[n:]
		p.mu.Unlock()
	}
}

func (b *budget) setLimit(limit int) {
	b.mu.Lock()
	defer b.mu.Unlock()
	b.limit.Store(int64(limit))
	b.grantRoom()
}

// grantRoom lets waiting sessions dial, as far as the budget allows. Call it after the limit or the counts have changed. The caller holds mu.
func (b *budget) grantRoom() {
	b.measure()
	for len(b.queue) > 0 && b.room() {
		b.used++
		b.next().end(grant{})
	}
}
