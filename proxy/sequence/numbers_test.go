package sequence

import (
	"context"
	"strings"
	"testing"

	"shardproxy/proxy/cluster"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// firstShard has one sequence with a CACHE, and answers only shared draws.
type firstShard struct {
	Session
	next, cache int64
	version     string
	draws       int
}

func (*firstShard) Schema() *topology.Schema                    { return new(topology.Schema) }
func (*firstShard) ProxyBlocks() *cluster.ProxyBlocks           { return nil }
func (*firstShard) ReadOnly() bool                              { return false }
func (*firstShard) MayHaveAltered() bool                        { return false }
func (*firstShard) DrawsInTransaction() bool                    { return false }
func (f *firstShard) Leased(_ router.Draw, version string) bool { return version == f.version }

func (f *firstShard) DrawShared(_ context.Context, _ router.Draw, n int) (*cluster.Drawn, error) {
	drawn := &cluster.Drawn{Version: f.version}
	for f.draws++; len(drawn.Numbers) < n || f.next%f.cache != 0; {
		f.next++
		drawn.Numbers = append(drawn.Numbers, f.next)
	}
	return drawn, nil
}

var (
	nextval = router.Draw{Verb: router.DrawNext, Sequence: "s"}
	currval = router.Draw{Verb: router.DrawCurrent, Sequence: "s"}
	lastval = router.Draw{Verb: router.DrawLast}
)

// expect compares the drawn values, or the SQLSTATE of the error.
func expect(t *testing.T, s *Numbers, want string, draws ...router.Draw) {
	t.Helper()
	values, err := s.Draw(t.Context(), &router.Drawing{Draws: draws}, nil)
	if e, ok := err.(*wire.Error); ok {
		values = []string{e.Code}
	}
	if got := strings.Join(values, " "); got != want {
		t.Errorf("Draw = %s, %v, want %s", got, err, want)
	}
}

func TestEachSessionHasItsBlock(t *testing.T) {
	shard := &firstShard{cache: 10}
	a, b := For(shard), For(shard)
	expect(t, &a, "1 1 2 2", nextval, currval, nextval, lastval)
	expect(t, &b, "55000", currval)
	expect(t, &b, "11", nextval)
	if expect(t, &a, "3", nextval); shard.draws != 2 {
		t.Errorf("the shard was asked %d times, want 2", shard.draws)
	}
	shard.version = "altered"
	expect(t, &a, "21", nextval)
	a.Discard()
	expect(t, &a, "55000", lastval)
}

func TestRestartedRoundLeavesNoGap(t *testing.T) {
	s := For(&firstShard{cache: 1})
	expect(t, &s, "1 2", nextval, nextval)
	s.RestartRound()
	expect(t, &s, "1 2", nextval, nextval)
	s.EndRound()
	s.RestartRound()
	expect(t, &s, "3", nextval)
}

func TestReservationGrowsToWhatAFunctionDraws(t *testing.T) {
	s, reserved := For(&firstShard{cache: 1}), new(Reservation)
	call := &router.Template{Effects: router.Effects{Reservations: []*router.Reservation{{Draw: nextval}}}}
	drewThree := func(string) ([][]string, error) { return [][]string{{"3", "1", "t"}}, nil }
	for _, want := range []bool{false, true} {
		if sql, err := s.Reserve(t.Context(), reserved, call, drewThree); err != nil || !strings.HasSuffix(sql[0], ", 1, false)") {
			t.Fatalf("Reserve = %q, %v, want setval to 1", sql, err)
		}
		if got, err := s.Confirm(reserved, drewThree); got != want || err != nil {
			t.Fatalf("Confirm = %t, %v, want %t", got, err, want)
		}
	}
	expect(t, &s, "3 4", lastval, nextval)
}
