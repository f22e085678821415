package session

import (
	"context"
	"slices"
	"strings"

	"shardproxy/proxy/backend"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// DeferredStatement is the text of such a statement, and how many deferred statements have led to it.
type DeferredStatement struct {
	Reported []byte
	Depth    int
	Owner    string // see Statement.Owner

	OfStatement bool // its trigger is FOR EACH STATEMENT
}

// changeTriggers has all shards change the functions of triggers that a statement fires, and plans the statement again.
func (s *Planner) changeTriggers(ctx context.Context, t *router.Template, sql string) (*router.Template, error) {
	sql = strings.Clone(sql)
	for range 3 { // somebody may replace them meanwhile
		if err := s.ChangeFunctions(ctx, t.Refusal.Triggers); err != nil {
			return nil, err
		}
		s.Stmt.Snap = s.AdoptLatestMap()
		var err error
		if t, err = s.Cluster.Router.Template(s.Stmt.Snap, s.parameters.Env, sql, &s.Scratch); err != nil || len(t.Refusal.Triggers) == 0 {
			return t, err
		}
	}
	return nil, wire.Errorf(wire.CodeObjectNotInPrerequisite, "the function of a trigger changes all the time").WithHint("Run the statement again.")
}

// ChangeFunctions runs blocks of router.Refusal.Triggers on all shards.
func (s *Planner) ChangeFunctions(ctx context.Context, blocks []string) error {
	if s.Tx.Own != nil { // others do not see these functions yet
		return s.control.ChangeOwn(ctx, blocks)
	}
	snap := s.Cluster.Snapshot()
	for i := range slices.Backward(snap.Shards) { // the first one last: what is known of the schema is what it has
		err := s.Cluster.Service.On(ctx, &snap.Shards[i], func(c *backend.Conn) error {
			_, err := c.Rows(ctx, "SELECT pg_catalog.pg_advisory_xact_lock(pg_catalog.hashtextextended('shardproxy errands', 0));"+doAll(blocks))
			return err
		})
		if err != nil {
			return wire.Errorf(wire.CodeObjectNotInPrerequisite, "a trigger needs other shards, and its function cannot be changed for that: %v", err).
				WithHint("cluster.service_user must own the function, be a member of the role that owns it, or be a superuser.")
		}
	}
	return s.Cluster.Schema.Reload(ctx)
}

func doAll(blocks []string) string {
	list := make([]string, len(blocks))
	for i, block := range blocks {
		list[i] = "DO " + backend.Literal(block)
	}
	return strings.Join(list, ";")
}

// ChangeOwn does that within the transaction, which has changed the schema.
func (s *Control) ChangeOwn(ctx context.Context, blocks []string) error {
	for _, l := range s.Lanes {
		if l.Begun {
			l.Query(doAll(blocks), QueryHidden)
		}
	}
	if err := s.answers.ReceiveAll(); err != nil {
		return err
	}
	return s.readOwn(ctx, &topology.Schema{}, false)
}
