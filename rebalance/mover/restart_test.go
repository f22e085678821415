package mover

import (
	"testing"

	"shardproxy/internal/pgtest"
)

// TestServersRestart restarts the source and the target while a stream runs, both by a normal shutdown and after a kill.
func TestServersRestart(t *testing.T) {
	durable := map[string]string{"synchronous_commit": "on"}
	w := newWorldOn(t, [2]*pgtest.Server{
		pgtest.Start(t, pgtest.Options{Settings: durable}), pgtest.Start(t, pgtest.Options{Settings: durable}),
	}, replicaRole, zooSchema, zooTables()...)
	w.fence(Target)
	ws := w.write(Source, pgtest.Seed(t), 3, 200, 0)
	ws.await(t, 300)
	w.copy(CopyOptions{})
	s := start(t, w.m, StreamOptions{})
	for _, side := range []Side{Source, Target, Source, Target} {
		ws.await(t, 200)
		if side == Target {
			// After a kill, the target must still have everything that the mover has confirmed to the slot.
			if err := w.server[side].Kill(); err != nil {
				t.Fatal(err)
			}
		}
		if err := w.server[side].Restart(); err != nil {
			t.Fatal(err)
		}
	}
	ws.await(t, 200)
	ws.stop(t)
	s.catchUp()
	w.same()
}
