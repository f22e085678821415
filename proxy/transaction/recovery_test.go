package transaction

import (
	"errors"
	"fmt"
	"slices"
	"strings"
	"testing"
	"time"

	"shardproxy/internal/postgres"
	"shardproxy/proxy/backend"
)

// TestRecovery foretells what recovery does, and then sees it done.
func TestRecovery(t *testing.T) {
	c := newCluster(t, 3, postgres.Superuser)
	if err := c.decisions.Install(t.Context(), &c.Map.Shards[0]); err != nil {
		t.Fatal(err)
	}
	c.Query(0, "INSERT INTO shardproxy.commits (gid, participants) VALUES ('shardproxy:kit:s1:aa', '{s2,s3}')")
	c.prepare(1, "shardproxy:kit:s1:aa:s2")
	c.prepare(2, "shardproxy:kit:s1:bb:s3")
	c.prepare(0, "shardproxy:other:s1:cc:s1")
	var lines []string
	for _, p := range c.recovery.List(t.Context()) {
		next, _, _ := strings.Cut(p.Next, " in ")
		lines = append(lines, fmt.Sprint(p.Shard, " ", p.GID, " ", p.Participants, " ", next, " ", p.Err))
	}
	slices.Sort(lines) // they are of the same moment
	const want = `s1 shardproxy:other:s1:cc:s1 [] nothing: it is none of this cluster's <nil>
s2 shardproxy:kit:s1:aa:s2 [s1 s2 s3] commit <nil>
s3 shardproxy:kit:s1:bb:s3 [s1 s3] roll back <nil>`
	if got := strings.Join(lines, "\n"); got != want {
		t.Errorf("got:\n%s\nwant:\n%s", got, want)
	}
	for i := range c.Map.Shards { // recovery looks at the shards that sessions have pools for
		node := c.Map.Shards[i].Nodes[0]
		c.Sessions.Get(backend.Key{Address: node.Address(), Database: node.Database, User: postgres.Superuser}, c.Map.Shards[i].Name)
	}
	c.Run(c.recovery.Run)
	c.Await("recovery ends them", time.Minute, func() bool { return len(c.Prepared(1))+len(c.Prepared(2)) == 0 })
	for shard, want := range []int{0, 1, 0} {
		if got := len(c.Query(shard, "SELECT v FROM t")); got != want {
			t.Errorf("shard %d has %d rows, want %d", shard, got, want)
		}
	}
	if len(c.Prepared(0)) != 1 {
		t.Error("recovery has ended a transaction of another cluster")
	}
}

// TestListWithoutAShard: a shard that does not answer is reported, and what it has decided is waited for.
func TestListWithoutAShard(t *testing.T) {
	c := newCluster(t, 2, postgres.Superuser)
	c.prepare(1, "shardproxy:kit:s1:aa:s2")
	c.Map.Shards[0].Nodes[0].Database = "absent"
	var next string
	var failed error
	for _, p := range c.recovery.List(t.Context()) {
		next, failed = next+p.Next, errors.Join(failed, p.Err)
	}
	if next != "wait for shard s1, which has decided" || failed == nil {
		t.Errorf("next: %q, error %v", next, failed)
	}
}

// TestLeaveOver ends a transaction long before recovery would.
func TestLeaveOver(t *testing.T) {
	c := newCluster(t, 1, postgres.Superuser)
	c.Run(c.recovery.Run)
	c.prepare(0, "left")
	c.recovery.LeaveOver("s9", "COMMIT PREPARED 'left'", postgres.Superuser) // is not in the map
	c.recovery.LeaveOver("s1", "COMMIT PREPARED 'left'", postgres.Superuser)
	c.Await("it is committed", recoverAfter/2, func() bool { return len(c.Query(0, "SELECT v FROM t")) == 1 })
}
