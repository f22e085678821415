package replay

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"net"
	"strings"
	"sync"
	"time"

	"shardproxy/internal/sqlstate"
	"shardproxy/internal/waves"
	"shardproxy/proxy/backend"
	"shardproxy/proxy/transaction"
	"shardproxy/topology"
	"shardproxy/wire"
)

// Shards connects to the primaries. Its connections are outside of the budget for sessions, which may all be waiting for the locks of a prepared part.
type Shards struct {
	Service  *backend.Service
	Sessions *backend.Pools
	Watch    *backend.Watch
	Recovery *transaction.Recovery
	Width    func() waves.Width
	Log      *slog.Logger

	silent sync.Map // by address: the time.Time until which a server is not tried again
}

// silentTime keeps the shards of one server from waiting for it one after the other.
const silentTime = 3 * time.Second

// ErrAway says that a shard's primary cannot be used now.
var ErrAway = errors.New("is away")

func (s *Shards) server(shard *topology.Shard) string { return s.Service.Address(shard) }

// on runs f on a new connection. An error names the shard.
func (s *Shards) on(ctx context.Context, role string, shard *topology.Shard, f func(*backend.Conn) error) error {
	node, connected := s.Watch.Primary(shard), false
	until, probes := s.silent.Load(node.Address())
	probing := time.Now().Add(time.Hour)                          // one shard tries a silent server again, and the others do not wait for it
	probes = probes && time.Since(until.(time.Time)) < silentTime // an older finding says nothing
	if probes && (time.Now().Before(until.(time.Time)) || !s.silent.CompareAndSwap(node.Address(), until, probing)) {
		return fmt.Errorf("shard %s %w: %s does not answer", shard.Name, ErrAway, node.Address())
	}
	defer s.silent.CompareAndDelete(node.Address(), probing)
	err := s.Service.OnNodeAs(ctx, role, node, func(c *backend.Conn) error {
		s.silent.Delete(node.Address())
		connected = true
		return f(c)
	})
	code := sqlstate.Of(err)
	refusesUs := strings.HasPrefix(code, "28") || strings.HasPrefix(code, "53")
	switch n, _ := errors.AsType[net.Error](err); {
	case err == nil:
		return nil
	case ctx.Err() != nil:
		return context.Cause(ctx)
	case !connected && n != nil && n.Timeout():
		s.silent.Store(node.Address(), time.Now().Add(silentTime))
	case refusesUs, connected && code != "" && code != codeReadOnly && !strings.HasPrefix(code, "57P"):
		return fmt.Errorf("shard %s: %w", shard.Name, err)
	}
	return fmt.Errorf("shard %s %w: %s", shard.Name, ErrAway, err.Error())
}

// Ask runs a query with one value on each shard, outside of any transaction. It returns the values that are not empty, by the name of the shard.
func (s *Shards) Ask(ctx context.Context, role string, shards []*topology.Shard, sql string) (map[string]string, error) {
	var mu sync.Mutex
	values := make(map[string]string)
	return values, waves.Each(ctx, s.Width(), shards, s.server, func(ctx context.Context, shard *topology.Shard) error {
		return s.on(ctx, role, shard, func(c *backend.Conn) error {
			rows, err := c.Rows(ctx, sql)
			if err == nil && rows[0][0] != "" {
				mu.Lock()
				defer mu.Unlock()
				values[shard.Name] = rows[0][0]
			}
			return err
		})
	})
}

// codeReadOnly comes from a node that is no longer the primary.
const codeReadOnly = "25006"

// run runs steps, and returns the rows of those that count. before, unless it is "", runs before each step.
func run(ctx context.Context, c *backend.Conn, shard, before string, steps []*transaction.Step) (counted int64, err error) {
	for _, step := range steps {
		if step = step.On(shard); len(step.SQL) == 0 {
			continue
		}
		if before != "" {
			if _, err := c.Rows(ctx, before); err != nil {
				return 0, err
			}
		}
		tag, err := c.Execute(ctx, string(step.SQL), step.Types, step.Bind, step.Data)
		if _, rows, _ := wire.SplitTag(tag); step.Counts {
			counted += rows
		}
		if err := step.Check(tag, err); err != nil {
			return counted, err
		}
	}
	return counted, nil
}

// beginSQL begins the transaction of a replay, by the map of an epoch.
func beginSQL(epoch topology.Epoch) string {
	return fmt.Sprintf("BEGIN ISOLATION LEVEL READ COMMITTED READ WRITE; SET LOCAL shardproxy.epoch = %d; SET LOCAL jit = off; SET LOCAL idle_in_transaction_session_timeout = '1min'; ", epoch)
}
