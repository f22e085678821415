package settings

import (
	"os"
	"strings"
	"testing"

	"shardproxy/internal/pgtest"
	"shardproxy/proxy/backend"
	"shardproxy/proxy/backend/backendtest"
	"shardproxy/proxy/branch/branchtest"
	"shardproxy/proxy/cluster"
	"shardproxy/proxy/fanout"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

func TestMain(m *testing.M) { os.Exit(pgtest.MainNoLeaks(m)) }

type session struct {
	*branchtest.Session
	t      *testing.T
	keeper *Keeper
}

func logIn(t *testing.T, c *cluster.Cluster, base *backend.Settings) (session, error) {
	s := branchtest.NewSession(t, c)
	keeper := New(s.Client, s.Round, s.Params, s.Reads, s.Set, fanout.New(s.Client, s.Round, s.Stmt, s.Params, s.Set))
	return session{s, t, keeper}, keeper.LogIn(t.Context(), base)
}

// run runs each statement of a script in a round of its own, and queries on the first shard.
func (s session) run(script string) (err error) {
	for sql := range strings.SplitSeq(script, "; ") {
		switch plan := s.Plan(sql); plan.Kind {
		case router.Tx:
			err = s.Tx.Run(s.t.Context(), plan, sql)
		case router.Set:
			err = s.keeper.Set(s.t.Context(), plan, sql)
		default:
			s.Value(0, sql)
			err = s.keeper.FollowCalls(plan.State.SetConfig, 0)
		}
		if s.NextRound(); err != nil {
			return err
		}
	}
	return nil
}

// TestKeeper has one cluster for all cases, as its preparation takes most of the time.
func TestKeeper(t *testing.T) {
	c, shards := branchtest.Start(t, "SELECT")
	t.Run("as PostgreSQL", func(t *testing.T) { testAsPostgreSQL(t, c, shards) })
	t.Run("login", func(t *testing.T) { testLogIn(t, c) })
	t.Run("own", func(t *testing.T) { testOwn(t, c) })
	t.Run("residue", func(t *testing.T) { testResidue(t, c) })
}

// After each script both shards have the value of a direct connection. The sessions take turns on the same backends.
func testAsPostgreSQL(t *testing.T, c *cluster.Cluster, shards *backendtest.Shards) {
	direct := shards.PG.Connect(t, "postgres").PgConn()
	for _, script := range []string{
		"SET work_mem = 5120",
		"SELECT 1",
		"SET work_mem = '5MB'; RESET work_mem",
		"SET work_mem = '5MB'; RESET ALL",
		"SET LOCAL work_mem = '5MB'",
		"BEGIN; SET work_mem = '5MB'; COMMIT",
		"SET work_mem = '5MB'; BEGIN; SET work_mem = '6MB'; ROLLBACK",
		"BEGIN; SET work_mem = '5MB'; SAVEPOINT a; SET work_mem = '6MB'; ROLLBACK TO a",
		"BEGIN; SET LOCAL work_mem = '5MB'",
		"BEGIN; SET LOCAL work_mem = '5MB'; COMMIT",
		"BEGIN; SET LOCAL work_mem = '5MB'; SET work_mem = '6MB'",
		"BEGIN; SET LOCAL work_mem = '5MB'; RESET work_mem",
		"BEGIN; SET LOCAL work_mem = '5MB'; RESET ALL",
		"SET work_mem = '6MB'; BEGIN; SET LOCAL work_mem = '5MB'; RESET ALL; COMMIT",
		"BEGIN; SAVEPOINT a; SET LOCAL work_mem = '5MB'; RELEASE a",
		"BEGIN; SAVEPOINT a; SET LOCAL work_mem = '5MB'; ROLLBACK TO a",
		"SELECT set_config('work_mem', '5MB', false)",
		"BEGIN; SELECT set_config('work_mem', '5MB', true)",
	} {
		for sql := range strings.SplitSeq("ROLLBACK; RESET ALL; "+script, "; ") {
			branchtest.Must(t, direct.Exec(t.Context(), sql).Close())
		}
		want, err := direct.Exec(t.Context(), "SHOW work_mem").ReadAll()
		branchtest.Must(t, err)
		s, err := logIn(t, c, backend.NoSettings)
		branchtest.Must(t, err)
		branchtest.Must(t, s.run(script))
		for shard := range topology.ShardID(2) {
			branchtest.Expect(t, script+": work_mem on "+s.Client.ShardName(shard), s.Value(shard, "SHOW work_mem"), string(want[0].Rows[0][0]))
		}
		s.Control("ROLLBACK")
	}
}

func testLogIn(t *testing.T, c *cluster.Cluster) {
	_, err := logIn(t, c, backend.NoSettings.With("datestyle", "none"))
	branchtest.Expect(t, "error for an invalid setting", branchtest.Code(err), "22023")

	s, err := logIn(t, c, backend.NoSettings.With("datestyle", "german"))
	branchtest.Must(t, err)
	s.Flush()
	for _, step := range [][2]string{{"SET datestyle = sql, mdy", "SQL, MDY"}, {"RESET datestyle", "German, DMY"}} {
		branchtest.Must(t, s.run(step[0]))
		branchtest.Expect(t, "value after "+step[0], s.Value(1, "SHOW datestyle"), step[1])
		branchtest.Expect(t, "reports after "+step[0], string(s.Flush().Only("S")), string(wire.AppendParameterStatus(nil, "DateStyle", step[1])))
		s.NextRound()
	}
}

func testOwn(t *testing.T, c *cluster.Cluster) {
	s, err := logIn(t, c, backend.NoSettings)
	branchtest.Must(t, err)
	for _, step := range []struct {
		script, code string
		bound        topology.ShardID
	}{
		{"SET shardproxy.shard = s2", "", 1},
		{"SET shardproxy.shard = s3", "22023", 1},
		{"SET LOCAL shardproxy.shard = s1", "0A000", 1},
		{"SET shardproxy.read = never", "22023", 1},
		{"SET shardproxy.colour = red", "42704", 1},
		{"RESET shardproxy.shard", "", topology.NoShard},
		{"BEGIN; SELECT 1; SET shardproxy.shard = s2", "25001", topology.NoShard},
		{"ROLLBACK; SET shardproxy.key = 7", "", c.Snapshot().Owner(topology.HashInt(7))},
	} {
		branchtest.Expect(t, "error of "+step.script, branchtest.Code(s.run(step.script)), step.code)
		branchtest.Expect(t, "shard after "+step.script, s.Params.Bound, step.bound)
	}
}

// A setting that code has changed reaches the other shard, and no other session.
func testResidue(t *testing.T, c *cluster.Cluster) {
	s, err := logIn(t, c, backend.NoSettings)
	branchtest.Must(t, err)
	var code router.Template
	code.State.Residue = &router.Residue{Settings: []string{"lock_timeout"}, Lasting: true}
	s.keeper.Executes(&code, "")
	s.keeper.NoteEntering(s.Use(0))
	s.Value(0, "DO $$BEGIN SET lock_timeout = '7s'; END$$")
	s.keeper.Settle()
	s.NextRound()
	branchtest.Expect(t, "lock_timeout on the other shard", s.Value(1, "SHOW lock_timeout"), "7s")
	branchtest.Expect(t, "lock_timeout of another session", branchtest.NewSession(t, c).Value(0, "SHOW lock_timeout"), "0")
}
