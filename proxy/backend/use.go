package backend

import (
	"time"
)

// Nodes are asked for as long as clients use their shard, through any proxy, and some minutes longer. Then the
// proxies leave the nodes alone, so that a serverless server can go to sleep. What is known of the shard does not
// change meanwhile. The next session waits until the nodes were asked again, because another node may have become the
// primary:
//
//	in use ──no session for restAfter──► at rest ──a session comes──► asked, and then the session goes on
//
// Where there are peers, each proxy announces now and then which shards its sessions use, unless another proxy has just announced them.

const (
	// usedAgain is how often the continued use of a shard is recorded and announced to the peers.
	usedAgain = time.Minute
	// usedEach limits the gossip: each use is announced at most once per usedEach times the number of shards.
	// This interval applies if it is longer than usedAgain.
	usedEach = 10 * time.Second
	// restAfter is the number of these intervals for which a shard is still probed after its last use.
	restAfter = 3
	// takenOver is how long a shard is probed, used or not, after this proxy has become responsible for it.
	// Peers of an earlier version do not announce their use.
	takenOver = time.Hour

	// usePrefix begins the keys of the health items that name shards in use. Their value has no meaning.
	usePrefix = "use/"
)

// use is what is known of the use of a shard.
type use struct {
	last        time.Time // last use; it is in the future for a shard that counts as in use until then
	announcedAt time.Time // when any proxy last announced the use
}

// usedAgain returns how often a continued use is announced. The caller holds mu.
func (w *Watch) usedAgain() time.Duration {
	if w.cfg.Peers == nil {
		return usedAgain
	}
	return max(usedAgain, time.Duration(len(w.snap.Shards))*usedEach)
}

// InUse reports whether clients have used a shard lately, through this proxy or another one.
func (w *Watch) InUse(shard string) bool {
	w.mu.Lock()
	defer w.mu.Unlock()
	return w.inUse(shard)
}

// inUse is InUse for a caller that holds mu.
func (w *Watch) inUse(shard string) bool {
	last := w.began
	if u, known := w.uses[shard]; known {
		last = u.last
	}
	return time.Since(last) < restAfter*w.usedAgain()
}

// use notes that sessions of this proxy use a shard, and tells the peers if no proxy has done so lately.
func (w *Watch) use(shard string) {
	if !w.noteUse(shard, 0) || w.cfg.Peers == nil {
		return
	}
	if err := w.cfg.Peers.Set(usePrefix+shard, []byte{1}); err != nil {
		w.cfg.Log.Warn("the peers are not told that a shard is in use", "shard", shard, "error", err)
	}
}

// noteUse records that a shard is in use now, and for the further duration longer. It reports whether the caller must announce the use to the peers.
func (w *Watch) noteUse(shard string, longer time.Duration) (tell bool) {
	w.mu.Lock()
	defer w.mu.Unlock()
	now, u := time.Now(), w.uses[shard]
	if until := now.Add(longer); until.After(u.last) {
		u.last = until
	}
	if tell = longer == 0 && now.Sub(u.announcedAt) >= w.usedAgain(); tell {
		u.announcedAt = now
	}
	w.uses[shard] = u
	return tell
}

// checkUse reports whether the shard is in use, and notes its use by sessions of this proxy. Only Run calls it.
func (s *Shard) checkUse(now time.Time) bool {
	sessions := s.watch.sessions
	if sessions == nil {
		return true
	}
	if now.Sub(s.counted) < lookEvery {
		return true
	}
	s.counted = now
	if entered, inside := sessions.gates.of(s.Name).usage(); inside || entered != s.entered {
		s.entered = entered
		s.watch.use(s.Name)
		return true
	}
	return s.watch.InUse(s.Name)
}

// rests reports whether the nodes are not asked because no session uses them.
func (s *Shard) rests() bool { return s.asleep.Load() != nil }

// sleep ends the looks at a shard that no session uses.
func (s *Shard) sleep() {
	s.mu.Lock()
	s.hangUp()
	s.mu.Unlock()
	awake := make(chan struct{})
	s.asleep.Store(&awake)
}

// wakeWaiters notes, after the nodes were asked, that the shard no longer rests. It lets the callers of Wake go on.
func (s *Shard) wakeWaiters() {
	if c := s.asleep.Swap(nil); c != nil {
		close(*c)
	}
}
