package backend

import (
	"context"
	"errors"
	"io"
	"log/slog"
	"net"
	"os"
	"testing"
	"testing/synctest"
	"time"

	"shardproxy/topology"
	"shardproxy/topology/inspect"
	"shardproxy/wire"
)

// mute is a dialer whose servers accept the login and never answer afterwards.
type mute struct{ tcp }

func (mute) Dial(context.Context, Key) (*wire.ServerConn, error) {
	ours, theirs := net.Pipe()
	go func() { _, _ = io.Copy(io.Discard, theirs) }()
	return &wire.ServerConn{Conn: ours}, nil
}

// TestProofOfMuteServer: a session that acquires a connection gets an error when the server hangs after the login.
func TestProofOfMuteServer(t *testing.T) {
	snap := mapOf(t, 1, topology.Node{Host: "127.0.0.1", Port: 1, Database: "d"})
	synctest.Test(t, func(t *testing.T) {
		w := NewWatch(WatchConfig{
			Log:   slog.New(slog.DiscardHandler),
			Prove: func(context.Context, string, inspect.Query) (Proof, error) { return Proof{}, nil },
		}, snap)
		pools := NewPools(mute{}, Limits{Max: 1})
		w.Steer(pools)
		ctx, giveUp := context.WithTimeout(t.Context(), time.Hour)
		defer giveUp()
		_, err := pools.Get(Key{Address: "127.0.0.1:1", Database: "d", User: "u"}, "s1").Acquire(ctx, &Waiter{})
		if !errors.Is(err, os.ErrDeadlineExceeded) || ctx.Err() != nil {
			t.Errorf("Acquire from a mute server = %v, and ctx.Err() = %v; want a deadline error, nil", err, ctx.Err())
		}
	})
}
