package branch

import (
	"shardproxy/proxy/clients"
	"shardproxy/proxy/lane"
	"shardproxy/proxy/transaction"
	"shardproxy/router"
	"shardproxy/topology"
)

// heldLocks tracks where the session's earlier statements may have taken locks. The former holder of such a lock may be committed on that shard, and still
// be prepared on another one. So each later statement first waits on its own shard for such parts: see transaction.AwaitParts.
//
// A transaction that stays on one shard never waits, nor does one that only reads.
type heldLocks struct {
	on        transaction.Groups          // the shards with locks; 0: none
	taken     uint32                      // number of statements that may have taken locks
	awaited   map[topology.ShardID]uint32 // taken, when the session last waited on a shard
	snapshot  bool                        // the current statement takes a snapshot. The wait takes one too, so it must not run before LOCK, SET or LISTEN
	statement *router.Template            // the current one
	notifies  bool                        // a statement of the transaction may have sent a notification
}

// BeginStatement must be called before a statement of the client or of a trigger takes its branches.
func (s *Set) BeginStatement(t *router.Template) {
	s.noteLocks()
	s.Clock.ForgetStatement()
	h := &s.held
	h.statement, h.snapshot = t, t.TakesSnapshot() || t.Kind == router.Export
	h.notifies = h.notifies || t.Kind == router.Notify || t.Effects.Notifies || t.Traits.Single || t.Effects.Opaque
	if (t.Kind == router.Notify || t.Kind == router.Listen || t.Effects.Notifies) && !s.cluster.Notified.Load() {
		s.cluster.Notified.Store(true)
	}
}

// Statement returns the argument of the last BeginStatement, or nil.
func (s *Set) Statement() *router.Template { return s.held.statement }

// noteLocks notes where the session may have taken locks since it was last called.
func (s *Set) noteLocks() {
	h := &s.held
	var fresh transaction.Groups
	var locker *Branch
	lockers, holds := 0, false
	for _, b := range s.All {
		if b.Wrote || b.Keeps&clients.KeepsState != 0 { // an advisory lock of the session outlives the transaction
			holds = true
			if b.locking {
				fresh, locker, lockers = fresh|transaction.GroupOf(s.client.ShardName(b.Shard)), b, lockers+1
			}
		}
		b.locking, b.cutAt = false, 0
	}
	if !holds {
		h.on, h.taken, h.notifies = 0, 0, false
	}
	if len(h.awaited) > 0 && (!holds || s.tx.Failed || s.round.Times > 0) { // after an error, a wait may not have come to its end
		clear(h.awaited)
	}
	if lockers > 0 {
		current := lockers == 1 && h.awaited[locker.Shard] == h.taken // a shard shows all that its own locks protect
		h.on, h.taken = h.on|fresh, h.taken+1
		if current {
			h.noteAwaited(locker.Shard)
		}
	}
}

func (h *heldLocks) noteAwaited(shard topology.ShardID) {
	if h.awaited == nil {
		h.awaited = make(map[topology.ShardID]uint32)
	}
	h.awaited[shard] = h.taken
}

// awaitParts has a branch wait for prepared parts, if the session has taken locks elsewhere since the last wait on that shard. Within a transaction the wait
// leaves in one write with the statement.
func (s *Set) awaitParts(b *Branch) error {
	h := &s.held
	if h.on == 0 || !h.snapshot || b.Node != nil || s.tx.Failed || h.awaited[b.Shard] == h.taken {
		return nil
	}
	if err := s.waitForParts(b, h.on); err != nil {
		return err
	}
	h.noteAwaited(b.Shard)
	return nil
}

// waitForParts has a branch wait for the prepared parts of transactions that also wrote on a shard of some groups.
func (s *Set) waitForParts(b *Branch, on transaction.Groups) error {
	synced := b.Synced
	b.SendParse(transaction.AwaitParts, lane.ParseHidden)
	b.RunOwn(transaction.AwaitParts.Name, lane.BindTexts(on.Array()), lane.ExecuteHidden)
	if !synced || b.Begun {
		return nil
	}
	b.Sync() // without a transaction block the statement would run even if the wait failed
	return b.Receive()
}

// SkipAwaitParts is for statements that take no snapshot of rows, until resume.
func (s *Set) SkipAwaitParts() (resume func()) {
	before := s.held.snapshot
	s.held.snapshot = false
	return func() { s.held.snapshot = before }
}

// AwaitOwnLocks has the rest of the current statement wait for prepared parts, as a later statement would.
func (s *Set) AwaitOwnLocks() {
	s.noteLocks()
	s.held.snapshot = true
}

// ResumeStatement is BeginStatement for a portal that was bound earlier.
func (s *Set) ResumeStatement(t *router.Template) {
	s.held.statement, s.held.snapshot = t, t.TakesSnapshot()
}
