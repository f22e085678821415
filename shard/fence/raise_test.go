package fence

import (
	"errors"
	"slices"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// TestRaise: Raise waits only for writers of the given tables. Afterwards older maps cannot write to any table.
func TestRaise(t *testing.T) {
	s, now, _ := users(t)
	plans := slices.DeleteFunc(s.tables(), func(t Table) bool { return t.Key != "" })
	other, writer := s.session(5), s.session(5)
	s.must(other, "BEGIN; INSERT INTO users VALUES (1)")
	s.must(writer, "BEGIN; INSERT INTO plans VALUES (1)")
	if err := Raise(t.Context(), s.query, 6, plans); !errors.Is(err, ErrBusy) {
		t.Errorf("Raise while a session writes to plans = %v, want ErrBusy", err)
	}
	if diff := cmp.Diff(now, s.read()); diff != "" {
		t.Errorf("Raise that returned ErrBusy changed the fence (-want +got):\n%s", diff)
	}
	s.must(writer, "COMMIT")
	if err := untilFree(func() error { return Raise(t.Context(), s.query, 6, plans) }); err != nil {
		t.Fatal(err)
	}
	raised := now
	raised.Epoch = 6
	if diff := cmp.Diff(raised, s.read()); diff != "" {
		t.Errorf("the fence after Raise (-want +got):\n%s", diff)
	}
	if found := s.check(raised); found != nil {
		t.Errorf("Check after Raise = %q, want no problem", found)
	}
	for _, sql := range []string{"INSERT INTO plans VALUES (2)", "INSERT INTO users VALUES (2)"} {
		if got := refusal(s.exec(s.session(5), sql)); got != staleWrite {
			t.Errorf("%s at the older epoch = %q, want %q", sql, got, staleWrite)
		}
		s.must(s.session(6), sql)
	}
	s.must(other, "COMMIT") // its write to users is also correct by the later map
	before := s.picture()
	if err := untilFree(func() error { return Raise(t.Context(), s.query, 5, plans) }); err != nil || s.picture() != before {
		t.Errorf("Raise to a lower epoch = %v, want nil and the same fence (-before +after):\n%s", err, cmp.Diff(before, s.picture()))
	}
}

func TestRaiseRefuses(t *testing.T) {
	s := newShard(t, "CREATE TABLE plans (id int PRIMARY KEY)")
	if err := Raise(t.Context(), s.query, 6, s.tables()); !errors.Is(err, ErrNotInstalled) {
		t.Errorf("Raise without a fence = %v, want ErrNotInstalled", err)
	}
	s.install(State{Shard: "s1", Epoch: 5, Owned: all})
	s.must(s.conn, "DROP TRIGGER shardproxy_epoch ON plans")
	var incomplete *IncompleteError
	if err := Raise(t.Context(), s.query, 6, s.tables()); !errors.As(err, &incomplete) {
		t.Errorf("Raise with a missing trigger = %v, want an IncompleteError", err)
	}
}
