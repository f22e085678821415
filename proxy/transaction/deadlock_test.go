package transaction

import (
	"context"
	"log/slog"
	"slices"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"shardproxy/internal/postgres"
	"shardproxy/topology"
	"shardproxy/topology/gossip"
)

// fixedSessions have had no answer since the test began.
type fixedSessions struct {
	ties    []gossip.Tie
	gaveWay chan uint32
}

func (f *fixedSessions) Await(ctx context.Context) bool { return ctx.Err() == nil }

func (f *fixedSessions) AtSeveral() map[uint32]uint64 {
	list := make(map[uint32]uint64)
	for _, t := range f.ties {
		list[t.Session] = 7
	}
	return list
}

func (f *fixedSessions) Ties(of []gossip.Process) (ties []gossip.Tie) {
	for _, t := range f.ties {
		if slices.ContainsFunc(t.Processes, func(p gossip.Process) bool { return slices.Contains(of, p) }) {
			ties = append(ties, t)
		}
	}
	return ties
}

func (f *fixedSessions) Tie(session uint32) gossip.Tie {
	return f.ties[slices.IndexFunc(f.ties, func(t gossip.Tie) bool { return t.Session == session })]
}

func (f *fixedSessions) GiveWay(_ context.Context, session uint32, _ uint64) {
	select {
	case f.gaveWay <- session:
	default:
	}
}

// TestDeadlocks has sessions 1 and 2 wait for each other on two shards, and session 3 for session 1. Session 2 gives way.
func TestDeadlocks(t *testing.T) {
	c := newCluster(t, 2, postgres.Superuser)
	sessions := &fixedSessions{gaveWay: make(chan uint32, 1)}
	var conns [3][2]*pgx.Conn
	for i := range conns {
		tie := gossip.Tie{Session: uint32(i + 1)}
		for shard, db := range c.Databases {
			conn := c.PG.Connect(t, db)
			conns[i][shard] = conn
			tie.Processes = append(tie.Processes, gossip.Process{Address: c.Map.Shards[shard].Nodes[0].Address(), PID: conn.PgConn().PID()})
			if _, err := conn.Exec(t.Context(), "BEGIN"); err != nil {
				t.Fatal(err)
			}
		}
		sessions.ties = append(sessions.ties, tie)
	}
	ctx, cancel := context.WithCancel(t.Context())
	lock := func(session, shard, key int) error {
		_, err := conns[session-1][shard].Exec(ctx, "SELECT pg_advisory_xact_lock($1)", key)
		return err
	}
	for _, held := range []struct{ session, shard, key int }{{1, 0, 1}, {1, 0, 2}, {2, 1, 1}} {
		if err := lock(held.session, held.shard, held.key); err != nil {
			t.Fatal(err)
		}
	}
	ended := make(chan error, 3)
	go func() { ended <- lock(1, 1, 1) }()
	go func() { ended <- lock(2, 0, 1) }()
	go func() { ended <- lock(3, 0, 2) }() // in a queue of its own, as a session that waits also blocks the sessions behind it
	c.Run(NewDeadlocks(DeadlocksConfig{
		Sessions: sessions, Service: c.Service, Watch: c.Watch, Snapshot: func() *topology.Snapshot { return c.Map }, Log: slog.New(slog.DiscardHandler),
	}).Run)
	for range 2 {
		select {
		case got := <-sessions.gaveWay:
			if got != 2 {
				t.Errorf("session %d gives way, want 2", got)
			}
		case <-time.After(time.Minute):
			t.Error("no session gives way")
		}
	}
	cancel()
	for range 3 {
		if err := <-ended; err == nil {
			t.Error("a session has got its lock: there was no deadlock")
		}
	}
}
