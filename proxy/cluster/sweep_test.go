package cluster

import (
	"strconv"
	"testing"

	"shardproxy/proxy/backend"
	"shardproxy/router"
)

func TestSweeper(t *testing.T) {
	r, err := router.New(router.DefaultConfig())
	if err != nil {
		t.Fatal(err)
	}
	s := sweeper{Cluster: &Cluster{Router: r, Statements: backend.NewStatements(10 * restEntries)}}
	fill := func(statements int, schema uint64) {
		for i := range statements {
			s.Statements.Intern("SELECT "+strconv.Itoa(i), nil, schema, backend.NoSettings)
		}
		s.Stats.Queries.Add(1)
	}
	want := func(when string, looks, statements int) {
		t.Helper()
		for range looks {
			s.look(2)
		}
		if got := s.Statements.Len(); got != statements {
			t.Errorf("%s: %d statements are held, want %d", when, got, statements)
		}
	}
	fill(10, 1)
	fill(20, 2)
	want("after a change of the schema", 1, 20)
	want("a small cache at rest", 2*restLooks, 20)
	for range 3 {
		fill(restEntries+1, 2)
		want("a large cache in a short pause", restLooks, restEntries+1)
	}
	want("a large cache at rest", 1, 0)
}
