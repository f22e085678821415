package constraints

import (
	"slices"
	"strings"

	"shardproxy/proxy/attempt"
	"shardproxy/proxy/branch"
	"shardproxy/router"
	"shardproxy/shard/fence"
	"shardproxy/shard/globalindex"
	"shardproxy/topology"
	"shardproxy/wire"
)

// InspectError returns the error by which a statement runs again after a shard's error e, or nil. It may change e, or have the round run again.
// ownText says that the proxy has written the text that has failed.
func (s *Settler) InspectError(b *branch.Branch, e *wire.Error, ownText bool) error {
	unreported := e.Schema == topology.IndexSchema && e.Constraint == globalindex.ConstraintUnreported
	if s.changes.trusts && (unreported || e.Code == wire.CodeForeignKeyViolation) {
		s.stmt.RetractAnswer()
		return ErrKeyMissed
	}
	if s.changes.keysFirst && (e.Code == wire.CodeLockNotAvailable || e.Code == wire.CodeForeignKeyViolation && s.wantsKey(e)) { // or no trigger may add it
		return s.takeKeysLast()
	}
	if unreported && !s.mustReport { // the round runs again
		s.mustReport = true
		s.round.WantRerun(e.Code)
		raised := func(r topology.Referrer) bool { return r.Tag != 0 && strings.Contains(e.Where, r.Trigger) }
		if !slices.ContainsFunc(s.branches.Schema.Current().Referrers(""), raised) { // else a row only refers to another shard
			s.cluster.Schema.Changed() // perhaps the index is newer than our schema
		}
	}
	if e.Code == wire.CodeForeignKeyViolation && !s.changes.reports && !s.mustReport && s.wantsKey(e) { // perhaps a key was not wanted before
		s.mustReport = true
		s.round.WantRerun(e.Code)
	}
	if s.mayBeMisled(e) {
		if s.confirmsAll() {
			s.stmt.CarryEntries(router.Entries{ByRow: true})
		}
		s.stmt.History.Retries.Misled = true
		if again := s.stmt.Missed(); again != nil {
			return again
		}
	}
	if e.Schema == fence.Schema && e.Constraint == fence.ConstraintOwner && (len(s.changes.conflicts) > 0 || s.stmt.Attempt.Guessed) &&
		!s.out.Muted() {
		sent := len(s.stmt.Entries.Known) > 0 || s.stmt.Entries.Met != nil // a new row went to another row, and has not met it
		if len(s.changes.conflicts) > 0 {
			s.stmt.CarryEntries(router.Entries{ByRow: true})
		}
		if again := s.stmt.Missed(); again != nil {
			return again
		}
		if sent {
			*e = *attempt.Refusal(router.Unmet())
		}
	}
	if s.metCopy(e) {
		if s.stmt.Attempt.OnlyStatement || s.stmt.Attempt.Savepoints > 0 {
			if again := s.stmt.Missed(); again != nil {
				return again
			}
		}
		if !s.stmt.History.Retries.TooMany(s.client.Routes.Snap.Epoch) { // else the fence has another reason, such as a trigger that changes the key
			*e = *wire.Errorf(wire.CodeSerializationFailure, "could not serialize access: a concurrent update has given the row another shard key").
				WithHint("Run the transaction again.")
		}
	}
	if e.Code == wire.CodeUndefinedColumn && ownText {
		if again := s.keyRenamed(e); again != nil {
			return again
		}
	}
	if code := e.Code; code == wire.CodeUniqueViolation || code == wire.CodeForeignKeyViolation {
		if again := s.stmt.Overdrawn(e); again != nil {
			return again
		}
		look := s.clearWay
		if code == wire.CodeForeignKeyViolation {
			look = s.parentMoved
		}
		if again := look(b, e); again != nil {
			return again
		}
	}
	return nil
}

// mayBeMisled reports whether an upsert may have failed only because a new row went to the shard of a row that it has not met. A foreign key refuses it
// there before the fence does. The entry may have no row (see ConfirmFound), or another new row with the same shard key may meet that row.
func (s *Settler) mayBeMisled(e *wire.Error) bool {
	refused := e.Code == wire.CodeForeignKeyViolation || e.Schema == fence.Schema && e.Constraint == fence.ConstraintOwner
	if !refused || s.stmt.Entries.ByRow || s.out.Muted() {
		return false
	}
	for entry, keys := range s.stmt.Entries.Known {
		if len(keys) > 0 && slices.Contains(s.changes.conflicts, entry.Finder) {
			return true
		}
	}
	return false
}
