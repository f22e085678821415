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
)

// Shards connects to the primaries. Its connections are outside of the budget for sessions, which may all be waiting for an entry.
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

// Away returns the names of the shards that a role cannot use now. It logs in to each shard, as a pool would wait for a new primary.
func (s *Shards) Away(ctx context.Context, role string, shards []*topology.Shard) (map[string]bool, error) {
	var mu sync.Mutex
	away := make(map[string]bool)
	return away, waves.Each(ctx, s.Width(), shards, s.server, func(ctx context.Context, shard *topology.Shard) error {
		logIn := func() error { return s.on(ctx, role, shard, func(*backend.Conn) error { return nil }) }
		if s.Sessions.Paused(shard.Name) && !s.Sessions.Paused("") || errors.Is(logIn(), ErrAway) {
			mu.Lock()
			defer mu.Unlock()
			away[shard.Name] = true
		}
		return context.Cause(ctx)
	})
}

// codeReadOnly comes from a node that is no longer the primary.
const codeReadOnly = "25006"
