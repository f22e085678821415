package constraints

import (
	"context"
	"slices"

	"shardproxy/router"
	"shardproxy/shard/globalindex"
	"shardproxy/topology"
	"shardproxy/wire"
)

// Usually a foreign key across shards waits until the proxy has locked the parent and added the key. The INSERT of one row is cheaper in the other order:
//
//	the row's shard       BEGIN, INSERT with its key, hints ──────────────────────► COMMIT
//	the parent's shard                                       lock ─► counterpart            ─► COMMIT
//
// Others may be waiting for that key, such as a DELETE of the parent. So the statement must not wait for locks: it is undone, and runs in the usual order.
// That run also gives each error, so a hint that a client has made up gives none.

// takesKeysFirst reports whether a write that takesHints adds its keys by itself. Within a block that needs a savepoint, which only pays for another shard.
func (s *Settler) takesKeysFirst(t *router.Template) bool {
	if !t.Effects.Refers || !t.InsertsOneRow() || t.Written[0].Triggers || s.stmt.History.Retries.KeysLast || len(s.branches.All) != 1 ||
		s.stmt.Attempt.Try.Runs || s.stmt.Attempt.Savepoints > 0 || s.stmt.Nesting > 0 {
		return false
	}
	return (s.stmt.Attempt.OnlyStatement || t.Habits().Strays.Load() > 0 && s.open.trusted < trustedMax) && t.Habits().KeysFirst.Draw()
}

// checkHintedKeys returns an error unless all keys are hints for foreign keys of the statement's table. If the statement cannot run again, as its
// answer was too long to hold back, it goes on in the usual order.
func (s *Settler) checkHintedKeys(keys string, wanted []wantedKey) error {
	if !s.changes.keysFirst && !slices.ContainsFunc(wanted, func(w wantedKey) bool { return w.hinted }) {
		return nil
	}
	referrers := s.branches.Schema.Current().Referrers(keys)
	for _, w := range wanted {
		written := func(r topology.Referrer) bool { return r.Tag == w.Tag && slices.Contains(s.stmt.Tables, r.Table) }
		if w.hinted && !slices.ContainsFunc(referrers, written) || !w.hinted && s.changes.keysFirst {
			return s.takeKeysLast()
		}
	}
	s.changes.keysFirst = s.changes.keysFirst && s.stmt.HoldsAnswer()
	return nil
}

// lockParentsOfKeys is addKeys for a statement with changes.keysFirst.
func (s *Settler) lockParentsOfKeys(ctx context.Context, keys string, wanted []wantedKey) error {
	found, err := s.lockParents(ctx, keys, wanted)
	if err == nil && slices.ContainsFunc(wanted, func(w wantedKey) bool { return !found[string(w.Key)] }) {
		return s.takeKeysLast()
	}
	if references := s.referencesToNote(keys, wanted); err == nil && references != nil {
		err = s.branches.On(wanted[0].from).Call(s.branches.Caller().NoteLocked(globalindex.Call{}, references))
	}
	return err
}

// finishKeysFirst waits for the counterparts of a statement with changes.keysFirst.
func (s *Settler) finishKeysFirst(ctx context.Context) error {
	for _, early := range s.changes.counterparts {
		if added, err := s.awaitCounterparts(ctx, early); err != nil {
			return err
		} else if !added {
			return s.takeKeysLast()
		}
	}
	s.changes.counterparts = nil
	return nil
}

// takeKeysLast returns the error by which a statement with changes.keysFirst is undone, and runs again without.
func (s *Settler) takeKeysLast() error {
	s.stmt.History.Retries.KeysLast = true
	if again := s.stmt.Missed(); again != nil {
		return again
	}
	return wire.Errorf(wire.CodeSerializationFailure, "could not serialize access: the row to which the new row refers is locked or missing").
		WithHint("Run the transaction again.")
}
