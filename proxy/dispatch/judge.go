package dispatch

import (
	"log/slog"

	"shardproxy/proxy/cluster"
	"shardproxy/proxy/session"
	"shardproxy/router"
	"shardproxy/topology"
)

// Judge gives the verdicts of EXPLAIN (SHARDPROXY) for a map that no proxy serves. It makes no connection, and knows no limits of users.
type Judge struct{ explainer Explainer }

// NewJudge makes a Judge for a session with this search_path.
func NewJudge(snap *topology.Snapshot, searchPath []string) (*Judge, error) {
	var cfg cluster.Config
	cfg.Router, cfg.Topology, cfg.Log = router.DefaultConfig(), snap, slog.New(slog.DiscardHandler)
	shared, err := cluster.New(cfg)
	if err != nil {
		return nil, err
	}
	s := new(session.Core)
	s.Assemble(shared)
	s.Routes, s.User, s.Stmt.Snap = &cluster.Routes{Snap: snap}, &cluster.User{}, snap
	s.Parameters.Env = &router.Env{ID: 1, SearchPath: searchPath, StdStrings: true}
	return &Judge{Explainer{Core: s}}, nil
}

// Verdict plans a statement. The template is nil if the statement breaks a limit of the router.
func (j *Judge) Verdict(sql string) (Verdict, *router.Template) {
	s := &j.explainer
	t, err := s.Cluster.Router.Template(s.Stmt.Snap, s.Parameters.Env, sql, &s.Planner.Scratch)
	if err != nil {
		return refusedFor(s.Planner.ErrorFor(err)), nil
	}
	t, sql = s.withNumbers(t, sql)
	v, _ := s.judge(t, sql)
	return v, t
}

// OnOne reports whether one shard answers the statement.
func (v Verdict) OnOne() bool { return v.Plan == planOne || v.Plan == planAny }

// Refuses reports whether the statement is refused.
func (v Verdict) Refuses() bool { return v.Plan == planRefused }
