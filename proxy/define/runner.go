package define

import (
	"cmp"
	"context"

	"shardproxy/proxy/session"
	"shardproxy/router"
	"shardproxy/router/ddl"
	"shardproxy/topology"
	"shardproxy/wire"
)

// change is one statement being run.
type change struct {
	*session.DDL
	t      *router.Template
	shards []topology.ShardID
	sql    string

	before     *topology.Schema // as the statement has found it
	applied    *ddl.Change      // t.DDL once the client's text runs; an empty change during the steps before it
	computes   bool             // the current step creates a relation for a materialized view that does not exist yet
	schemaRead bool             // the changed schema has been read
	referred   *topology.Schema // as followReferrers has left it; nil: it has not run

	noticeSent bool               // the client has got the notice about the new table's placement
	alone      bool               // the statement is its whole transaction
	created    topology.TableName // the table that the statement has surely created, and that so has no rows
}

// Run is a session.Define.
func Run(ctx context.Context, on *session.DDL, t *router.Template, shards []topology.ShardID, sql string) (read bool, err error) {
	c := &change{DDL: on, t: t, shards: shards, sql: sql, applied: new(ddl.Change)}
	c.before, c.alone = c.planned(), !on.State().InTransaction
	err = c.run(ctx)
	return c.schemaRead, err
}

// own returns the schema as the transaction has changed it, nil if it has not.
func (s *change) own() *topology.Schema { return s.State().Own }

// planned returns the schema with which the statement, or its current step, is planned.
func (s *change) planned() *topology.Schema { return s.State().Planned }

// current is own, or else planned.
func (s *change) current() *topology.Schema { return cmp.Or(s.own(), s.planned()) }

// hasRows reports whether a table itself has rows on a shard.
func (s *change) hasRows(ctx context.Context, shard topology.ShardID, t *topology.Table) (bool, error) {
	rows, err := s.Query(ctx, shard, "SELECT EXISTS (SELECT FROM ONLY "+t.SQL()+")")
	return err == nil && rows[0][0] == "t", err
}

// run chooses the way to run the statement.
func (s *change) run(ctx context.Context) (err error) {
	t, d := s.t, s.t.DDL
	switch {
	case d.Command != "" && s.State().InTransaction:
		return wire.Errorf(wire.CodeActiveTransaction, "%s cannot run inside a transaction block", d.Command).
			WithHint("It changes the servers of all shards, one after the other: run it by itself.")
	case t.Kind == router.AllBare && !s.State().InTransaction:
		if d.Command != "" { // after ALTER ROLE … SET, the next login must read the new settings
			defer s.State().Cluster.Origins.Outdate()
		}
		return s.bare(ctx)
	case d.Roles:
		if s.shards, err = s.Servers(ctx, s.shards); err != nil {
			return err
		}
	}
	if d.Placement != nil {
		return s.changePlacement(ctx)
	}
	if d.RevealsOwner {
		if restores, err := s.restoresDump(ctx); err != nil {
			return err
		} else if restores {
			return s.placeRestored(ctx)
		}
	}
	if d.Renamed != nil {
		if to, comment, ok := s.inherited(d.Renamed, d.Renames); ok {
			return s.renameAndPlace(ctx, to, comment)
		}
	}
	switch {
	case d.FillsIDs != nil && !s.State().InTransaction:
		return s.fillIDs(ctx, d.FillsIDs)
	case d.Extends != nil:
		return s.addColumns(ctx, d.Extends)
	case d.Computed != nil:
		return s.compute(ctx, d.Computed)
	case d.Filling != nil:
		return s.createFilled(ctx, d.Filling)
	case d.LeavesParent != nil:
		if err := s.holdBeforeLeaving(ctx, d.LeavesParent); err != nil {
			return err
		}
	}
	return s.Transact(ctx, s.shards, true, func() (string, error) { return s.apply(ctx) })
}
