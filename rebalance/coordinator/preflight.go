package coordinator

import (
	"context"

	"shardproxy/rebalance"
	"shardproxy/rebalance/mover"
	"shardproxy/topology/catalog"
)

// Preflight looks for everything that would make a move fail or stall, before the move is in the journal. It changes nothing. The problems are in the report;
// an error says that Preflight could not look.
func (c *Coordinator) Preflight(ctx context.Context, m rebalance.Move) (*mover.Report, error) {
	if m.ID == 0 {
		m.ID = 1 // mover.New needs an ID; a preflight creates no object that is named after it
	}
	r := newRunner(c, catalog.Lease{}, m)
	if err := r.worker.makeMovers(); err != nil {
		return nil, err
	}
	report, err := r.worker.there.Preflight(ctx, mover.PreflightOptions{})
	if err == nil {
		report.BytesPerSecond = c.cfg.Limits().BytesPerSecond
	}
	return report, err
}
