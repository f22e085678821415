package locate

import (
	"slices"
	"strings"

	"shardproxy/router"
	"shardproxy/topology"
)

// HeldTables returns router.Held if a statement must wait for a table whose placement is changing.
// A transaction does not wait if that change has to wait for one of its locks.
func (s *Locator) HeldTables(t *router.Template) error {
	if s.SeesReplaced(t) {
		return router.Held
	}
	held := s.stmt.Snap.Schema.Held
	if held == nil || s.client.IgnoresHold || s.tx.TableHold != nil || !t.HeldBy(held) {
		return nil
	}
	for _, b := range s.branches.All {
		if !b.Begun || b.Pending() || !b.Synced {
			continue
		}
		rows, err := b.Run(locksInTheWay(held, t.Tables))
		if err != nil || len(rows) > 0 {
			return err
		}
	}
	return router.Held
}

// locksInTheWay is the query for the locks of a backend for which a change of placement has to wait.
// A table that is held only for writers counts only if it is in used.
func locksInTheWay(held map[topology.TableName]topology.TableHold, used []*topology.Table) string {
	conditions := []string{"false"}
	for name, hold := range held {
		condition := "relation OPERATOR(pg_catalog.=) pg_catalog.to_regclass(" + topology.Literal(name.SQL()) + ")"
		switch {
		case hold == topology.HoldAll:
			conditions = append(conditions, condition)
		case slices.ContainsFunc(used, func(t *topology.Table) bool { return t.TableName == name }):
			conditions = append(conditions, condition+" AND mode OPERATOR(pg_catalog.<>) 'AccessShareLock'")
		}
	}
	return "SELECT mode FROM pg_catalog.pg_locks WHERE pid OPERATOR(pg_catalog.=) pg_catalog.pg_backend_pid() AND (" + strings.Join(conditions, " OR ") + ")"
}

// SeesReplaced reports whether a statement uses a table whose placement has changed since the transaction began to read from one snapshot:
// on some shards it would see the rows by the old placement, on others by the new one.
func (s *Locator) SeesReplaced(t *router.Template) bool {
	was, now := s.tx.Schema, s.stmt.Snap.Schema
	if !s.tx.Open || was == nil || was == now || s.tx.Own != nil {
		return false
	}
	begun := s.branches.FirstBegun()
	replaced := func(table *topology.Table) bool { return !now.SamePlace(was, table.TableName) }
	return begun != nil && slices.ContainsFunc(t.Tables, replaced) && !s.tx.ReadsCommitted(begun)
}

// HeldKeys returns router.Held if a statement for all keys must wait for the end of a hold.
func (s *Locator) HeldKeys() error {
	if s.stmt.Snap.AnyHeld() && !s.client.IgnoresHold {
		return router.Held
	}
	return nil
}

// HeldBound gives router.Held if the session is bound to a key that is held, or if the statement may write such keys on their next owner.
func (s *Locator) HeldBound(t *router.Template) error {
	if (t.Traits.Write || t.Effects.Opaque) && !s.client.IgnoresHold && s.stmt.Snap.ReceivesHeld(s.params.Bound) {
		return router.Held
	}
	if key, ok := s.params.BoundKey(); ok && !s.client.IgnoresHold && s.stmt.Snap.AnyHeld() && s.stmt.Snap.Held(key) {
		return router.Held
	}
	return nil
}
