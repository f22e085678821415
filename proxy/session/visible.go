package session

import (
	"encoding/binary"
	"slices"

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

// beginStatement must be called before a statement of the client or of a trigger takes its lanes.
func (s *conversation) beginStatement(t *router.Template) {
	if t.Kind != router.Insert {
		s.tx.locked = lockedRow{}
	}
	s.noteLocks()
	s.stmt.time = statementTime{}
	h := &s.held
	h.statement, h.snapshot = t, t.TakesSnapshot() || t.Kind == router.Export
	h.notifies = h.notifies || t.Kind == router.Notify || t.Effects.Notifies || t.Traits.Single || t.Effects.Opaque
	if (t.Kind == router.Notify || t.Kind == router.Listen || t.Effects.Notifies) && !s.cluster.Notified.Load() {
		s.cluster.Notified.Store(true)
	}
}

// noteLocks notes where the session may have taken locks since it was last called.
func (s *conversation) noteLocks() {
	h := &s.held
	var fresh transaction.Groups
	var locker *lane
	lockers, holds := 0, false
	for _, l := range s.lanes {
		if l.wrote || l.keeps&keepsState != 0 { // an advisory lock of the session outlives the transaction
			holds = true
			if l.locking {
				fresh, locker, lockers = fresh|transaction.GroupOf(s.shardName(l.shard)), l, lockers+1
			}
		}
		l.locking = false
	}
	if !holds {
		h.on, h.taken, h.notifies = 0, 0, false
	}
	if len(h.awaited) > 0 && (!holds || s.tx.Failed || s.rerun.times > 0) { // after an error, a wait may not have come to its end
		clear(h.awaited)
	}
	if lockers > 0 {
		current := lockers == 1 && h.awaited[locker.shard] == h.taken // a shard shows all that its own locks protect
		h.on, h.taken = h.on|fresh, h.taken+1
		if current {
			h.noteAwaited(locker.shard)
		}
	}
}

func (h *heldLocks) noteAwaited(shard topology.ShardID) {
	if h.awaited == nil {
		h.awaited = make(map[topology.ShardID]uint32)
	}
	h.awaited[shard] = h.taken
}

// awaitParts has a lane wait for prepared parts, if the session has taken locks elsewhere since the last wait on that shard. Within a transaction the wait
// leaves in one write with the statement.
func (s *backends) awaitParts(l *lane) error {
	h := &s.held
	if h.on == 0 || !h.snapshot || l.node != nil || s.tx.Failed || h.awaited[l.shard] == h.taken {
		return nil
	}
	if err := s.waitForParts(l, h.on); err != nil {
		return err
	}
	h.noteAwaited(l.shard)
	return nil
}

// waitForParts has a lane wait for the prepared parts of transactions that also wrote on a shard of some groups.
func (s *backends) waitForParts(l *lane, on transaction.Groups) error {
	synced := l.synced
	s.answers.sendParse(l, transaction.AwaitParts, parseHidden)
	l.runOwn(transaction.AwaitParts.Name, bindTexts(on.Array()), executeHidden)
	if !synced || l.begun {
		return nil
	}
	l.sync() // without a transaction block the statement would run even if the wait failed
	return s.answers.receive(l)
}

// passNotifications sends the client the notifications that have arrived, once the transactions of their senders are visible on all shards. While the
// listening backend is in a transaction they stay, as on PostgreSQL. Further notifications may arrive during the wait: see hasNotifications.
func (s *answers) passNotifications() error {
	arrived := len(s.notifications)
	senders := s.senders
	if i := slices.IndexFunc(s.lanes, func(l *lane) bool { return l.listen }); i >= 0 && len(senders) > 0 {
		l := s.lanes[i]
		if l.begun || !l.synced || l.conn.Status != 'I' {
			return nil
		}
		s.senders = nil
		l.query(transaction.AwaitSenderSQL(senders), queryHidden)
		if err := s.receive(l); err != nil {
			if _, gaveUp := err.(*serverError); !gaveUp { // after a time-out a late notification is better than none
				return err
			}
		}
	} else {
		s.senders = nil
	}
	s.out.Write(s.notifications[:arrived])
	s.notifications = slices.Delete(s.notifications, 0, arrived)
	return nil
}

// hasNotifications reports whether notifications wait for passNotifications.
func (s *answers) hasNotifications() bool { return len(s.notifications) > 0 }

// keepNotification keeps the notification m for passNotifications. If the session itself sent the NOTIFY, the process id in m becomes the one that the client
// was given at login: applications recognise their own notifications by it.
func (s *answers) keepNotification(l *lane, m []byte) {
	if len(m) >= 9 {
		if pid := binary.BigEndian.Uint32(m[5:]); pid == l.conn.Key.PID {
			binary.BigEndian.PutUint32(m[5:], s.key.PID)
		} else if !slices.Contains(s.senders, pid) {
			s.senders = append(s.senders, pid)
		}
	}
	s.notifications = append(s.notifications, m...)
}
