package coordinator

import (
	"context"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"

	"shardproxy/rebalance"
	"shardproxy/shard/fence"
	"shardproxy/topology"
	"shardproxy/topology/inspect"
	"shardproxy/wire/wal"
)

// sideApplication is the application_name of a side.
const sideApplication = "shardproxy move"

// side is one shard of a move, with a connection for its fence. The connection is opened before clients wait.
type side struct {
	name   string
	config *pgx.ConnConfig
	conn   *pgx.Conn
}

// newSide returns the side for a shard whose primary is node. Only open connects, as the role that may move rows.
func (a *assignment) newSide(shard string, node topology.Node) (*side, error) {
	config, err := pgx.ParseConfig(a.c.cfg.DSN(node))
	if err != nil {
		return nil, fmt.Errorf("shard %s: %w", shard, err)
	}
	config.RuntimeParams["application_name"] = sideApplication
	inspect.WithoutTimeouts(&config.Config)
	return &side{name: shard, config: config}, nil
}

func (s *side) open(ctx context.Context) error {
	if s.conn != nil && !s.conn.IsClosed() {
		return nil
	}
	conn, err := pgx.ConnectConfig(ctx, s.config)
	if err != nil {
		return fmt.Errorf("shard %s: %w", s.name, err)
	}
	s.conn = conn
	return nil
}

func (s *side) close() {
	if s.conn == nil {
		return
	}
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	_ = s.conn.Close(ctx)
	s.conn = nil
}

// query is an inspect.Query. It uses the simple protocol, so that sql may have several statements. After an error it closes the connection.
func (s *side) query(ctx context.Context, sql string) (rows [][]string, err error) {
	if err := s.open(ctx); err != nil {
		return nil, err
	}
	return inspect.Over(s.conn.PgConn())(ctx, sql)
}

// lsn runs a query whose result is a position in the WAL.
func (s *side) lsn(ctx context.Context, sql string) (wal.LSN, error) {
	rows, err := s.query(ctx, sql)
	if err != nil {
		return 0, fmt.Errorf("the log of shard %s: %w", s.name, err)
	}
	return wal.ParseLSN(rows[0][0])
}

// on returns the shard of a side.
func (w *worker) on(at rebalance.Side) *side { return w.sides[at] }

// owned returns the fence that a side has by the present map.
func (w *worker) owned(at rebalance.Side) (fence.State, error) {
	snap := w.c.cfg.Keeper.Snapshot()
	id, ok := snap.ShardByName(w.of.Shard(at))
	if !ok {
		return fence.State{}, fmt.Errorf("there is no shard %q any more: %w", w.of.Shard(at), errFinal)
	}
	return fence.StateOf(snap, id), nil
}

// mapped returns the fences that both sides have by the map. It reads the map when no other move is in its cutover: while a cutover is taken back, its shards
// do not own yet what the map says. The caller must set these fences, not those of a later map. Then a late change of a fence cannot undo a cutover.
func (w *worker) mapped(ctx context.Context) (states [2]fence.State, err error) {
	for again := true; again; again = !w.c.free(w.of.ID, 0) {
		if err := w.c.quiet(ctx, w.of.ID); err != nil {
			return states, err
		}
		for at := range states {
			if states[at], err = w.owned(rebalance.Side(at)); err != nil {
				return states, err
			}
		}
	}
	// Nor is there a cutover by another coordinator, because this one still has the lease.
	return states, w.c.cfg.Catalog.RenewLease(ctx, w.lease, leaseTime, nil)
}

func (w *worker) tables() []fence.Table {
	schema := w.c.cfg.Schema()
	if schema == nil { // it is not loaded yet
		return nil
	}
	return fence.Tables(schema)
}
