package admin

import (
	"context"
	"strings"
	"testing"

	"shardproxy/proxy/transaction"
	"shardproxy/topology"
)

func TestRestorePointRefusals(t *testing.T) {
	j := &journal{desk: newDesk(t)}
	cfg := testConfig()
	cfg.Operator, cfg.Mover = j.desk, j
	meanwhile := make(chan func() error, 1)
	cfg.RestorePoints.Make = func(_ context.Context, _ *topology.Snapshot, req transaction.PointRequest) ([]transaction.PointPosition, error) {
		return []transaction.PointPosition{{Name: req.Name}}, (<-meanwhile)()
	}
	c := startConsoleOf(t, cfg, j.desk)
	conn := connect(t, c, "root")
	for _, test := range []struct {
		sql       string
		meanwhile func() error
		want      string
	}{
		{"CREATE RESTORE POINT nightly", func() error { return nil }, "(catalog)  nightly_20"},
		{"CREATE RESTORE POINT 'a b'", nil, `22023 "a b" is not a name`},
		{"CREATE RESTORE POINT p", func() error { return &transaction.BusyError{What: "pid 7"} }, "55P03 there is no restore point: pid 7"},
		{
			"CREATE RESTORE POINT p WHOLE_SECONDS", func() error {
				return j.AddMoves(t.Context(), []topology.MoveRecord{{Source: "s1", Target: "s2"}})
			}, "55000 move 1 from s1 to s2 is open",
		},
		{"CREATE RESTORE POINT p", nil, "55000 move 1 from s1 to s2 is open"},
	} {
		if test.meanwhile != nil {
			meanwhile <- test.meanwhile
		}
		if got := run(t, conn, test.sql); !strings.HasPrefix(got, test.want) {
			t.Errorf("%s = %q, want %q", test.sql, got, test.want)
		}
	}
	j.records, j.behind = nil, 99
	if got := run(t, conn, "CREATE RESTORE POINT p"); !strings.HasPrefix(got, "40001 ") {
		t.Errorf("CREATE RESTORE POINT with an old map = %q, want 40001", got)
	}
}
