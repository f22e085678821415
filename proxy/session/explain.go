package session

import (
	"log/slog"

	"shardproxy/proxy/clients"
	"shardproxy/proxy/cluster"
	"shardproxy/proxy/explain"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// NewExplainer makes an Explainer for a map that no proxy serves, and a session with this search_path.
func NewExplainer(snap *topology.Snapshot, searchPath []string) (*explain.Explainer, error) {
	var cfg cluster.Config
	cfg.Router, cfg.Topology, cfg.Log = router.DefaultConfig(), snap, slog.New(slog.DiscardHandler)
	shared, err := cluster.New(cfg)
	if err != nil {
		return nil, err
	}
	return ExplainerFor(shared, snap, nil, &router.Env{ID: 1, SearchPath: searchPath, StdStrings: true}), nil
}

// ExplainerFor makes an Explainer for a new session of a proxy. It makes no connection, and knows no limits of users.
func ExplainerFor(shared *cluster.Cluster, snap *topology.Snapshot, defaults *cluster.Defaults, env *router.Env) *explain.Explainer {
	s := newSession(nil, clients.New(shared, nil, &cluster.User{}))
	s.client.Routes, s.stmt.Snap = &cluster.Routes{Snap: snap}, snap
	s.params.Defaults, s.params.Env = defaults, env
	return s.runner.explainer()
}

// explain answers EXPLAIN (SHARDPROXY).
func (s *runner) explain(t *router.Template) error {
	lines, err := s.Explain(t.Utility.Explain.Text)
	if err != nil {
		return err
	}
	s.dispatch.SendPlan(router.PlanText, lines)
	return nil
}

// Explain implements dispatch.Session.
func (s *runner) Explain(sql string) ([]string, error) {
	lines, refused := s.explainer().Explain(sql)
	if refused != nil {
		return nil, refused
	}
	return lines, nil
}

func (s *runner) explainer() *explain.Explainer {
	e := &explain.Explainer{
		Session: explainedSession{s}, Router: s.cluster.Router, Env: s.params.Env, Snap: s.stmt.Snap, Latest: s.cluster.Snapshot(),
		Scratch: &s.stmt.Scratch, Args: &s.stmt.Args, Entries: &s.stmt.Entries, Bound: s.params.IsBound(), ShardsAtOnce: s.branches.ReadsAtOnce(),
	}
	if b := s.branches.Temporaries.Holder(); b != nil {
		e.TemporaryShard = s.client.ShardName(b.Shard)
	}
	return e
}

// explainedSession implements explain.Session.
type explainedSession struct{ *runner }

func (s explainedSession) EveryShard() []topology.ShardID { return s.branches.Map.EveryShard() }

func (s explainedSession) AnyShard() topology.ShardID             { return s.branches.Home.AnyShard() }
func (s explainedSession) ErrorFor(err error) *wire.Error         { return s.fanout.ErrorFor(err) }
func (s explainedSession) Unbound(t *router.Template) *wire.Error { return errUnbound(t) }

func (s explainedSession) Shards(t *router.Template, sql string) ([]topology.ShardID, error) {
	return s.runner.destination(new(s.textRequest(t, sql)))
}

func (s explainedSession) OverLimit(t *router.Template, shards []topology.ShardID) *wire.Error {
	return s.quota.ShardLimitError(t, shards)
}
