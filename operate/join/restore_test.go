package join

import (
	"context"
	"errors"
	"log/slog"
	"strings"
	"testing"

	"shardproxy/internal/pgtest"
	"shardproxy/topology"
)

// TestPassNumbers restores the first shard, from which all numbers come. The next numbers must be above those that rows of any shard have.
func TestPassNumbers(t *testing.T) {
	pg := pgtest.Start(t)
	const schema = `CREATE TABLE t (id bigserial PRIMARY KEY, "Odd id" int GENERATED ALWAYS AS IDENTITY, n int);
		CREATE SEQUENCE down INCREMENT -1; ALTER TABLE t ALTER n SET DEFAULT nextval('down'); CREATE SEQUENCE alone;`
	var nodes []topology.Node
	for name, rows := range map[string]string{"first": "2", "second": "7"} {
		pg.Exec(t, "postgres", "CREATE DATABASE "+name)
		pg.Exec(t, name, schema+"INSERT INTO t (id, n) SELECT g, -g FROM generate_series(1, "+rows+") g; SELECT setval('t_id_seq', 1)")
		nodes = append(nodes, topology.Node{Host: pg.Host, Port: pg.Port, Database: name})
	}
	if nodes[0].Database != "first" {
		nodes[0], nodes[1] = nodes[1], nodes[0]
	}
	j := &Joiner{DSN: func(n topology.Node) string { return pg.DSN(n.Database) }, Log: slog.New(slog.DiscardHandler)}
	r := &restoration{
		addition: addition{Joiner: j, shard: topology.Shard{Name: "s1", Nodes: nodes[:1]}, others: []topology.Shard{{Name: "s2", Nodes: nodes[1:]}}},
	}
	var err error
	if r.new, err = j.open(t.Context(), "s1", nodes[0]); err != nil {
		t.Fatal(err)
	}
	defer r.close()
	for range 2 { // again, as after a crash
		if err := r.passNumbers(t.Context()); err != nil {
			t.Fatal(err)
		}
	}
	next, err := r.new.column(t.Context(), `SELECT concat_ws(' ', nextval('t_id_seq'), nextval('"t_Odd id_seq"'), nextval('down'))`)
	if err != nil || next[0] != "8 8 -8" {
		t.Errorf("the next numbers are %v, %v", next, err)
	}
	if lost := r.notesOf(RestoreLost); len(lost) != 2 || !strings.Contains(lost[0].Object, "alone") {
		t.Errorf("what cannot be known: %v", lost)
	}
}

// TestOtherIsSound restores one of two shards that were both restored from older backups. The rows of reference tables
// must come from the third shard, although no proxy has noticed yet that the second one is out of date, too.
func TestOtherIsSound(t *testing.T) {
	pg := pgtest.Start(t)
	var shards []topology.Shard
	for _, name := range []string{"s1", "s2", "s3"} {
		shards = append(shards, topology.Shard{Name: name, Nodes: []topology.Node{{Host: pg.Host, Port: pg.Port, Database: name}}})
	}
	snap, err := topology.NewSnapshot(1, shards, topology.EqualRanges(3), nil)
	if err != nil {
		t.Fatal(err)
	}
	j := &Joiner{
		DSN:     func(topology.Node) string { return pg.DSN("postgres") },
		KeptOut: func(string) error { return nil },
		Examine: func(_ context.Context, shard string) error {
			if shard == "s2" {
				return errors.New("it was restored")
			}
			return nil
		},
	}
	r := &restoration{addition: addition{Joiner: j, shard: shards[0]}, snap: snap}
	defer r.close()
	if err := r.openOther(t.Context()); err != nil || r.old.name != "s3" {
		t.Errorf("reference tables come from shard %s, %v", r.old.name, err)
	}
}
