package entries

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"sync"
	"sync/atomic"
	"time"

	"shardproxy/internal/timelimit"
	"shardproxy/proxy/backend"
	"shardproxy/shard/fence"
	"shardproxy/topology"
	"shardproxy/wire/loop"
)

// Config has what a Store needs.
type Config struct {
	Pools    *backend.Pools // those of the sessions, so that their limits and pauses hold
	Watch    *backend.Watch
	Role     func() string
	Secret   func() fence.Secret
	Snapshot func() *topology.Snapshot
	Stamp    func(*topology.Snapshot) topology.Epoch
	Lease    func(shard string, known, outside bool, query func(sql string) ([][]string, error)) (*backend.Lease, bool, error)
	Log      *slog.Logger
}

// Store is the entries of all shards, as one proxy uses them. Any goroutine may use it.
type Store struct {
	cfg    Config
	tables atomic.Pointer[tables]
	doubts doubts

	life context.Context // ends with Run
	end  context.CancelFunc

	mu    sync.Mutex // guards lines, and their queues
	lines map[lineKey]*line
}

// ConnectionsMax is how many connections a Store opens to one shard: those of the two lines, and the sweeper's.
const ConnectionsMax = 3

// New returns a Store. It sweeps only during Run.
func New(cfg Config) *Store {
	s := &Store{cfg: cfg, lines: make(map[lineKey]*line)}
	s.life, s.end = context.WithCancel(context.Background())
	s.doubts.wake = make(chan struct{}, 1)
	return s
}

// answerTime bounds one use of a connection.
const answerTime = 5 * time.Second

// setupSQL prepares a connection, whatever the defaults of the role are. All sessions of a line wait while it waits for a lock.
// An entry must be on the disk before its row, which a client may commit synchronously.
const setupSQL = `SET search_path = pg_catalog, pg_temp; SET default_transaction_isolation = 'read committed'; SET lock_timeout = '20ms';
	SET plan_cache_mode = force_generic_plan; SET enable_seqscan = off; SET jit = off; SET intervalstyle = postgres;
	SELECT set_config('client_encoding', getdatabaseencoding(), false),
		set_config('synchronous_commit', replace(current_setting('synchronous_commit'), 'off', 'on'), false); `

var errNotServing = errors.New("the node is no primary, or is fenced for a later map")

// on runs f with a connection to the primary of a shard, for work that was planned by the map of an epoch.
func (s *Store) on(ctx context.Context, shard *backend.Shard, epoch topology.Epoch, task *loop.Task, f func(context.Context, *backend.Conn) error) error {
	ctx, cancel := context.WithTimeout(ctx, timelimit.Of(answerTime))
	defer cancel()
	node := shard.View().Primary
	pool := s.cfg.Pools.Get(backend.Key{Address: node.Address(), Database: node.Database, User: s.cfg.Role(), Shared: true}, shard.Name)
	c, err := pool.Acquire(ctx, &backend.Waiter{Task: task, Hasty: true})
	if err != nil {
		return err
	}
	defer pool.Release(c)
	if c.Broken = c.Standby || shard.View().Primary != node; c.Broken {
		return errNotServing
	}
	if err := s.stamp(ctx, c); err != nil {
		return err
	}
	lease := pool.Lease()
	if lease == nil || time.Since(lease.At) > topology.LeaseTime {
		lease, _, err = s.cfg.Lease(shard.Name, lease != nil, true, func(sql string) ([][]string, error) { return c.Rows(ctx, sql) })
		if pool.SetLease(lease); err != nil {
			return err
		}
	}
	if lease.Epoch > epoch {
		return errNotServing
	}
	return f(ctx, c)
}

// stamp gives a connection the epoch of the proxy's map. The fence still refuses an entry that an older map has led there.
func (s *Store) stamp(ctx context.Context, c *backend.Conn) error {
	epoch := s.cfg.Stamp(s.cfg.Snapshot())
	if c.Epoch == epoch {
		return nil
	}
	sql := fmt.Sprintf("SET shardproxy.epoch = %d", epoch)
	if c.Epoch == 0 {
		sql = setupSQL + sql
	}
	_, err := c.Rows(ctx, sql)
	if err == nil {
		c.Epoch = epoch
	}
	return err
}
