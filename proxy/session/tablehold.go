package session

import (
	"context"
	"slices"
	"strings"

	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// holdTable begins a hold for the open transaction, or raises the one that it has.
func (s *conversation) holdTable(ctx context.Context, table topology.TableName, hold topology.TableHold) error {
	h := s.tx.tableHold
	if h == nil {
		if s.cluster.Snapshot().Rules.Holds() {
			return wire.Errorf(wire.CodeObjectInUse, "the rows of a table are getting another place already").WithHint("Try again when that has ended.")
		}
		h = s.cluster.NewTableHold(table)
	}
	s.tx.tableHold = h
	return h.Raise(ctx, table, hold)
}

// endTableHold ends the hold of a transaction that has ended, or can only be rolled back.
func (s *conversation) endTableHold() {
	h := s.tx.tableHold
	s.tx.tableHold = nil
	h.End(s.logger())
}

// heldTables returns router.Held if a statement must wait for a table whose placement is changing.
// A transaction does not wait if that change has to wait for one of its locks.
func (s *planner) heldTables(t *router.Template) error {
	if s.seesReplaced(t) {
		return router.Held
	}
	held := s.stmt.snap.Schema.Held
	if held == nil || s.ignoresHold || s.tx.tableHold != nil || !t.HeldBy(held) {
		return nil
	}
	for _, l := range s.lanes {
		if !l.begun || l.pending() || !l.synced {
			continue
		}
		rows, err := s.answers.run(l, locksInTheWay(held, t.Tables))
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

// seesReplaced reports whether a statement uses a table whose placement has changed since the transaction began to read from one snapshot:
// on some shards it would see the rows by the old placement, on others by the new one.
func (s *planner) seesReplaced(t *router.Template) bool {
	was, now := s.tx.schema, s.stmt.snap.Schema
	if !s.tx.Open || was == nil || was == now || s.tx.own != nil {
		return false
	}
	begun := s.firstBegun()
	replaced := func(table *topology.Table) bool { return !now.SamePlace(was, table.TableName) }
	return begun != nil && slices.ContainsFunc(t.Tables, replaced) && !s.backends.readsCommitted(begun)
}
