package transaction

import (
	"log/slog"
	"os"
	"testing"

	"shardproxy/internal/pgtest"
	"shardproxy/proxy/backend/backendtest"
	"shardproxy/topology"
)

func TestMain(m *testing.M) { os.Exit(pgtest.MainNoLeaks(m)) }

// cluster is shards with what ends their transactions.
type cluster struct {
	*backendtest.Shards
	decisions *Decisions
	recovery  *Recovery
}

func newCluster(t *testing.T, shards int, service string) *cluster {
	t.Helper()
	c := &cluster{Shards: backendtest.New(t, shards, "CREATE TABLE t (id int PRIMARY KEY, v text)", service)}
	c.decisions = NewDecisions(c.Service)
	c.recovery = NewRecovery(RecoveryConfig{
		Cluster: "kit", Decisions: c.decisions, Service: c.Service, Watch: c.Watch, Sessions: c.Sessions,
		Snapshot: func() *topology.Snapshot { return c.Map }, Known: func(string) bool { return true }, Committed: func(string) {},
		Log: slog.New(slog.DiscardHandler),
	})
	return c
}

// prepare leaves a row in t of a shard to a prepared transaction.
func (c *cluster) prepare(shard int, gid string) {
	c.Helper()
	c.Query(shard, "BEGIN; INSERT INTO t VALUES (1, 'prepared'); PREPARE TRANSACTION '"+gid+"'")
}
