package session

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"shardproxy/proxy/cluster"
	"shardproxy/proxy/constraints"
	"shardproxy/proxy/dispatch"
	"shardproxy/proxy/output"
	"shardproxy/proxy/rowbuf"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/topology/inspect"
	"shardproxy/wire"
)

// Define runs a statement whose Template has DDL, and sends the client its answer. Package define has the function.
// read says that it has read the changed schema.
type Define func(ctx context.Context, on *DDL, t *router.Template, shards []topology.ShardID, sql string) (read bool, err error)

// DDL is the session as Define uses it, for one statement. "The shards" are those of the transaction.
type DDL struct {
	s          *runner
	t          *router.Template
	bound      *dispatch.Bound // nil in the simple protocol
	paramTypes []byte          // of the client's parameters, 4 bytes each, once a shard has described the statement
	recount    constraints.Recount

	skipped []topology.ShardID // see Replays
}

// runDDL runs a statement whose Template has DDL. bound is the client's Bind message, nil in the simple protocol.
func (s *runner) runDDL(ctx context.Context, t *router.Template, shards []topology.ShardID, sql string, bound *dispatch.Bound) error {
	s.stmt.Tables, s.stmt.Args.Keys = t.Tables, router.Keys{}
	s.constraints.ExpectOnCopies(false, t.Kind == router.All && !t.Traits.Schema)
	if t.DDL.GrantsColumns {
		s.tx.Changes = inspect.Everything
	}
	if err := s.constraints.SweepNow(ctx, t.DDL.Hides); err != nil {
		return err
	}
	defer s.client.BeginDDL()()
	d := &DDL{s: s, t: t, bound: bound}
	if d.locksFirstShard() {
		shards = shards[:1]
	}
	if err := d.findSkipped(ctx, shards); err != nil {
		return err
	}
	if use := t.Effects.Time; use != nil {
		if err := s.branches.Clock.ClaimAndShare(ctx, use, shards); err != nil {
			return err
		}
	}
	read, err := s.sessions.Define(ctx, d, t, slices.Clone(shards), strings.Clone(sql))
	s.schemaRead = read && err == nil
	s.tx.RolesChanged = s.tx.RolesChanged || t.DDL.Roles && err == nil
	return err
}

// schemaChanged follows each statement that has changed the schema, also one that a single shard has run. It has the later statements of the transaction
// planned with the new schema.
func (s *runner) schemaChanged(ctx context.Context) error {
	read := s.schemaRead
	s.tx.SchemaChanged, s.schemaRead = true, false
	if read || !s.tx.Open {
		return nil
	}
	return s.branches.Schema.ReadChanged(ctx)
}

// DDLState is what a DDL statement may know of its session. It changes while the statement runs.
type DDLState struct {
	Cluster       *cluster.Cluster
	Map           *topology.Snapshot // by which the shards have their numbers
	Planned       *topology.Schema   // with which the statement, or its current step, is planned
	Own           *topology.Schema   // as the transaction has changed it; nil: it has not
	Env           *router.Env
	Hold          *cluster.TableHold // see DDL.HoldTable
	Bounds        rowbuf.Bounds
	InTransaction bool
}

// State returns the current state.
func (d *DDL) State() DDLState {
	s := d.s
	state := DDLState{s.cluster, s.client.Routes.Snap, s.stmt.Snap.Schema, nil, s.params.Env, s.tx.TableHold, s.quota.CollectBounds(), s.tx.Open}
	if s.tx.Own != nil {
		state.Own = s.tx.Own.Schema
	}
	return state
}

// ReadSchema reads the schema as the transaction has changed it.
func (d *DDL) ReadSchema(ctx context.Context) error { return d.s.branches.Schema.ReadChanged(ctx) }

// ChangeSchema runs SQL of the proxy's own on the shards, unless it is "", and reads the schema in the same round trip.
func (d *DDL) ChangeSchema(ctx context.Context, sql string) error {
	s := d.s
	if sql == "" {
		return s.branches.Schema.ReadSince(ctx, s.cluster.Snapshot().Schema, true)
	}
	d.record(sql)
	s.branches.SendBegun(sql)
	defer s.out.Mute()() // after an error, what reads the schema fails, too
	err := d.ChangeSchema(ctx, "")
	return cmp.Or(err, s.branches.ReceiveAll())
}

// ChangeFunctions runs the blocks of router.Changed on the shards.
func (d *DDL) ChangeFunctions(ctx context.Context, blocks []string) error {
	return d.s.branches.Schema.ChangeOwn(ctx, blocks)
}

// NoteSchema takes the schema that follows from statements of the proxy's own, so that it need not be read.
// Only relations that the last reading has found may differ.
func (d *DDL) NoteSchema(own *topology.Schema) { d.s.tx.Own = d.s.tx.Own.WithSchema(own) }

// NoteTemporary says that the statement has made temporary objects on a shard.
func (d *DDL) NoteTemporary(shard topology.ShardID) error {
	return d.s.branches.Temporaries.Learn(shard, d.t)
}

// NotePlacement has the map get a rule once the transaction has committed.
func (d *DDL) NotePlacement(rule topology.SetTable) {
	d.s.tx.Placed = append(slices.Clip(d.s.tx.Placed), rule)
}

// PlanAnew has the next steps planned with the latest map that the transaction can use, and with its own schema.
func (d *DDL) PlanAnew() { d.s.stmt.Snap = d.s.branches.Map.AdoptLatest() }

// HoldTable has other sessions wait for a table until the transaction ends.
func (d *DDL) HoldTable(ctx context.Context, table topology.TableName, hold topology.TableHold) error {
	return d.s.branches.Schema.HoldTable(ctx, table, hold)
}

// ReadsCommitted reports whether the transaction is READ COMMITTED.
func (d *DDL) ReadsCommitted() bool { return d.s.tx.ReadsCommitted(d.s.branches.FirstBegun()) }

// Servers returns one of the shards for each of their servers.
func (d *DDL) Servers(ctx context.Context, shards []topology.ShardID) ([]topology.ShardID, error) {
	return d.s.servers(ctx, shards)
}

// WaveWidth is how many shards may work at the same time for a statement outside of a transaction.
func (d *DDL) WaveWidth() int { return d.s.quota.WaveWidth() }

// Notice sends the client a NOTICE.
func (d *DDL) Notice(text string) { d.s.client.SendNotice(wire.SeverityNotice, "00000", text) }

// Progress tells the client at once what is being done.
func (d *DDL) Progress(text string) error {
	d.Notice(text)
	if err := d.s.out.Flush(); err != nil {
		return &output.ClientError{Err: err}
	}
	return nil
}

// Complete ends the answer to a statement that uses neither Transact nor Pass.
func (d *DDL) Complete(tag string) { d.s.out.Complete(tag) }

// ErrorFor returns an error as the client would get it, or nil if it ends the session or was sent already.
func (d *DDL) ErrorFor(err error) *wire.Error { return d.s.fanout.ErrorFor(err) }

// UntilCanceled returns a context that a cancel of the client ends, with backend.ErrCanceled as the cause. The caller must call end.
func (d *DDL) UntilCanceled(ctx context.Context) (canceled context.Context, end func()) {
	return d.s.client.UntilCanceled(ctx)
}

// locksFirstShard reports whether the statement is a LOCK of single tables on a large cluster, which the other shards can do without.
func (d *DDL) locksFirstShard() bool {
	elsewhere := func(t *topology.Table) bool { return !t.Kind.OnFirstShard() }
	return d.t.Traits.Block && d.s.cluster.WorksInWaves() && len(d.t.Tables) > 0 && !slices.ContainsFunc(d.t.Tables, elsewhere)
}
