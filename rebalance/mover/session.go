package mover

import (
	"context"
	"errors"
	"fmt"
	"hash/fnv"
	"maps"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"shardproxy/internal/sleep"
	"shardproxy/internal/sqlstate"
	"shardproxy/internal/timelimit"
	"shardproxy/shard/fence"
	"shardproxy/shard/marker"
	"shardproxy/topology/inspect"
	"shardproxy/wire/replication"
	"shardproxy/wire/wal"
)

// takeover is how long a mover waits until the sessions of an earlier mover, which it has ended, are gone.
const takeover = 10 * time.Second

// sessionSettings make both sides write and read values in the same form, whatever the settings of the role and the database are. search_path
// is empty, as in PostgreSQL's own apply workers, so that a user's function cannot take the place of a built-in one.
var sessionSettings = map[string]string{
	"search_path":                   "",
	"client_encoding":               "UTF8",
	"datestyle":                     "ISO",
	"intervalstyle":                 "postgres",
	"timezone":                      "UTC",
	"extra_float_digits":            "3",
	"bytea_output":                  "hex",
	"lc_monetary":                   "C",
	"xmloption":                     "content",
	"standard_conforming_strings":   "on",
	"row_security":                  "off", // an error instead of rows left out
	"synchronous_commit":            "on",  // a position is only reported to the source when it is durable
	"default_transaction_isolation": "read committed",
	"default_transaction_read_only": "off",
	"jit":                           "off",
}

// connect opens a session on a side. The caller must close it.
func (m *Mover) connect(ctx context.Context, side Side) (*pgx.Conn, error) {
	conn, err := pgx.ConnectConfig(ctx, m.sessionConfig(side))
	if err != nil {
		return nil, fmt.Errorf("connecting to the %s: %w", side, err)
	}
	return conn, nil
}

func (m *Mover) sessionConfig(side Side) *pgx.ConnConfig {
	cfg := m.config(side).Copy()
	maps.Copy(cfg.RuntimeParams, sessionSettings)
	cfg.RuntimeParams[fence.MoveSetting] = m.markerText()
	cfg.RuntimeParams["application_name"] = m.name
	delete(cfg.RuntimeParams, "options")
	inspect.WithoutTimeouts(&cfg.Config) // a timeout for idle transactions would also end a session that exports a snapshot
	return cfg
}

// replicate opens a session that speaks the replication protocol.
func (m *Mover) replicate(ctx context.Context, side Side) (*pgconn.PgConn, error) {
	cfg := m.sessionConfig(side)
	cfg.RuntimeParams["replication"] = "database"
	cfg.RuntimeParams["wal_sender_timeout"] = replication.SenderTimeout
	conn, err := pgconn.ConnectConfig(ctx, &cfg.Config)
	if err != nil {
		return nil, fmt.Errorf("connecting to the %s for replication: %w", side, err)
	}
	return conn, nil
}

// mayReplicate tries to open a replication connection. It does not look at the attribute REPLICATION, because managed services have other rights instead.
func (m *Mover) mayReplicate(ctx context.Context, side Side) (bool, error) {
	conn, err := m.replicate(ctx, side)
	switch sqlstate.Of(err) {
	case "42501":
		return false, nil
	case "53300": // no WAL sender is free: that is another problem than a missing right
		return true, nil
	}
	if err == nil {
		closeSession(conn)
	}
	return err == nil, err
}

// asReplica switches off user triggers, rules and foreign key checks for a session. It returns false if the role may not do that.
func asReplica(ctx context.Context, conn *pgx.Conn) (bool, error) {
	_, err := conn.Exec(ctx, fence.ReplicaSQL(false))
	if sqlstate.Of(err) == "42501" {
		return false, nil
	}
	return err == nil, err
}

// writer opens a session that may write rows of the move on a side.
func (m *Mover) writer(ctx context.Context, side Side) (conn *pgx.Conn, replica bool, err error) {
	if conn, err = m.connect(ctx, side); err != nil {
		return nil, false, err
	}
	if replica, err = asReplica(ctx, conn); err != nil {
		conn.Close(ctx)
		return nil, false, fmt.Errorf("preparing a session on the %s: %w", side, err)
	}
	return conn, replica, nil
}

// lockKey returns the key of an advisory lock. Each session that writes for a move holds this lock on the target, in shared mode.
func (m *Mover) lockKey() int64 {
	h := fnv.New64a()
	h.Write([]byte(m.name))
	return int64(h.Sum64())
}

// claim makes conn the only session that writes for the move. Other ones belong to a mover that was killed, or that has lost its lease and does not
// know it yet. claim ends them and waits until they are gone, so that none of them can commit later.
func (m *Mover) claim(ctx context.Context, conn *pgx.Conn) error {
	ctx, cancel := context.WithTimeoutCause(ctx, timelimit.Of(takeover), errors.New("the sessions of an earlier mover do not end"))
	defer cancel()
	key := m.lockKey()
	const end = `SELECT pg_terminate_backend(pid) FROM pg_locks
		WHERE locktype = 'advisory' AND database = (SELECT oid FROM pg_database WHERE datname = current_database())
		AND classid = ($1::int8 >> 32 & 4294967295)::oid AND objid = ($1::int8 & 4294967295)::oid AND objsubid = 1
		AND pid <> pg_backend_pid()`
	for {
		var free bool
		if err := conn.QueryRow(ctx, "SELECT pg_try_advisory_lock($1)", key).Scan(&free); err != nil {
			return ended(ctx, err)
		}
		if free {
			break
		}
		if _, err := conn.Exec(ctx, end, key); err != nil {
			return fmt.Errorf("ending an earlier mover of %s: %w", m.name, ended(ctx, err))
		}
		if sleep.For(ctx, 20*time.Millisecond) != nil {
			return context.Cause(ctx)
		}
	}
	const share = "SELECT pg_advisory_lock_shared($1), pg_advisory_unlock($1)"
	_, err := conn.Exec(ctx, share, key)
	return ended(ctx, err)
}

// join lets conn write for the move, too, beside the session that has called claim.
func (m *Mover) join(ctx context.Context, conn *pgx.Conn) error {
	var ok bool
	if err := conn.QueryRow(ctx, "SELECT pg_try_advisory_lock_shared($1)", m.lockKey()).Scan(&ok); err != nil {
		return err
	}
	if !ok {
		return ErrTakenOver
	}
	return nil
}

// markerSQL returns the first statement of each transaction in which the mover writes. It writes a message into the WAL, by which the streams of this move,
// and those of consumers, recognise the transaction and leave it out.
func (m *Mover) markerSQL() string {
	return "SELECT pg_logical_emit_message(true, " + literal(marker.MovePrefix) + ", " + literal(m.markerText()) + ")"
}

// SourceLSN returns a position in the source's WAL. It is after all transactions whose commit was reported to a client, or was visible to others, before
// the call. SourceLSN also flushes the WAL, so that the stream reaches the position at once, even if commits are asynchronous.
func (m *Mover) SourceLSN(ctx context.Context) (lsn wal.LSN, err error) {
	conn, err := m.connect(ctx, Source)
	if err != nil {
		return 0, err
	}
	defer conn.Close(ctx)
	return m.currentLSN(ctx, conn)
}

func (m *Mover) currentLSN(ctx context.Context, conn *pgx.Conn) (wal.LSN, error) {
	results, err := conn.PgConn().Exec(ctx, m.PositionSQL()).ReadAll()
	if err != nil {
		return 0, fmt.Errorf("reading the position of the log: %w", err)
	}
	return wal.ParseLSN(string(results[len(results)-1].Rows[0][0]))
}

// PositionSQL returns SQL that does what SourceLSN does, for a connection of the caller. It must be sent as one simple Query. The only row has the position.
func (m *Mover) PositionSQL() string {
	// Flush the WAL on this server only: a cutover must not wait for a replica that is down.
	return "SET LOCAL synchronous_commit = local; " + m.markerSQL() + "::text"
}
