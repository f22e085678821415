package transaction

import (
	"context"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"shardproxy/internal/postgres"
)

// withBarrier runs f with a barrier that is connected to all shards.
func (c *cluster) withBarrier(t *testing.T, f func(b *barrier)) {
	t.Helper()
	members, err := c.recovery.members(t.Context(), c.Map, PointRequest{})
	if err == nil {
		err = connectAll(t.Context(), members, func() error {
			f(&barrier{Recovery: c.recovery, members: connected(members, false), lockWait: barrierWait})
			return nil
		})
	}
	if err != nil {
		t.Fatal(err)
	}
}

const decide = "INSERT INTO shardproxy.commits (gid, participants) VALUES ('shardproxy:kit:s1:aa', '{s2}')"

func TestBarrierHoldsOnlyDecisions(t *testing.T) {
	c := newCluster(t, 2, postgres.Superuser)
	conn := c.PG.Connect(t, c.Databases[1])
	c.prepare(0, "shardproxy:kit:s2:bb:s1") // is not decided, so it is not in the way
	c.withBarrier(t, func(b *barrier) {
		err := b.hold(t.Context(), func(ctx context.Context) error {
			if _, err := conn.Exec(ctx, "SET lock_timeout = 10; "+decide); err == nil || !strings.Contains(err.Error(), "55P03") {
				t.Errorf("a decision behind the barrier = %v, want 55P03", err)
			}
			_, err := conn.Exec(ctx, "INSERT INTO t VALUES (1, 'one shard')")
			return err
		})
		if err != nil {
			t.Errorf("hold = %v", err)
		}
		c.Query(1, decide)
	})
}

func TestBarrierNamesWhatIsInTheWay(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 2, postgres.Superuser)
	conn := c.PG.Connect(t, c.Databases[0])
	c.prepare(1, "shardproxy:kit:s1:aa:s2")
	c.withBarrier(t, func(b *barrier) {
		for _, step := range []struct{ sql, want string }{
			{"BEGIN; " + decide, fmt.Sprintf("shard s1: pid %d has begun a commit", conn.PgConn().PID())},
			{"COMMIT", "shardproxy:kit:s1:aa is committed, and still prepared on shard s2"},
		} {
			if _, err := conn.Exec(t.Context(), step.sql); err != nil {
				t.Fatal(err)
			}
			err := b.hold(t.Context(), func(context.Context) error { return nil })
			if !errors.As(err, new(*BusyError)) || !strings.Contains(err.Error(), step.want) {
				t.Errorf("hold after %s = %v, want a BusyError with %q", step.sql, err, step.want)
			}
		}
	})
	// No proxy ends that transaction, so RestorePoint does.
	if _, err := c.recovery.RestorePoint(t.Context(), c.Map, PointRequest{Name: "p"}); err != nil || len(c.Query(1, "SELECT v FROM t")) != 1 {
		t.Errorf("RestorePoint = %v, want the prepared part committed", err)
	}
}

// TestBarrierEndsByItself: the servers end the barrier of a proxy that hangs, and that proxy then reports no success.
func TestBarrierEndsByItself(t *testing.T) {
	t.Parallel()
	c := newCluster(t, 1, postgres.Superuser)
	c.withBarrier(t, func(b *barrier) {
		b.lockWait = time.Minute
		if err := b.lock(t.Context(), b.members[0]); err != nil {
			t.Fatal(err)
		}
		c.Query(0, decide)
		if err := b.end(t.Context(), "COMMIT"); err == nil {
			t.Error("the end of a barrier that the server has ended = nil, want an error")
		}
	})
}

// TestRestorePointOfOneServer: databases of one server share a position, because PostgreSQL would stop at the first of two.
func TestRestorePointOfOneServer(t *testing.T) {
	c := newCluster(t, 2, postgres.Superuser)
	positions, err := c.recovery.RestorePoint(t.Context(), c.Map, PointRequest{Name: "p"})
	if err != nil || positions[0].Name != "p" || positions[0].LSN == "" || positions[1].LSN != positions[0].LSN || positions[1].Time != positions[0].Time {
		t.Errorf("RestorePoint = %+v, %v, want the same mark twice", positions, err)
	}
	c = newCluster(t, 1, postgres.Superuser)
	c.PG.LikeAurora(t, c.Databases[0])
	positions, err = c.recovery.RestorePoint(t.Context(), c.Map, PointRequest{Name: "p"})
	if err != nil || positions[0].Name != "" || positions[0].LSN != "" || positions[0].Time == "" {
		t.Errorf("RestorePoint on Aurora = %+v, %v, want only a time", positions, err)
	}
}
