package branch

import (
	"context"

	"shardproxy/topology"
	"shardproxy/wire"
)

// HoldTable begins a hold for the open transaction, or raises the one that it has.
func (s *Schema) HoldTable(ctx context.Context, table topology.TableName, hold topology.TableHold) error {
	h := s.tx.TableHold
	if h == nil {
		if s.cluster.Snapshot().Rules.Holds() {
			return wire.Errorf(wire.CodeObjectInUse, "the rows of a table are getting another place already").WithHint("Try again when that has ended.")
		}
		h = s.cluster.NewTableHold(table)
	}
	s.tx.TableHold = h
	return h.Raise(ctx, table, hold)
}

// EndTableHold ends the hold of a transaction that has ended, or can only be rolled back.
func (s *Schema) EndTableHold() {
	h := s.tx.TableHold
	s.tx.TableHold = nil
	h.End(s.client.Logger())
}
