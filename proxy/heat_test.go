package proxy

import (
	"fmt"
	"slices"
	"testing"
	"time"

	"shardproxy/proxy/cluster/heat"
)

// TestHeat: each way to send a statement leads to samples of its key, and to its shape.
func TestHeat(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	c.query("PREPARE p AS SELECT 3 FROM t WHERE user_id = $1")
	for key, way := range map[string]struct {
		shape string
		send  func()
	}{
		"1": {"SELECT $1 FROM t WHERE user_id = $2", func() { c.query("SELECT 'secret' FROM t WHERE user_id = 1") }},
		"2": {"SELECT v FROM t WHERE user_id = $1", func() { c.roundTrip(append(run("SELECT v FROM t WHERE user_id = $1", "2"), syncM)...) }},
		"3": {"SELECT $2 FROM t WHERE user_id = $1", func() { c.query("EXECUTE p(3)") }},
		"4": {"DELETE FROM t WHERE user_id = $1", func() { c.query("DELETE FROM t WHERE user_id = 4; SELECT 1") }},
	} {
		waitFor(t, fmt.Sprintf("the key %s and the shape %s", key, way.shape), func() bool {
			for range heat.Every {
				way.send()
			}
			keys, shapes := k.srv.Heat.Keys.Picture(k.srv.Snapshot(), time.Now()).Keys(10), k.srv.Heat.Statements.List(time.Now())
			return slices.ContainsFunc(keys, func(k heat.Key) bool { return k.Text == key && k.Table.Name == "t" }) &&
				slices.ContainsFunc(shapes, func(s heat.Statement) bool { return s.Shape == way.shape })
		})
	}
	c.query("SELECT count(*) FROM t WHERE v = 'a'")
	c.roundTrip(append(run("SELECT count(*) FROM t WHERE v = $1", "b"), syncM)...)
	scatters := slices.DeleteFunc(k.srv.Heat.Statements.List(time.Now()), func(s heat.Statement) bool { return !s.Scatter })
	if len(scatters) != 1 || scatters[0].Shape != "SELECT count(*) FROM t WHERE v = $1" || scatters[0].Calls != 2 ||
		scatters[0].Shards != 2*kitShards || scatters[0].Why == nil {
		t.Errorf("scatters = %+v, want one shape with two calls on all shards, and a reason", scatters)
	}
}

// TestHeatHasTheClientsShape sends statements that the proxy rewrites.
func TestHeatHasTheClientsShape(t *testing.T) {
	k := newKit(t)
	c := k.connect()
	c.want("CREATE TABLE e (user_id bigserial, a int, b int, c int)", "C:CREATE TABLE Z:I")
	c.query("PREPARE p AS INSERT INTO e (c) VALUES ($1)")
	for shape, send := range map[string]func(){
		"INSERT INTO e (a) VALUES ($1)": func() { c.query("INSERT INTO e (a) VALUES (1)") },
		"INSERT INTO e (b) VALUES ($1)": func() { c.roundTrip(append(run("INSERT INTO e (b) VALUES ($1)", "2"), syncM)...) },
		"INSERT INTO e (c) VALUES ($1)": func() { c.query("EXECUTE p(3)") },
		"SELECT count(*) FROM pg_class": func() { c.query("SELECT count(*) FROM pg_class") },
	} {
		waitFor(t, "the shape "+shape, func() bool {
			for range heat.Every {
				send()
			}
			return slices.ContainsFunc(k.srv.Heat.Statements.List(time.Now()), func(s heat.Statement) bool { return s.Shape == shape })
		})
	}
}
