package harness

import (
	"slices"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"
)

func TestStatementLog(t *testing.T) {
	ctx := t.Context()
	plain, err := StartPlain(ctx)
	if err != nil {
		t.Fatal(err)
	}
	defer plain.Stop()
	conn, err := pgconn.Connect(ctx, plain.DSN())
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close(ctx)
	conn.Exec(ctx, "SELECT 'before'").ReadAll()
	log, err := plain.LogStatements(ctx)
	if err != nil {
		t.Fatal(err)
	}
	conn.Exec(ctx, "begin; SELECT 'a;''b', $x$;$x$ -- c;\n, 12 AS n1; PREPARE TRANSACTION 'x'").ReadAll()
	conn.Exec(ctx, "COMMIT PREPARED 'x'").ReadAll()
	for _, sql := range []string{"SELECT $1::int", "SELECT 1 / $1::int", "SELECT 1 / (random() * $1::int)"} { // the second fails in Bind, the third in Execute
		conn.ExecParams(ctx, sql, [][]byte{[]byte("0")}, nil, nil, nil).Read()
	}
	var got []string
	for range 2 {
		if err := log.Read(func(s Statement) { got = append(got, s.Command()+": "+s.Text) }); err != nil {
			t.Fatal(err)
		}
	}
	want := []string{
		"BEGIN: begin", "SELECT: SELECT ?, ? , ? AS n1", "PREPARE TRANSACTION: PREPARE TRANSACTION ?", "COMMIT PREPARED: COMMIT PREPARED ?",
		"SELECT: SELECT $1::int", "SELECT: SELECT ? / $1::int", "SELECT: SELECT ? / (random() * $1::int)",
	}
	if !slices.Equal(got, want) {
		t.Errorf("the log has\n%q, want\n%q", got, want)
	}
}
