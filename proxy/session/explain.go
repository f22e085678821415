package session

import (
	"log/slog"

	"shardproxy/proxy/cluster"
	"shardproxy/proxy/explain"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

const explainColumn = "QUERY PLAN"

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
	s := new(core)
	s.assemble(shared)
	s.routes, s.user, s.stmt.snap = &cluster.Routes{Snap: snap}, &cluster.User{}, snap
	s.parameters.defaults, s.parameters.env = defaults, env
	return s.explainer()
}

// explain answers EXPLAIN (SHARDPROXY).
func (s *runner) explain(t *router.Template) error {
	lines, refused := s.explainer().Explain(t.Utility.Explain.Text)
	if refused != nil {
		return refused
	}
	s.several.sendPlan(router.PlanText, lines)
	return nil
}

func (s *core) explainer() *explain.Explainer {
	e := &explain.Explainer{
		Session: explainedSession{s}, Router: s.cluster.Router, Env: s.parameters.env, Snap: s.stmt.snap, Latest: s.cluster.Snapshot(),
		Scratch: &s.stmt.scratch, Args: &s.stmt.args, Entries: &s.stmt.entries, Bound: s.parameters.bound != unbound, ShardsAtOnce: s.quota.readsAtOnce(),
	}
	if l := s.holder(); l != nil {
		e.TemporaryShard = s.shardName(l.shard)
	}
	return e
}

// explainedSession implements explain.Session.
type explainedSession struct{ *core }

func (s explainedSession) EveryShard() []topology.ShardID         { return s.planner.everyShard() }
func (s explainedSession) AnyShard() topology.ShardID             { return s.backends.anyShard() }
func (s explainedSession) ErrorFor(err error) *wire.Error         { return s.planner.errorFor(err) }
func (s explainedSession) Unbound(t *router.Template) *wire.Error { return errUnbound(t) }

func (s explainedSession) Shards(t *router.Template, sql string) ([]topology.ShardID, error) {
	return s.planner.destination(new(s.textRequest(t, sql)))
}

func (s explainedSession) OverLimit(t *router.Template, shards []topology.ShardID) *wire.Error {
	return s.quota.shardLimitError(t, shards)
}
