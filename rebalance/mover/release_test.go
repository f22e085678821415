package mover

import (
	"context"
	"errors"
	"fmt"
	"testing"

	"shardproxy/internal/pgtest"
	"shardproxy/topology"
)

// TestTwoMovesExchangeValues has two moves into one target. A row of each source takes the token of a row of the other
// source, so that the copy of each is in the way of the other stream. Neither stream may need the other one to go first.
func TestTwoMovesExchangeValues(t *testing.T) {
	a := newWorld(t, replicaRole, tokensSchema, tokens())
	b := newWorldOn(t, [2]*pgtest.Server{a.server[Source], a.server[Target]}, replicaRole, tokensSchema, tokens())
	keys := newHands(a, 0)
	b.db[Target], b.spec.Target, b.spec.Ranges = a.db[Target], a.spec.Target, []topology.KeyRange{{Start: lowerHalf[0].End}}
	b.m = b.mover()
	const insert = "INSERT INTO tokens VALUES (%d, %d, %d, repeat('%[1]d ', 2000))"
	a.exec(Source, fmt.Sprintf(insert, 1, keys.inside[0], 1))
	a.exec(Source, fmt.Sprintf(insert, 3, keys.inside[0], 3))
	b.exec(Source, fmt.Sprintf(insert, 2, keys.outside[0], 2))
	a.copy(CopyOptions{})
	b.copy(CopyOptions{})
	a.exec(Source, "BEGIN; UPDATE tokens SET token = 4 WHERE id = 3; "+fmt.Sprintf(insert, 5, keys.inside[0], 2)+"; DELETE FROM tokens WHERE id = 1; COMMIT")
	b.exec(Source, "UPDATE tokens SET token = 1 WHERE id = 2")

	run := func(ctx context.Context, w *world) error {
		lsn, err := w.m.SourceLSN(ctx)
		if err != nil {
			return err
		}
		return w.m.NewStream(StreamOptions{StopAt: lsn}).Run(ctx)
	}
	if err := run(t.Context(), a); !errors.As(err, new(ErrTaken)) {
		t.Fatalf("the first stream ends with %v, want ErrTaken: the other move still has the value", err)
	}
	for _, w := range []*world{b, a} {
		if err := run(t.Context(), w); err != nil {
			t.Fatalf("a stream ends with %v, want no error", err)
		}
	}
	const rows = "SELECT string_agg(concat_ws(' ', id, token, body = repeat(id || ' ', 2000)), ', ' ORDER BY id) FROM tokens"
	if got, want := a.one(Target, rows), "2 1 t, 3 4 t, 5 2 t"; got != want {
		t.Errorf("the target has %s, want %s", got, want)
	}
}
