package mover

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"shardproxy/internal/sleep"
	"shardproxy/internal/sqlstate"
	"shardproxy/internal/timelimit"
	"shardproxy/wire/replication"
	"shardproxy/wire/wal"
)

// slotPatience is how long Drop waits until a slot is not in use any more. The server's sender may use it for a while after the receiver has gone.
const slotPatience = 10 * time.Second

// Snapshot is the state of the source at which the slot's stream begins. It lives as long as its connection: Close it
// when the copy is done.
type Snapshot struct {
	LSN  wal.LSN
	name string
	conn *pgconn.PgConn
}

// Close ends the snapshot.
func (s *Snapshot) Close() { closeSession(s.conn) }

// Prepare makes the publication and the replication slot on the source, and the progress row on the target. It first removes those of an
// earlier attempt. To make the slot, PostgreSQL waits until all transactions have ended that have written in any database of the source
// server. Preflight names the old ones.
func (m *Mover) Prepare(ctx context.Context) (*Snapshot, error) {
	return m.prepare(ctx, false)
}

// PrepareStream is Prepare for a stream without a copy. The stream begins at the position that PrepareStream returns. It is used for the way
// back of a move, some time before the cutover.
func (m *Mover) PrepareStream(ctx context.Context) (wal.LSN, error) {
	s, err := m.prepare(ctx, true)
	if err != nil {
		return 0, err
	}
	s.Close()
	return s.LSN, nil
}

func (m *Mover) prepare(ctx context.Context, copied bool) (*Snapshot, error) {
	target, err := m.connect(ctx, Target)
	if err != nil {
		return nil, err
	}
	defer target.Close(context.WithoutCancel(ctx))
	if err := m.claim(ctx, target); err != nil {
		return nil, err
	}
	source, err := m.connect(ctx, Source)
	if err != nil {
		return nil, err
	}
	defer source.Close(context.WithoutCancel(ctx))
	sourceShape, err := m.bothShapes(ctx, source, target)
	if err != nil {
		return nil, err
	}
	if err := m.dropSource(ctx, source); err != nil {
		return nil, err
	}
	if err := m.publish(ctx, source, sourceShape); err != nil {
		return nil, fmt.Errorf("creating publication %s: %w", m.name, err)
	}
	snapshot, err := m.createSlot(ctx)
	if err != nil {
		return nil, err
	}
	if err = ensureProgress(ctx, target); err == nil {
		err = m.writeProgress(ctx, target, progress{lsn: snapshot.LSN, copied: copied, shape: sourceShape})
	}
	if err != nil {
		snapshot.Close()
		return nil, fmt.Errorf("storing the progress: %w", err)
	}
	return snapshot, nil
}

// bothShapes reads the tables of both sides. It returns an error if one of them cannot move.
func (m *Mover) bothShapes(ctx context.Context, source, target *pgx.Conn) (shape, error) {
	s, err := m.readShape(ctx, source)
	if err != nil {
		return nil, fmt.Errorf("source: %w", err)
	}
	t, err := m.readShape(ctx, target)
	if err != nil {
		return nil, fmt.Errorf("target: %w", err)
	}
	for _, one := range s {
		if one.Problem != "" {
			return nil, fmt.Errorf("table %s: %s", one.TableName, one.Problem)
		}
	}
	for name, what := range s.compare(t) {
		return nil, fmt.Errorf("table %s on the target is another: %s", name, what)
	}
	return s, nil
}

// publish makes the publication for the tables. It does not use publish_via_partition_root, because PostgreSQL 15 then leaves out TRUNCATE of a
// partition. So the stream has the changes of a partition under the partition's own name.
func (m *Mover) publish(ctx context.Context, source *pgx.Conn, s shape) error {
	sql := fmt.Sprintf("CREATE PUBLICATION %s FOR TABLE %s", quote(m.name), joined(s, ", ", (*table).from))
	var version int
	if err := source.QueryRow(ctx, "SELECT current_setting('server_version_num')::int").Scan(&version); err != nil {
		return err
	}
	if version >= 180000 { // 18 refuses an UPDATE or DELETE in a table of REPLICA IDENTITY FULL if a column of it is not published
		sql += " WITH (publish_generated_columns = stored)"
	}
	_, err := source.Exec(ctx, sql)
	return err
}

func (m *Mover) createSlot(ctx context.Context) (*Snapshot, error) {
	conn, err := m.replicate(ctx, Source)
	if err != nil {
		return nil, err
	}
	results, err := conn.Exec(ctx, replication.Slot{Name: m.name, Snapshot: replication.ExportSnapshot}.CreateSQL()).ReadAll()
	if err == nil && (len(results) != 1 || len(results[0].Rows) != 1 || len(results[0].Rows[0]) < 3) {
		err = errors.New("the answer is not that of CREATE_REPLICATION_SLOT")
	}
	var lsn wal.LSN
	if err == nil {
		lsn, err = wal.ParseLSN(string(results[0].Rows[0][1]))
	}
	if err != nil {
		closeSession(conn)
		return nil, fmt.Errorf("creating replication slot %s: %w", m.name, err)
	}
	return &Snapshot{LSN: lsn, name: string(results[0].Rows[0][2]), conn: conn}, nil
}

// StartAt makes the stream leave out the transactions before lsn, a position of its source. It is for the way back of a
// move: until the target got the ranges, only the mover wrote there.
func (m *Mover) StartAt(ctx context.Context, lsn wal.LSN) error {
	target, err := m.connect(ctx, Target)
	if err != nil {
		return err
	}
	defer target.Close(context.WithoutCancel(ctx))
	if err := m.claim(ctx, target); err != nil {
		return err
	}
	const set = "UPDATE shardproxy.progress SET lsn = greatest(lsn, $2::text::pg_lsn), updated_at = now() WHERE name = $1"
	tag, err := target.Exec(ctx, set, m.name, lsn.String())
	if err == nil && tag.RowsAffected() == 0 || sqlstate.Of(err) == "42P01" {
		return ErrNotPrepared
	}
	return err
}

// Drop removes the slot, the publication and the progress row, if they exist. It ends the stream of an earlier mover.
func (m *Mover) Drop(ctx context.Context) error {
	if err := m.DropSide(ctx, Source); err != nil {
		return err
	}
	return m.DropSide(ctx, Target)
}

// DropSide is Drop on one side only.
func (m *Mover) DropSide(ctx context.Context, side Side) error {
	conn, err := m.connect(ctx, side)
	if err != nil {
		return err
	}
	defer conn.Close(context.WithoutCancel(ctx))
	if side == Source {
		return m.dropSource(ctx, conn)
	}
	if err := m.claim(ctx, conn); err != nil {
		return err
	}
	if _, err := conn.Exec(ctx, "DELETE FROM shardproxy.progress WHERE name = $1", m.name); err != nil && sqlstate.Of(err) != "42P01" {
		return fmt.Errorf("removing the progress: %w", err)
	}
	return nil
}

func (m *Mover) dropSource(ctx context.Context, source *pgx.Conn) error {
	ctx, cancel := context.WithTimeoutCause(ctx, timelimit.Of(slotPatience), fmt.Errorf("replication slot %s stays active", m.name))
	defer cancel()
	for {
		if err := m.endSender(ctx, source); err != nil {
			return fmt.Errorf("ending the stream of %s: %w", m.name, ended(ctx, err))
		}
		_, err := source.Exec(ctx, "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = $1", m.name)
		if err == nil || sqlstate.Of(err) == "42704" { // another session has just dropped it
			break
		}
		if sqlstate.Of(err) != "55006" {
			return fmt.Errorf("dropping replication slot %s: %w", m.name, ended(ctx, err))
		}
		if sleep.For(ctx, 20*time.Millisecond) != nil {
			return context.Cause(ctx)
		}
	}
	if _, err := source.Exec(ctx, "DROP PUBLICATION IF EXISTS "+quote(m.name)); err != nil {
		return fmt.Errorf("dropping publication %s: %w", m.name, ended(ctx, err))
	}
	return nil
}

// endSender ends the server process that uses the slot, for a mover that has gone or has lost its lease.
func (m *Mover) endSender(ctx context.Context, source *pgx.Conn) error {
	_, err := source.Exec(ctx, "SELECT pg_terminate_backend(active_pid) FROM pg_replication_slots WHERE slot_name = $1 AND active_pid IS NOT NULL", m.name)
	return err
}

// checkShape returns the present tables of the source. It returns an error if they do not fit those that the move was prepared with.
func (m *Mover) checkShape(ctx context.Context, source *pgx.Conn, prepared shape) (shape, error) {
	now, err := m.readShape(ctx, source)
	var missing tableError
	if errors.Is(err, errNoTable) && errors.As(err, &missing) {
		return nil, ErrSchemaChanged{missing.table, "it is gone"}
	}
	if err != nil {
		return nil, err
	}
	for _, t := range prepared {
		if what := t.differs(now.byName(t.TableName)); what != "" {
			return nil, ErrSchemaChanged{t.TableName, what}
		}
	}
	return now, nil
}
