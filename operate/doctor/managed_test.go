package doctor

import (
	"context"
	"testing"

	"shardproxy/internal/pgtest"
	"shardproxy/topology/inspect"
)

// TestVisitOfAurora reads the facts of a primary from a server that refuses what Amazon Aurora refuses.
func TestVisitOfAurora(t *testing.T) {
	server := pgtest.Start(t)
	server.LikeAurora(t, "postgres")
	conn := server.Connect(t, "postgres")
	query := inspect.Over(conn.PgConn())
	f, err := readFacts(t.Context(), query)
	if err != nil || f.recovery || f.walLevel != "logical" {
		t.Errorf("readFacts = %+v, %v, want a primary with wal_level logical", f, err)
	}
	var v visit
	for _, read := range []func(context.Context, inspect.Query, *visit) error{readPrepared, readLeft} {
		if err := read(t.Context(), query, &v); err != nil {
			t.Errorf("reading more of a primary = %v, want nil", err)
		}
	}
}
