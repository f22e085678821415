package session

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"shardproxy/proxy/cluster"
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
	bound      *boundPortal // nil in the simple protocol
	paramTypes []byte       // of the client's parameters, 4 bytes each, once a shard has described the statement
	parentless []wantedKey  // keys for which Settle has found no parent

	skipped []topology.ShardID // see Replays
}

// runDDL runs a statement whose Template has DDL. bound is the client's Bind message, nil in the simple protocol.
func (s *runner) runDDL(ctx context.Context, t *router.Template, shards []topology.ShardID, sql string, bound *boundPortal) error {
	s.stmt.tables, s.stmt.args.Keys, s.stmt.changes.onEachCopy = t.Tables, router.Keys{}, false
	s.stmt.changes.cascades = t.Kind == router.All && !t.Traits.Schema
	if t.DDL.GrantsColumns {
		s.tx.changes = inspect.Everything
	}
	defer s.presence.defines.Store(s.presence.defines.Swap(true))
	d := &DDL{s: s, t: t, bound: bound}
	if d.locksFirstShard() {
		shards = shards[:1]
	}
	if err := d.findSkipped(ctx, shards); err != nil {
		return err
	}
	if use := t.Effects.Time; use != nil {
		if err := s.planner.claimTime(ctx, use, shards); err != nil {
			return err
		}
	}
	read, err := s.define(ctx, d, t, slices.Clone(shards), strings.Clone(sql))
	s.schemaRead = read && err == nil
	return err
}

// schemaChanged follows each statement that has changed the schema, also one that a single shard has run. It has the later statements of the transaction
// planned with the new schema.
func (s *runner) schemaChanged(ctx context.Context) error {
	read := s.schemaRead
	s.tx.schemaChanged, s.schemaRead = true, false
	if read || !s.tx.Open {
		return nil
	}
	return s.control.readOwnSchema(ctx)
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
	state := DDLState{s.cluster, s.routes.Snap, s.stmt.snap.Schema, nil, s.parameters.env, s.tx.tableHold, s.quota.collectBounds(), s.tx.Open}
	if s.tx.own != nil {
		state.Own = s.tx.own.Schema
	}
	return state
}

// ReadSchema reads the schema as the transaction has changed it.
func (d *DDL) ReadSchema(ctx context.Context) error { return d.s.control.readOwnSchema(ctx) }

// ChangeSchema runs SQL of the proxy's own on the shards, unless it is "", and reads the schema in the same round trip.
func (d *DDL) ChangeSchema(ctx context.Context, sql string) error {
	s := d.s
	if sql == "" {
		return s.control.readOwn(ctx, s.cluster.Snapshot().Schema, true)
	}
	d.record(sql)
	s.several.sendBegun(sql)
	muted := s.stmt.attempt.muted
	s.stmt.attempt.muted = true // after an error, what reads the schema fails, too
	defer func() { s.stmt.attempt.muted = muted }()
	err := d.ChangeSchema(ctx, "")
	return cmp.Or(err, s.answers.receiveAll())
}

// ChangeFunctions runs the blocks of router.Changed on the shards.
func (d *DDL) ChangeFunctions(ctx context.Context, blocks []string) error {
	return d.s.control.changeOwn(ctx, blocks)
}

// NoteSchema takes the schema that follows from statements of the proxy's own, so that it need not be read.
// Only relations that the last reading has found may differ.
func (d *DDL) NoteSchema(own *topology.Schema) { d.s.tx.own = d.s.tx.own.WithSchema(own) }

// NoteTemporary says that the statement has made temporary objects on a shard.
func (d *DDL) NoteTemporary(shard topology.ShardID) error { return d.s.temporary.learn(shard, d.t) }

// NotePlacement has the map get a rule once the transaction has committed.
func (d *DDL) NotePlacement(rule topology.SetTable) {
	d.s.tx.Placed = append(slices.Clip(d.s.tx.Placed), rule)
}

// PlanAnew has the next steps planned with the latest map that the transaction can use, and with its own schema.
func (d *DDL) PlanAnew() { d.s.stmt.snap = d.s.planner.adoptLatestMap() }

// HoldTable has other sessions wait for a table until the transaction ends.
func (d *DDL) HoldTable(ctx context.Context, table topology.TableName, hold topology.TableHold) error {
	return d.s.holdTable(ctx, table, hold)
}

// ReadsCommitted reports whether the transaction is READ COMMITTED.
func (d *DDL) ReadsCommitted() bool { return d.s.backends.readsCommitted(d.s.firstBegun()) }

// Servers returns one of the shards for each of their servers.
func (d *DDL) Servers(ctx context.Context, shards []topology.ShardID) ([]topology.ShardID, error) {
	return d.s.planner.servers(ctx, shards)
}

// WaveWidth is how many shards may work at the same time for a statement outside of a transaction.
func (d *DDL) WaveWidth() int { return d.s.quota.waveWidth() }

// Notice sends the client a NOTICE.
func (d *DDL) Notice(text string) { d.s.sendNotice(wire.SeverityNotice, "00000", text) }

// Progress tells the client at once what is being done.
func (d *DDL) Progress(text string) error {
	d.Notice(text)
	if err := d.s.out.Flush(); err != nil {
		return &clientError{err: err}
	}
	return nil
}

// Complete ends the answer to a statement that uses neither Transact nor Pass.
func (d *DDL) Complete(tag string) { d.s.sendTag(tag) }

// ErrorFor returns an error as the client would get it, or nil if it ends the session or was sent already.
func (d *DDL) ErrorFor(err error) *wire.Error { return d.s.planner.errorFor(err) }

// UntilCanceled returns a context that a cancel of the client ends, with backend.ErrCanceled as the cause. The caller must call end.
func (d *DDL) UntilCanceled(ctx context.Context) (canceled context.Context, end func()) {
	return d.s.presence.untilCanceled(ctx)
}
