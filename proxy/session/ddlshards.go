package session

import (
	"context"
	"errors"
	"slices"
	"strings"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/branch"
	"shardproxy/proxy/dispatch"
	"shardproxy/proxy/execute"
	"shardproxy/proxy/lane"
	"shardproxy/proxy/rowbuf"
	"shardproxy/topology"
	"shardproxy/wire"
)

// Transact calls steps in one transaction over the shards, and sends the client the command tag that steps returns.
// asWritten says that the steps run only the client's text and what the schema needs; else they may send any statements.
func (d *DDL) Transact(ctx context.Context, shards []topology.ShardID, asWritten bool, steps func() (string, error)) error {
	s := d.s
	s.constraints.ExpectAsWritten(asWritten)
	s.stmt.BeginAnswer()
	shards = d.Present(shards)
	if err := s.branches.ClaimAll(ctx, d.t, shards, true); err != nil {
		return err
	}
	run := func() (string, error) {
		if err := s.branches.Schema.BeginChange(ctx, d.t, shards, len(d.skipped)); err != nil {
			return "", err
		}
		tag, err := steps()
		if err == nil {
			err = s.constraints.CheckParents(&d.recount)
		}
		switch {
		case asWritten:
			return tag, err
		case err != nil:
			return "", s.fanout.GiveUp(ctx, err, false)
		}
		return tag, s.fanout.SyncOpen()
	}
	if d.t.DDL.ResetsSequences && slices.Contains(shards, topology.FirstShard) {
		return s.fanout.Complete(s.constraints.Atomically(ctx, nil, func() (string, error) { return s.sequences.outwaitBlocks(ctx, run) }))
	}
	return s.fanout.Complete(s.constraints.Atomically(ctx, nil, run))
}

// EnterAll brings all shards of Transact into the transaction before they have run anything.
func (d *DDL) EnterAll() error { return d.s.branches.EnterAll() }

// Shards returns the shards of the transaction.
func (d *DDL) Shards() []topology.ShardID { return d.s.branches.BegunShards() }

// Query runs SQL on one shard, and returns its rows.
func (d *DDL) Query(ctx context.Context, shard topology.ShardID, sql string) ([][]string, error) {
	b, err := d.s.branches.Use(ctx, shard)
	if err != nil {
		return nil, err
	}
	return b.Run(sql)
}

// QueryFirst is Query for the first of the shards.
func (d *DDL) QueryFirst(sql string) ([][]string, error) {
	return d.s.branches.FirstBegun().Run(sql)
}

// ReadCatalogs is QueryFirst for a query of the system catalogs that is sent often: the backend keeps its plan.
func (d *DDL) ReadCatalogs(sql string) ([][]string, error) {
	results, err := d.s.branches.Schema.Look(d.s.branches.FirstBegun(), "", sql)
	if err != nil {
		return nil, err
	}
	return results[0], nil
}

// OnShards runs statements on the shards, at the same time and in one round trip.
func (d *DDL) OnShards(statements ...string) error {
	d.record(strings.Join(statements, ";"))
	return d.s.branches.OnBegun(statements...)
}

// OnEach is OnShards with another text for each shard. A shard whose text is "" runs nothing. Skipped shards get the text for the number -1.
func (d *DDL) OnEach(sql func(topology.ShardID) string) error {
	d.record(sql(-1))
	for _, b := range d.s.branches.All {
		if text := sql(b.Shard); b.Begun && text != "" {
			b.Start(text)
		}
	}
	return d.s.branches.ReceiveAll()
}

// QueryAll is Query for all shards at the same time. The result has the rows of each.
func (d *DDL) QueryAll(sql string) (answers [][][]string, err error) {
	st := &backend.Statement{SQL: sql}
	for _, b := range d.s.branches.All {
		if b.Begun {
			b.Ask(st, lane.BindNothing)
			_ = b.Conn.Flush()
		}
	}
	if err := d.s.branches.ReceiveAll(); err != nil {
		return nil, err
	}
	for _, b := range d.s.branches.All {
		if b.Begun {
			answers = append(answers, b.Rows)
		}
	}
	return answers, nil
}

// Locate returns the shard keys of the rows whose values in a global index have some hashes. The result is nil if entries may be missing.
func (d *DDL) Locate(ctx context.Context, l *topology.Locator, hashes []topology.KeyHash) ([][]topology.KeyHash, error) {
	return d.s.locate.Locate(ctx, l, hashes, nil)
}

// OnSome runs a statement on some of the shards. binds has the body of its Bind message after the names, for each of these.
func (d *DDL) OnSome(st *backend.Statement, binds map[topology.ShardID][]byte) error {
	for _, b := range d.s.branches.All {
		if bind := binds[b.Shard]; b.Begun && bind != nil {
			b.Ask(st, bind)
			_ = b.Conn.Flush()
		}
	}
	return d.s.branches.ReceiveAll()
}

// Settle runs SQL on the shards that reports the existing rows as if they were new, and settles the reports.
// reword changes the error of a unique value that is taken.
func (d *DDL) Settle(ctx context.Context, sql string, reword func(*wire.Error)) error {
	return d.s.constraints.SettleExisting(ctx, &d.recount, func() error { return d.OnShards(sql) }, reword)
}

// SettleBesideWrites is Settle for rows that clients may change meanwhile.
func (d *DDL) SettleBesideWrites(ctx context.Context, sql string) error {
	return d.s.constraints.SettleBesideWrites(ctx, &d.recount, func() error { return d.OnShards(sql) })
}

// KeysError changes an error about tables of keys into one about the tables for which they stand.
func (d *DDL) KeysError(err error) error { return d.s.constraints.OwnError(err) }

// Alone runs SQL on some shards at the same time, outside of a transaction. It returns the command tag, and the error of each shard.
func (d *DDL) Alone(ctx context.Context, sql string, shards ...topology.ShardID) (tag string, errs []error) {
	branches, errs := make([]*branch.Branch, len(shards)), make([]error, len(shards))
	for i, shard := range shards {
		if branches[i], errs[i] = d.s.branches.Use(ctx, shard); errors.Is(errs[i], backend.ErrCanceled) {
			return "", slices.Repeat(errs[i:i+1], len(shards))
		}
	}
	for i, b := range branches {
		if errs[i] == nil {
			b.Query(sql, lane.QueryTag)
			_ = b.Conn.Flush() // Receive reports a failure
		}
	}
	for i, b := range branches {
		if errs[i] != nil {
			continue
		}
		if errs[i] = b.Receive(); errs[i] == nil {
			tag = b.Tag
		}
	}
	return tag, errs
}

// Release gives back the backends that Query and Alone have taken outside of a transaction.
func (d *DDL) Release() { d.s.branches.Release() }

// Pass has one shard answer the client's text.
func (d *DDL) Pass(ctx context.Context, shard topology.ShardID, sql string) error {
	return d.s.fanout.RunOn(ctx, shard, sql, false)
}

// RunClients runs the client's text on all shards, and returns the command tag. While the later shards work, it calls meanwhile, if that is not nil.
func (d *DDL) RunClients(ctx context.Context, shards []topology.ShardID, sql string, meanwhile func(context.Context) error) (string, error) {
	return d.onAll(ctx, shards, sql, d.bound, meanwhile)
}

// RunInstead is RunClients for a text that stands for the client's, and has its parameters.
func (d *DDL) RunInstead(ctx context.Context, shards []topology.ShardID, sql string, meanwhile func(context.Context) error) (string, error) {
	q, err := d.withParams(sql)
	if err != nil {
		return "", err
	}
	return d.onAll(ctx, shards, sql, &dispatch.Bound{Message: *q.Bind, Statement: q.Prepared}, meanwhile)
}

func (d *DDL) onAll(ctx context.Context, shards []topology.ShardID, sql string, bound *dispatch.Bound, meanwhile func(context.Context) error) (string, error) {
	s := d.s
	fragments, err := s.dispatch.Fragments(d.t, d.Present(shards), sql, bound)
	if err != nil {
		return "", err
	}
	for i := 0; i < len(fragments) && d.t.DDL.Instead != ""; i++ {
		fragments[i].Restore = func(e *wire.Error) { s.constraints.RestoreKeys(e, d.t.DDL.Dropped) }
	}
	if d.Replays() && len(shards) > 1 {
		s.branches.Schema.Record(branch.StepOf(fragments[0]))
	}
	return s.fanout.OnAll(ctx, fragments, nil, meanwhile)
}

// RunNested plans and runs SQL that reads or writes rows, with the client's parameters. It returns the command tag.
func (d *DDL) RunNested(ctx context.Context, sql string) (string, error) {
	q, err := d.withParams(sql)
	if err != nil {
		return "", err
	}
	return d.s.dispatch.RunNested(ctx, q, &execute.Sink{})
}

// withParams binds SQL of the proxy's own with all parameters of the client's statement.
func (d *DDL) withParams(sql string) (execute.Nested, error) {
	client, params := new(wire.Bind), make([]int, len(d.paramTypes)/4)
	if d.bound != nil {
		client = &d.bound.Message
	}
	for i := range params {
		params[i] = i
	}
	return execute.NewNested(&backend.Statement{SQL: sql, Types: wire.Portable(d.paramTypes)}, client, params, nil, lane.PlainResult)
}

// Describe has a shard parse the client's text, which RunInstead and RunNested need if it has parameters.
func (d *DDL) Describe(ctx context.Context, shard topology.ShardID, sql string) error {
	b, err := d.s.branches.Use(ctx, shard)
	if err != nil {
		return err
	}
	original := &backend.Statement{SQL: sql}
	if d.bound != nil {
		original = d.bound.Statement
	}
	b.AskDescription(original, lane.ParseHidden)
	err = b.Receive()
	d.paramTypes = b.Params
	return err
}

// Pull runs a query whose one column has rows as text, and adds them to rows. The result is the body of a Bind message that has them as an array.
func (d *DDL) Pull(ctx context.Context, shard topology.ShardID, query string, rows *rowbuf.Buffer) (bind []byte, err error) {
	if err := d.Collect(ctx, shard, query, rows); err != nil {
		return nil, err
	}
	return rows.Bind()
}

// Collect runs a query on one shard, and adds its rows to rows.
func (d *DDL) Collect(ctx context.Context, shard topology.ShardID, query string, rows *rowbuf.Buffer) error {
	f := execute.Fragment{Shard: shard, Prepared: &backend.Statement{SQL: query}, Bind: lane.BindNothing, Restore: execute.NoPosition, Into: rows}
	return d.Executor().Collect(ctx, []execute.Fragment{f})
}

// CheckRoundTrips returns an error if, with the session's settings, a value that is written as text may be read as another one.
func (d *DDL) CheckRoundTrips() error {
	b := d.s.branches.FirstBegun()
	b.Ask(execute.RoundTripSettings, lane.BindNothing)
	if err := b.Receive(); err != nil {
		return err
	}
	return execute.CheckRoundTrips(b.Rows, nil)
}

// Executor returns the shards as package execute uses them.
func (d *DDL) Executor() execute.Shards {
	return d.s.dispatch.ExecutorFor(d.t)
}
