package define

import (
	"context"
	"slices"
	"strings"

	"shardproxy/proxy/dispatch"
	"shardproxy/proxy/session"
	"shardproxy/router"
	"shardproxy/router/ddl"
	"shardproxy/topology"
	"shardproxy/wire"
)

// Runner runs the DDL of one session.
type Runner struct {
	*session.Core
	several *dispatch.Several

	schemaRead bool // the last Run has read the changed schema: see SchemaChanged
}

// NewRunner returns the Runner of a session.
func NewRunner(core *session.Core, several *dispatch.Several) Runner {
	return Runner{Core: core, several: several}
}

// change is one statement being run.
type change struct {
	*Runner
	t      *router.Template
	shards []topology.ShardID
	sql    string
	bound  *session.BoundPortal // nil in the simple protocol

	applied    *ddl.Change // what the shards have run of t.DDL: nothing during the steps before the client's text
	paramTypes []byte      // of the client's parameters, 4 bytes each, once a shard has described the statement
	computes   bool        // the steps make what a materialized view is to read, and the view is not there yet
}

// Run runs a statement whose Template has DDL, and sends the client its answer. bound is the client's Bind message, nil in the simple protocol.
func (s *Runner) Run(ctx context.Context, t *router.Template, shards []topology.ShardID, sql string, bound *session.BoundPortal) error {
	c := &change{Runner: s, t: t, shards: slices.Clone(shards), sql: strings.Clone(sql), bound: bound, applied: new(ddl.Change)}
	err := c.run(ctx)
	s.schemaRead = s.schemaRead && err == nil
	return err
}

// SchemaChanged follows each statement that has changed the schema, also one that a single shard has run. It has the later statements of the transaction
// planned with the new schema.
func (s *Runner) SchemaChanged(ctx context.Context) error {
	read := s.schemaRead
	s.Tx.SchemaChanged, s.schemaRead = true, false
	if read || !s.Tx.Open {
		return nil
	}
	return s.Control.ReadOwnSchema(ctx)
}

// run chooses the way to run the statement.
func (s *change) run(ctx context.Context) (err error) {
	t, d := s.t, s.t.DDL
	switch {
	case d.Command != "" && s.Tx.Open:
		return wire.Errorf(wire.CodeActiveTransaction, "%s cannot run inside a transaction block", d.Command).
			WithHint("It changes the servers of all shards, one after the other: run it by itself.")
	case t.Kind == router.AllBare && !s.Tx.Open:
		if d.Command != "" { // ALTER ROLE … SET: the next login has it
			defer s.Cluster.Origins.Outdate()
		}
		return s.bare(ctx)
	case d.Roles:
		if s.shards, err = s.Planner.Servers(ctx, s.shards); err != nil {
			return err
		}
	}
	s.Stmt.Tables, s.Stmt.Args.Keys, s.Stmt.Alike = t.Tables, router.Keys{}, false
	s.Stmt.Cascades = t.Kind == router.All && !t.Traits.Schema
	if d.Placement != nil {
		return s.changePlacement(ctx)
	}
	if d.Colocates != nil {
		if restores, err := s.restoresRows(ctx, d.Colocates[0]); err != nil {
			return err
		} else if restores {
			return s.colocateRestored(ctx)
		}
	}
	switch {
	case d.Extends != nil:
		return s.addColumns(ctx, d.Extends)
	case d.Computed != nil:
		return s.compute(ctx, d.Computed)
	case d.Filling != nil:
		return s.createFilled(ctx, d.Filling)
	case d.LeavesParent != nil && s.Tx.Own == nil:
		if err := s.holdLeaving(ctx, d.LeavesParent); err != nil {
			return err
		}
	}
	s.Stmt.Alike = s.Stmt.Cascades
	return s.several.RunAtomically(ctx, t, s.shards, func() (string, error) { return s.apply(ctx) })
}
