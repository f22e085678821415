package inspect

import (
	"fmt"
	"strconv"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"

	"shardproxy/internal/pgtest"
)

func TestRecordEnd(t *testing.T) {
	const page, segment = 8192, 16 << 20
	for _, c := range []struct{ insert, want uint64 }{
		{3*segment + 5*page + 24, 3*segment + 5*page}, // the last record fills its page
		{3*segment + 40, 3 * segment},                 // and the page is the last one of its file
		{3*segment + 5*page + 40, 3*segment + 5*page + 40},
		{3*segment + 5*page + 8000, 3*segment + 5*page + 8000},
		{3*segment + 5*page + 32, 3*segment + 5*page + 32}, // the end of a record that began on the page before
	} {
		if got := recordEnd(c.insert, page, segment); got != c.want {
			t.Errorf("%x: %x, want %x", c.insert, got, c.want)
		}
	}
}

func standingOf(t *testing.T, conn *pgx.Conn) Standing {
	t.Helper()
	s, err := AskStanding(t.Context(), Over(conn.PgConn()))
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// TestStandingAtPageEnds writes until the log ends exactly at the end of a page, and then of a file. Then nothing more is written, and the replica
// must still count as having everything.
func TestStandingAtPageEnds(t *testing.T) {
	primary := pgtest.Start(t, pgtest.Options{Settings: map[string]string{"autovacuum": "off", "checkpoint_timeout": "1h", "bgwriter_lru_maxpages": "0"}})
	replica := primary.Replica(t)
	on, behind := primary.Connect(t, "postgres"), replica.Connect(t, "postgres")
	at := func() uint64 {
		var text string
		if err := on.QueryRow(t.Context(), "SELECT (pg_current_wal_insert_lsn() - '0/0')::text").Scan(&text); err != nil {
			t.Fatal(err)
		}
		n, err := strconv.ParseUint(text, 10, 64)
		if err != nil {
			t.Fatal(err)
		}
		return n
	}
	caughtUp := func(what string) {
		t.Helper()
		want := standingOf(t, on)
		for end := time.Now().Add(time.Minute); ; {
			got := standingOf(t, behind)
			if got.Position >= want.Position {
				if !got.Replica || want.Replica || got.System != want.System || got.Timeline != 1 || want.Timeline != 1 || !got.Streams {
					t.Fatalf("%s: primary %+v, replica %+v", what, want, got)
				}
				return
			}
			if time.Now().After(end) {
				t.Fatalf("%s: the primary is at %v, the replica stays at %v", what, want.Position, got.Position)
			}
		}
	}
	const page = 8192
	for try := 0; ; try++ {
		// A message of n bytes takes n bytes and a constant in the log. Two messages show the constant, and the third one fills the page.
		emit := func(n uint64) uint64 {
			if _, err := on.Exec(t.Context(), fmt.Sprintf("SELECT pg_logical_emit_message(true, '', repeat('x', %d))", n)); err != nil {
				t.Fatal(err)
			}
			return at()
		}
		before := emit(1000)
		extra := emit(1000) - before - 1000
		left := page - at()%page
		if left < extra+8 {
			continue
		}
		if emit(left-extra)%page == shortPageHeader {
			break
		}
		if try == 50 {
			t.Fatal("the log never ended with a page")
		}
	}
	caughtUp("the end of a page")
	if _, err := on.Exec(t.Context(), "SELECT pg_switch_wal()"); err != nil {
		t.Fatal(err)
	}
	if at()%(16<<20) != longPageHeader {
		t.Fatalf("the log is at %v after a switch", at())
	}
	caughtUp("the end of a file")
}

// TestStandingOfAurora asks servers that have neither positions in their log nor a receiver. AskStanding must still
// find out their roles. The replica must not count as having everything.
func TestStandingOfAurora(t *testing.T) {
	primary := pgtest.Start(t)
	replica := primary.Replica(t)
	primary.LikeAurora(t, "postgres")
	var there bool
	behind := replica.Connect(t, "postgres")
	for !there {
		if err := behind.QueryRow(t.Context(), "SELECT to_regproc('pg_catalog.aurora_version') IS NOT NULL").Scan(&there); err != nil {
			t.Fatal(err)
		}
	}
	writer, reader := standingOf(t, primary.Connect(t, "postgres")), standingOf(t, behind)
	if writer.Replica || !reader.Replica {
		t.Errorf("the writer says %+v, the reader %+v", writer, reader)
	}
	if writer.System == 0 || writer.System != reader.System || writer.Timeline == 0 || writer.Timeline != reader.Timeline {
		t.Errorf("%+v and %+v are not of one cluster", writer, reader)
	}
	if writer.Position <= reader.Position {
		t.Errorf("the reader is at %v, the writer at %v: the reader must not count as up to date", reader.Position, writer.Position)
	}
}
