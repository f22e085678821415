package execute

import (
	"context"
	"slices"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/rowbuf"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// Statement is one execution of a statement of the client, or of a statement nested in it.
type Statement struct {
	Template *router.Template
	Plan     router.Op
	SQL      string
	Shards   []topology.ShardID // the shards to which it was routed
	Prepared *backend.Statement // nil in the simple protocol
	Bind     *wire.Bind         // nil in the simple protocol
	Nested   bool               // the client does not have SQL, so errors lose their position
	Trace    *Trace             // nil without EXPLAIN ANALYZE
}

// executor holds the state of one Statement while it runs.
type executor struct {
	*Statement
	shards Shards

	ends    ending            // how the shard first is chosen
	first   topology.ShardID  // describes the statement and its subplans
	params  []byte            // types of the statement's parameters, 4 bytes each
	answer  []byte            // RowDescription or NoData of the statement, the whole message
	columns [][]router.Column // of each subplan
	sources []rowbuf.Buffer   // rows of each subplan
	bounds  rowbuf.Bounds     // of all sources together
}

// ending says which of a statement's shards describes it, and runs its final step.
type ending uint8

const (
	onLowest   ending = iota
	atHome            // the shard of Shards.AnyShard, if it is among them
	inRotation        // another one each time, so that a pool of a few connections uses all shards
)

// Run runs a statement, and returns its command tag. The tag is "" if the client has got the end of the answer already.
func Run(ctx context.Context, shards Shards, st *Statement, out *Sink) (string, error) {
	if needsTracing(shards, st) {
		return runTraced(ctx, shards, st, out)
	}
	x := &executor{Statement: st, shards: shards}
	switch op := st.Plan.(type) {
	case router.Run:
		return x.runWritten(ctx, out)
	case *router.Gather:
		return x.gather(ctx, op, nil, out)
	case *router.Merge:
		return x.gather(ctx, op.Otherwise, op, out)
	case *router.Steps:
		return x.steps(ctx, op, out)
	case *router.Repartition:
		return x.repartition(ctx, op, out)
	case *router.Replicate:
		return x.replicate(ctx, op, out)
	case *router.Relocate:
		return x.relocate(ctx, op, out)
	case router.Upsert:
		return x.upsert(ctx, op, out)
	}
	return "", wire.Errorf(wire.CodeInternalError, "no operator of type %T is known", st.Plan)
}

// transact calls Shards.Transact for an operator that sends texts of the proxy's own. These may concern other shard keys than the statement's text has.
func (x *executor) transact(ctx context.Context, needs Needs, steps func() (string, error)) (string, error) {
	state := x.shards.State()
	if x.Template.Traits.Write {
		state.Args.Keys = router.Keys{}
	}
	x.first, x.bounds = x.firstOf(needs.Shards), state.Bounds
	return x.shards.Transact(ctx, needs, steps)
}

// writeAll is what a write on the statement's shards needs.
func (x *executor) writeAll() Needs {
	return Needs{Template: x.Template, Shards: x.Shards, Writes: true}
}

// firstOf returns the shard that can describe the statement: only one has temporary or single tables.
func (x *executor) firstOf(shards []topology.ShardID) topology.ShardID {
	switch {
	case x.Template.Traits.Temporary:
		return x.shards.AnyShard()
	case x.Template.Traits.Single:
		return 0
	case x.ends == inRotation:
		return shards[x.shards.State().Turn%uint(len(shards))]
	case x.ends == atHome && slices.Contains(shards, x.shards.AnyShard()):
		return x.shards.AnyShard()
	}
	return shards[0]
}

// routeArgs returns the arguments by which a text with these parameters finds its shards.
func (x *executor) routeArgs(params router.ParamSource) *router.Args {
	state := x.shards.State()
	return &router.Args{SQL: x.SQL, Params: params, Foreign: state.ForeignEncoding, IgnoresHold: state.IgnoresHold, Entries: state.Entries}
}

// locate calls find, and repeats it after each look-up in a global index that find asks for. If a look-up is not conclusive, locate returns the error of find.
func (x *executor) locate(ctx context.Context, find func() error) error {
	for {
		err := find()
		if !x.needsLookUp(err) {
			return err
		}
		if certain, failed := x.shards.LookUp(ctx); failed != nil {
			return failed
		} else if !certain {
			return err
		}
	}
}

func (x *executor) needsLookUp(err error) bool {
	return err == error(router.LookUp) && !x.shards.State().Entries.Unclear
}
