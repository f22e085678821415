package transaction

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strings"
	"sync"
	"time"

	"shardproxy/proxy/backend"
	"shardproxy/topology"
	"shardproxy/wire"
)

const (
	barrierMost = 5 * time.Second         // how long a barrier may stand. The servers end it after that time by themselves
	barrierWait = 500 * time.Millisecond  // for the locks, and again for the commits that were decided before
	vacuumWait  = 1500 * time.Millisecond // for the locks in later tries: autovacuum only gives way after deadlock_timeout, a second by default
	settleEvery = 2 * time.Millisecond
)

// barrier keeps commits over several shards waiting, those of all proxies. It locks the table of decisions on each shard.
type barrier struct {
	*Recovery
	byServer bool // see PointRequest
	members  []*member
	lockWait time.Duration
}

// A statement with MeetBarrier in front and the condition NoBarrier commits before a barrier stands, or after its end, or does nothing.
const (
	MeetBarrier = "WITH barrier AS (DELETE FROM shardproxy.commits WHERE false) "
	NoBarrier   = "NOT EXISTS (SELECT FROM pg_prepared_xact() p WHERE p.gid LIKE '%:barrier!%')"
)

// BusyError says that a commit over several shards has not ended in time for a restore point.
type BusyError struct {
	What     string
	prepared *topology.Shard // has a part of a transaction that is committed elsewhere; nil: a lock was in the way
}

func (e *BusyError) Error() string { return e.What }

// hold runs f while no transaction is committed on one shard and not yet on another. It returns nil only if that was so until f had returned.
func (b *barrier) hold(ctx context.Context, f func(ctx context.Context) error) error {
	holding, cancel := context.WithTimeout(ctx, barrierMost)
	defer cancel()
	err := onEach(b.members, func(m *member) error { return b.lock(holding, m) })
	if err == nil {
		err = b.settle(holding)
	}
	if err == nil {
		err = f(holding)
	}
	if errors.As(err, new(*BusyError)) {
		if failed := b.end(holding, "ROLLBACK"); failed != nil {
			return failed
		}
	}
	if err != nil {
		return err // the caller closes the connections
	}
	// A server that has lost its lock has lost its transaction with it, so COMMIT fails there.
	if err := b.end(holding, "COMMIT"); err != nil {
		return err
	}
	ctx, cancel = context.WithTimeout(ctx, backend.ServiceTime)
	defer cancel()
	return onEach(b.members, func(m *member) (err error) {
		if m.maySwitch { // the archive only gets files that are complete
			_, err = m.query(ctx, "SELECT pg_catalog.pg_switch_wal()")
		}
		return err
	})
}

func (b *barrier) end(ctx context.Context, sql string) error {
	return onEach(b.members, func(m *member) error {
		if _, err := m.query(ctx, sql); err != nil {
			return err
		}
		return m.lower(ctx)
	})
}

// lockersSQL names the oldest session that may have blocked member.lock.
const lockersSQL = `SELECT l.pid FROM pg_catalog.pg_locks l LEFT JOIN pg_catalog.pg_stat_activity a ON a.pid = l.pid
	WHERE l.relation = 'shardproxy.commits'::pg_catalog.regclass AND l.granted AND l.mode NOT IN ('AccessShareLock', 'ShareLock')
	AND l.database = (SELECT oid FROM pg_catalog.pg_database WHERE datname = pg_catalog.current_database()) ORDER BY a.xact_start LIMIT 1`

// lock begins the member's transaction. On a shard it waits for the transactions that have written a decision, and keeps others from writing one.
func (b *barrier) lock(ctx context.Context, m *member) error {
	if m.shard != nil && b.byServer {
		if err := b.raise(ctx, m); err != nil {
			return err
		}
	}
	// The commit waits for no replica, because it would keep the lock meanwhile.
	sql := fmt.Sprintf("BEGIN ISOLATION LEVEL READ COMMITTED READ WRITE; SET LOCAL search_path = pg_catalog, pg_temp; SET LOCAL synchronous_commit = local;"+
		" SET LOCAL idle_in_transaction_session_timeout = %[1]d; SET LOCAL statement_timeout = %[1]d; SET LOCAL lock_timeout = %d",
		barrierMost.Milliseconds(), b.lockWait.Milliseconds())
	if m.shard != nil && !b.byServer {
		sql += "; LOCK TABLE shardproxy.commits IN SHARE MODE"
	}
	_, err := m.query(ctx, sql)
	if refused, ok := errors.AsType[*wire.Error](err); !ok || refused.Code != wire.CodeLockNotAvailable {
		return err
	}
	rows, err := m.query(ctx, "ROLLBACK; "+lockersSQL)
	switch {
	case err != nil:
		return err
	case len(rows) == 0:
		return &BusyError{What: "a commit over several shards has taken too long"}
	}
	return errDeciding(rows[0][0])
}

func errDeciding(pid string) error {
	return &BusyError{What: "pid " + pid + " has begun a commit over several shards, and does not end it"}
}

// settle waits until the transactions that were decided before the locks are committed on all their shards. Those that are prepared without a
// decision stay: they are committed nowhere, and after a restore Recovery rolls them back.
func (b *barrier) settle(ctx context.Context) error {
	for end := time.Now().Add(barrierWait); ; time.Sleep(settleEvery) {
		err := b.lookForHalves(ctx)
		if !errors.As(err, new(*BusyError)) || time.Now().After(end) {
			return err
		}
	}
}

// lookForHalves returns a *BusyError if a transaction is committed on its first shard and still prepared on another.
func (b *barrier) lookForHalves(ctx context.Context) error {
	var mu sync.Mutex                           // guards the two maps
	asked := make(map[string][]string)          // gids as literals, by the name of the shard that decides
	waiting := make(map[string]*topology.Shard) // by gid: a shard that has a prepared part
	err := onEach(b.members, func(m *member) error {
		if m.shard == nil {
			return nil
		}
		rows, err := m.query(ctx, "SELECT gid, database FROM pg_prepared_xacts WHERE gid NOT LIKE '%:barrier!%'")
		mu.Lock()
		defer mu.Unlock()
		for _, row := range rows {
			for _, on := range m.stands {
				if gid, first, ours := splitGID(b.Cluster, row[0], on.Shard); ours && on.database == row[1] {
					asked[first], waiting[gid] = append(asked[first], backend.Literal(gid)), on.shard
				}
			}
		}
		return err
	})
	if err != nil {
		return err
	}
	var deciders []*member
	for _, m := range b.members {
		deciders = append(deciders, slices.DeleteFunc(slices.Clone(m.stands), func(on *member) bool { return asked[on.Shard] == nil })...)
	}
	return onEach(deciders, func(m *member) error {
		rows, err := m.query(ctx, "SELECT gid FROM shardproxy.commits WHERE NOT aborted AND gid IN ("+strings.Join(asked[m.Shard], ",")+") LIMIT 1")
		if err != nil || len(rows) == 0 {
			return err
		}
		gid := rows[0][0]
		return &BusyError{What: "transaction " + gid + " is committed, and still prepared on shard " + waiting[gid].Name, prepared: waiting[gid]}
	})
}
