package doctor

import (
	"regexp"
	"testing"

	"github.com/google/go-cmp/cmp"

	"shardproxy/changes/consumers"
	"shardproxy/changes/slots"
	"shardproxy/topology"
	"shardproxy/topology/inspect"
)

func TestStreams(t *testing.T) {
	c := newClinic(t, 2)
	want := func(want string) {
		t.Helper()
		if diff := cmp.Diff(want, regexp.MustCompile(`\d+ MB`).ReplaceAllString(c.examine(true, false), "N MB")); diff != "" {
			t.Errorf("Examine (-want +got):\n%s", diff)
		}
	}
	c.pg.Exec(t, c.databases[0], "CREATE PUBLICATION everything FOR ALL TABLES")
	want("streams warning [s2] publication everything is not as on s1")
	c.pg.Exec(t, c.databases[1], "CREATE PUBLICATION everything FOR ALL TABLES")
	for shard := range topology.ShardID(2) {
		if err := c.onShard(t.Context(), shard, func(query inspect.Query) error { return slots.Install(t.Context(), query) }); err != nil {
			t.Fatal(err)
		}
	}
	c.publish(c.content())
	want("")

	c.pg.Exec(t, c.databases[0], "SELECT pg_create_logical_replication_slot('cache_s1', 'pgoutput')")
	defer c.pg.Exec(t, c.databases[0], "SELECT pg_drop_replication_slot('cache_s1')")
	const missing = "streams error [s2] the replication slot of consumer cache is missing: the consumer gets no changes of the shard\n"
	want(missing + "streams warning [s1, s2] nothing limits the log that consumers retain: one that stops fills the disk")
	c.cfg.StreamLimits = func() consumers.Limits { return consumers.Limits{Alarm: 1, Max: 1 << 30} }
	want(missing + "streams warning [s1] consumer cache is idle, and retains N MB of log")
}
