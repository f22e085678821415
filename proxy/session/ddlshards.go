package session

import (
	"context"
	"errors"
	"slices"
	"strings"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/execute"
	"shardproxy/proxy/rowbuf"
	"shardproxy/topology"
	"shardproxy/wire"
)

// Transact calls steps in one transaction over the shards, and sends the client the command tag that steps returns.
// asWritten says that the steps run only the client's text and what the schema needs; else they may send any statements.
func (d *DDL) Transact(ctx context.Context, shards []topology.ShardID, asWritten bool, steps func() (string, error)) error {
	s := d.s.several
	s.stmt.changes.onEachCopy = asWritten && s.stmt.changes.cascades
	s.beginAnswer()
	shards = d.Present(shards)
	if err := s.claimAll(ctx, d.t, shards, true); err != nil {
		return err
	}
	run := func() (string, error) {
		if err := d.begin(ctx, shards); err != nil {
			return "", err
		}
		tag, err := steps()
		for i := 0; i < len(d.parentless) && err == nil; i++ {
			w := d.parentless[i]
			w.Known, w.old = true, true
			_, err = s.orphanError(&w)
		}
		switch {
		case asWritten:
			return tag, err
		case err != nil:
			return "", s.giveUp(ctx, err, false)
		}
		return tag, s.syncLanes()
	}
	if d.t.DDL.ResetsSequences && slices.Contains(shards, firstShard) {
		return s.complete(s.atomically(ctx, nil, func() (string, error) { return s.sequences.outwaitBlocks(ctx, run) }))
	}
	return s.complete(s.atomically(ctx, nil, run))
}

// EnterAll brings all shards of Transact into the transaction before they have run anything.
func (d *DDL) EnterAll() error { return d.s.several.enterAll() }

// Shards returns the shards of the transaction.
func (d *DDL) Shards() []topology.ShardID { return d.s.begunShards() }

// Query runs SQL on one shard, and returns its rows.
func (d *DDL) Query(ctx context.Context, shard topology.ShardID, sql string) ([][]string, error) {
	l, err := d.s.backends.lane(ctx, shard)
	if err != nil {
		return nil, err
	}
	return d.s.answers.run(l, sql)
}

// QueryFirst is Query for the first of the shards.
func (d *DDL) QueryFirst(sql string) ([][]string, error) {
	return d.s.answers.run(d.s.firstBegun(), sql)
}

// ReadCatalogs is QueryFirst for a query of the system catalogs that is sent often: the backend keeps its plan.
func (d *DDL) ReadCatalogs(sql string) ([][]string, error) {
	results, err := d.s.control.look(d.s.firstBegun(), "", sql)
	if err != nil {
		return nil, err
	}
	return results[0], nil
}

// OnShards runs statements on the shards, at the same time and in one round trip.
func (d *DDL) OnShards(statements ...string) error {
	d.record(strings.Join(statements, ";"))
	return d.s.several.onBegun(statements...)
}

// OnEach is OnShards with another text for each shard. A shard whose text is "" runs nothing. Skipped shards get the text for the number -1.
func (d *DDL) OnEach(sql func(topology.ShardID) string) error {
	d.record(sql(-1))
	for _, l := range d.s.lanes {
		if text := sql(l.shard); l.begun && text != "" {
			l.start(text)
		}
	}
	return d.s.answers.receiveAll()
}

// QueryAll is Query for all shards at the same time. The result has the rows of each.
func (d *DDL) QueryAll(sql string) (answers [][][]string, err error) {
	st := &backend.Statement{SQL: sql}
	for _, l := range d.s.lanes {
		if l.begun {
			d.s.answers.ask(l, st, bindNothing)
			_ = l.conn.Flush()
		}
	}
	if err := d.s.answers.receiveAll(); err != nil {
		return nil, err
	}
	for _, l := range d.s.lanes {
		if l.begun {
			answers = append(answers, l.rows)
		}
	}
	return answers, nil
}

// Locate returns the shard keys of the rows whose values in a global index have some hashes. The result is nil if entries may be missing.
func (d *DDL) Locate(ctx context.Context, l *topology.Locator, hashes []topology.KeyHash) ([][]topology.KeyHash, error) {
	return d.s.planner.locate(ctx, l, hashes, nil)
}

// OnSome runs a statement on some of the shards. binds has the body of its Bind message after the names, for each of these.
func (d *DDL) OnSome(st *backend.Statement, binds map[topology.ShardID][]byte) error {
	for _, l := range d.s.lanes {
		if bind := binds[l.shard]; l.begun && bind != nil {
			d.s.answers.ask(l, st, bind)
			_ = l.conn.Flush()
		}
	}
	return d.s.answers.receiveAll()
}

// Settle runs SQL on the shards that reports the existing rows as if they were new, and settles the reports.
// reword changes the error of a unique value that is taken.
func (d *DDL) Settle(ctx context.Context, sql string, reword func(*wire.Error)) error {
	s := d.s.several
	s.stmt.changes.reports, s.stmt.changes.recounts = true, true
	defer func() { s.stmt.changes.recounts = false }()
	for _, l := range s.lanes {
		if l.begun {
			s.backends.listenFor(l)
		}
	}
	before := len(s.tx.wanted)
	d.record(sql)
	err := s.settle(ctx, s.onBegun(sql), s.out.Position(), reword)
	d.parentless = append(d.parentless, s.tx.wanted[before:]...)
	return err
}

// SettleBesideWrites is Settle for rows that clients may change meanwhile. As in PostgreSQL, it locks no parent that is known to have children.
// A parent that was not found may just have been deleted with its children, so it counts as missing only if a second pass misses it too.
func (d *DDL) SettleBesideWrites(ctx context.Context, sql string) error {
	d.s.stmt.changes.validates = true
	defer func() { d.s.stmt.changes.validates = false }()
	before := len(d.parentless)
	if err := d.Settle(ctx, sql, func(*wire.Error) {}); err != nil || len(d.parentless) == before {
		return err
	}
	missed := make(map[[2]string]bool)
	for _, w := range d.parentless[before:] {
		missed[[2]string{w.keys, string(w.Key)}] = true
	}
	d.parentless = d.parentless[:before]
	err := d.Settle(ctx, sql, func(*wire.Error) {})
	again := slices.DeleteFunc(d.parentless[before:], func(w wantedKey) bool { return !missed[[2]string{w.keys, string(w.Key)}] })
	d.parentless = d.parentless[:before+len(again)]
	return err
}

// KeysError changes an error about tables of keys into one about the tables for which they stand.
func (d *DDL) KeysError(err error) error { return d.s.several.ownError(err) }

// Alone runs SQL on some shards at the same time, outside of a transaction. It returns the command tag, and the error of each shard.
// The client gets their notices.
func (d *DDL) Alone(ctx context.Context, sql string, shards ...topology.ShardID) (tag string, errs []error) {
	lanes, errs := make([]*lane, len(shards)), make([]error, len(shards))
	for i, shard := range shards {
		if lanes[i], errs[i] = d.s.backends.lane(ctx, shard); errors.Is(errs[i], backend.ErrCanceled) {
			return "", slices.Repeat(errs[i:i+1], len(shards))
		}
	}
	for i, l := range lanes {
		if errs[i] == nil {
			l.query(sql, queryTag)
			_ = l.conn.Flush() // receive reports a failure
		}
	}
	for i, l := range lanes {
		if errs[i] != nil {
			continue
		}
		if errs[i] = d.s.answers.receive(l); errs[i] == nil {
			tag = l.tag
		}
	}
	return tag, errs
}

// Release gives back the backends that Query and Alone have taken outside of a transaction.
func (d *DDL) Release() { d.s.control.releaseLanes() }

// Pass has one shard answer the client's text.
func (d *DDL) Pass(ctx context.Context, shard topology.ShardID, sql string) error {
	return d.s.several.runOn(ctx, shard, sql, false)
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
	return d.onAll(ctx, shards, sql, &boundPortal{message: *q.Bind, statement: q.Prepared}, meanwhile)
}

func (d *DDL) onAll(ctx context.Context, shards []topology.ShardID, sql string, bound *boundPortal, meanwhile func(context.Context) error) (string, error) {
	s := d.s.several
	fragments, err := s.fragments(d.t, d.Present(shards), sql, bound)
	if err != nil {
		return "", err
	}
	for i := 0; i < len(fragments) && d.t.DDL.Instead != ""; i++ {
		fragments[i].Restore = func(e *wire.Error) { s.restoreKeys(e, d.t.DDL.Dropped) }
	}
	if d.Replays() && len(shards) > 1 {
		s.backends.record(stepOf(fragments[0]))
	}
	return s.onAll(ctx, fragments, nil, meanwhile)
}

// RunNested plans and runs SQL that reads or writes rows, with the client's parameters. It returns the command tag.
func (d *DDL) RunNested(ctx context.Context, sql string) (string, error) {
	q, err := d.withParams(sql)
	if err != nil {
		return "", err
	}
	return d.s.several.runNested(ctx, q, &execute.Sink{})
}

// withParams binds SQL of the proxy's own with all parameters of the client's statement.
func (d *DDL) withParams(sql string) (execute.Nested, error) {
	client, params := new(wire.Bind), make([]int, len(d.paramTypes)/4)
	if d.bound != nil {
		client = &d.bound.message
	}
	for i := range params {
		params[i] = i
	}
	return execute.NewNested(&backend.Statement{SQL: sql, Types: wire.Portable(d.paramTypes)}, client, params, nil, plainResult)
}

// Describe has a shard parse the client's text, which RunInstead and RunNested need if it has parameters.
func (d *DDL) Describe(ctx context.Context, shard topology.ShardID, sql string) error {
	l, err := d.s.backends.lane(ctx, shard)
	if err != nil {
		return err
	}
	original := &backend.Statement{SQL: sql}
	if d.bound != nil {
		original = d.bound.statement
	}
	d.s.answers.askDescription(l, original, parseHidden)
	err = d.s.answers.receive(l)
	d.paramTypes = l.params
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
	f := execute.Fragment{Shard: shard, Prepared: &backend.Statement{SQL: query}, Bind: bindNothing, Restore: execute.NoPosition, Into: rows}
	return d.Executor().Collect(ctx, []execute.Fragment{f})
}

// CheckRoundTrips returns an error if, with the session's settings, a value that is written as text may be read as another one.
func (d *DDL) CheckRoundTrips() error {
	l := d.s.firstBegun()
	d.s.answers.ask(l, execute.RoundTripSettings, bindNothing)
	if err := d.s.answers.receive(l); err != nil {
		return err
	}
	return execute.CheckRoundTrips(l.rows, nil)
}

// Executor returns the shards as package execute uses them.
func (d *DDL) Executor() execute.Shards {
	st := d.s.several.statementOf(d.t, nil, "", nil)
	st.inWrite, st.numbered = true, true
	return st
}
