package session

import (
	"log/slog"

	"shardproxy/proxy/cluster"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// Judge gives the verdicts of EXPLAIN (SHARDPROXY) without a client. It makes no connection, and knows no limits of users.
type Judge struct{ explainer explainer }

// NewJudge makes a Judge for a map that no proxy serves, and a session with this search_path.
func NewJudge(snap *topology.Snapshot, searchPath []string) (*Judge, error) {
	var cfg cluster.Config
	cfg.Router, cfg.Topology, cfg.Log = router.DefaultConfig(), snap, slog.New(slog.DiscardHandler)
	shared, err := cluster.New(cfg)
	if err != nil {
		return nil, err
	}
	return JudgeFor(shared, snap, nil, &router.Env{ID: 1, SearchPath: searchPath, StdStrings: true}), nil
}

// JudgeFor makes a Judge for a new session of a proxy.
func JudgeFor(shared *cluster.Cluster, snap *topology.Snapshot, defaults *cluster.Defaults, env *router.Env) *Judge {
	s := new(core)
	s.assemble(shared)
	s.routes, s.user, s.stmt.snap = &cluster.Routes{Snap: snap}, &cluster.User{}, snap
	s.parameters.defaults, s.parameters.env = defaults, env
	return &Judge{explainer{core: s}}
}

// Explain returns the lines of EXPLAIN (SHARDPROXY) for a statement. Its parameters have no values.
func (j *Judge) Explain(sql string) ([]string, *wire.Error) {
	s := &j.explainer
	t, err := s.planner.planOnly(sql)
	if err != nil {
		return nil, s.planner.errorFor(err)
	}
	return s.explanation(t, sql), nil
}

// Verdict plans a statement. The template is nil if the statement breaks a limit of the router.
func (j *Judge) Verdict(sql string) (Verdict, *router.Template) {
	s := &j.explainer
	t, err := s.planner.planOnly(sql)
	if err != nil {
		return refusedFor(s.planner.errorFor(err)), nil
	}
	t, sql = s.withNumbers(t, sql)
	v, _ := s.judge(t, sql)
	v.Tried = !v.Refuses() && t.Try().Likely()
	return v, t
}

// OnOne reports whether one shard answers the statement.
func (v Verdict) OnOne() bool { return v.Plan == planOne || v.Plan == planAny || v.Tried }

// Refuses reports whether the statement is refused.
func (v Verdict) Refuses() bool { return v.Plan == planRefused }
