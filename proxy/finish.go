package proxy

import (
	"context"
	"encoding/binary"
	"errors"
	"slices"
	"strings"

	"shardproxy/backend"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// finishing is one run of a statement by a router.Finish: each shard gives rows, and one shard, first, runs the last
// step over all of them. Where the proxy can merge the rows in order (router.Merge), there is no last step.
type finishing struct {
	t       *router.Template
	f       *router.Finish
	shards  []topology.ShardID // the statement's shards; after placeInputs those of all inputs
	sql     string             // the client's text
	bound   *boundPortal       // the client's Bind; nil in the simple protocol
	portal  string             // name of the client's portal, in the extended protocol
	limit   uint32             // row limit of this Execute, 0 for none
	into    *pulledRows        // receives the rows instead of the client; nil: the client gets them
	copied  *copied            // set for COPY (sql) TO STDOUT
	told    bool               // the client has the RowDescription already
	declare string             // text in front of the query: DECLARE … CURSOR FOR

	// over runs the statement over the collected rows, instead of the last step. nil: the last step runs.
	over func(context.Context, *finishing) error

	first   *lane                   // runs the last step
	params  []byte                  // types of the client's parameters, 4 bytes each, as a shard describes them
	answer  []byte                  // RowDescription of the statement, the whole message, as a shard describes it
	fields  []wire.Field            // the columns in answer
	columns [][]router.FinishColumn // columns of each input
	inputs  []pulledRows            // rows of each input
	bounds  pullBounds
	lanes   []*lane  // backends that may still owe an answer
	tag     string   // command tag of an UPDATE or DELETE
	known   bool     // the types above were kept with the plan by an earlier run: no shard is asked
	merging *merging // set if the proxy merges the rows, without a last step
}

// run runs a statement whose rows the proxy merges in order, or whose last step one shard runs over the rows of all.
// The rows go to the client, or to w.into.
func (s *finisher) run(ctx context.Context, w *finishing) error {
	var refused *router.Error
	if w.f, refused = s.cluster.router.Finish(s.stmt.snap, s.parameters.env, w.t, w.sql); refused != nil {
		return refused
	}
	if w.f.Spread != nil && w.over == nil && w.declare == "" && w.copied == nil && w.limit == 0 {
		w.f, w.over = w.f.Spread, s.spreadOver
	}
	if w.f.Gathers() { // the inputs may have other shard keys than the statement
		s.stmt.args.Keys = router.Keys{}
	}
	if w.t.Declare != "" {
		w.declare = w.sql[:w.t.Prepare.Body.Start]
	}
	if err := s.planner.lookedUp(ctx, func() error { return s.placeInputs(w) }); err != nil {
		return err
	}
	if w.into == nil { // a caller that sets into has claimed the shards and set the bounds
		if err := s.several.claimAll(ctx, w.t, w.shards, s.tx.open); err != nil {
			return err
		}
		w.bounds = s.quota.pullBounds()
	}
	var err error
	if w.first, err = s.backends.lane(ctx, s.backends.firstOf(w.t, w.shards)); err != nil {
		return err
	}
	w.lanes = append(w.lanes, w.first)
	s.several.beforeNumbers(w.first, w.t)
	plan := w.f
	if w.into == nil && w.copied == nil && w.declare == "" && s.merges(w.f, w.shards) {
		order, err := s.mergeOrder(w)
		if err == nil && order != nil {
			err = s.mergeRows(ctx, w, order)
		}
		if err != nil {
			plan.Merge.Keep(nil)
			return s.several.giveUp(ctx, w, w.unfinished(err))
		}
		if order != nil {
			return s.several.syncLanes(w.lanes)
		}
		w.known = false
	}
	if err = s.describeFinish(w); err == nil {
		w.asBytes()
		if i := w.f.Picks(); i >= 0 && s.tx.open {
			err = s.pullPicked(ctx, w, i)
		} else {
			err = s.pull(ctx, w)
		}
		switch {
		case err != nil:
		case w.over != nil:
			err = w.over(ctx, w)
		default:
			err = s.lastStep(w)
		}
	}
	if err != nil {
		if w.known {
			plan.Keep(nil)
		}
		return s.several.giveUp(ctx, w, err)
	}
	if !w.known {
		s.keepDescription(w, plan)
	}
	if w.declare != "" {
		s.control.noteCursor(w.t, w.first.shard, w.answer)
	}
	return s.several.syncLanes(w.lanes)
}

// giveUp ends a statement that failed with err: it reports err to the client, and stops the work that the shards still
// do. The result is errSent once the client has the error; err itself where the statement can be run again, or where
// the connection to the client has failed.
func (s *sender) giveUp(ctx context.Context, w *finishing, err error) error {
	if s.planner.errorFor(err) == nil && err != errSent { // the client is gone
		return err
	}
	if w.bounds.full || w.merging != nil {
		s.backends.cancelLanes(ctx, w.lanes)
	}
	err = s.abandon(w.lanes, err)
	s.stmt.muted = true
	defer func() { s.stmt.muted = false }()
	if e := s.syncLanes(w.lanes); e != nil && s.planner.errorFor(e) == nil && e != errSent {
		return e
	}
	return err
}

// endOwn ends a statement that the proxy has sent to its lanes by the extended protocol. err is the statement's error, or
// nil. If the client used the simple protocol, endOwn sends Sync to the lanes, or gives the statement up after an error. If
// the client used the extended protocol, its own Sync ends the statement, and endOwn only returns err.
func (s *sender) endOwn(ctx context.Context, err error) error {
	switch lanes := slices.Clone(s.lanes); {
	case s.extended:
		return err
	case err != nil:
		return s.giveUp(ctx, &finishing{lanes: lanes}, err)
	default:
		return s.syncLanes(lanes)
	}
}

// syncLanes sends Sync to the lanes of a statement of the simple protocol, and reads their answers. In the extended
// protocol it does nothing: the client sends Sync.
func (s *sender) syncLanes(lanes []*lane) error {
	if s.extended {
		return nil
	}
	var failed error
	for _, l := range lanes {
		if !slices.Contains(s.lanes, l) {
			continue
		}
		l.pulls, l.restore = nil, nil
		l.sync()
		if err := s.answers.receive(l); err != nil && failed == nil {
			failed = err
		}
	}
	return failed
}

// cancelLanes cancels what the lanes' backends still run for the session.
func (s *backends) cancelLanes(ctx context.Context, lanes []*lane) {
	var busy []*backend.Conn
	for _, l := range lanes {
		if l.pending() && slices.Contains(s.lanes, l) {
			busy = append(busy, l.be)
		}
	}
	backend.CancelAll(ctx, busy)
}

// statementOf makes a statement for SQL of the proxy's own. It is interned, so that backends keep it prepared, if keep
// is set and the client's statement is interned too.
func (s *finisher) statementOf(w *finishing, sql string, types []byte, keep bool) *backend.Statement {
	if keep && w.bound != nil && w.bound.statement.Name != "" && !w.t.Temporary {
		return s.cluster.statements.Intern(sql, types, s.stmt.snap.Schema.Version, s.parameters.reading)
	}
	return &backend.Statement{SQL: sql, Types: types}
}

// placeInputs finds the shards of each input, and sets w.shards to all of them. w.first stays as it is, also when
// another Finish is placed later.
func (s *finisher) placeInputs(w *finishing) error {
	w.inputs = make([]pulledRows, len(w.f.Inputs))
	args := router.Args{SQL: w.sql, Foreign: s.parameters.foreign, IgnoresHold: s.ignoresHold, Entries: &s.stmt.entries}
	if w.bound != nil {
		args.Params = &w.bound.message
	}
	of := w.shards
	var all []topology.ShardID
	for i, in := range w.f.Inputs {
		shards, refused := in.Shards(s.stmt.snap, &args, of)
		if refused != nil {
			return refused
		}
		if in.Temporary() {
			shards = []topology.ShardID{s.backends.anyShard()}
		}
		w.inputs[i] = pulledRows{shards: shards, gives: in.Gives, bounds: &w.bounds}
		all = append(all, shards...)
	}
	if w.t.First {
		all = append(all, sequenceHome)
	}
	if w.t.Temporary {
		all = append(all, s.backends.anyShard())
	}
	slices.Sort(all)
	w.shards = slices.Compact(all)
	return nil
}

// pullText gives the SQL by which a shard returns its rows of an input. keep reports whether that is the same SQL for
// every shard and map, so that it is worth interning.
func (s *finisher) pullText(in *router.Input, shard topology.ShardID) (sql string, keep bool, err error) {
	foreign := s.stmt.snap.ForeignOf(s.cluster.Snapshot(), shard)
	sql, refused := in.Pull(foreign)
	if refused != nil {
		return "", false, refused
	}
	own := router.OnShard(sql, int(shard))
	return own, len(foreign) == 0 && own == sql, nil
}

// firstOwn is the first OID that PostgreSQL gives to objects which users create. Such an object has a different OID on
// each shard.
const firstOwn = 16384

// typesOf gives the types of the statement's parameters with these numbers (0-based), for SQL that is sent to any
// shard.
func (s *finisher) typesOf(w *finishing, numbers []int) []byte {
	return portable(subset(w.params, numbers))
}

// portable gives a copy of a list of types, 4 bytes each, with 0 (unspecified) for types that users have created: their
// OIDs differ between shards.
func portable(types []byte) []byte {
	types = slices.Clone(types)
	for i := 0; i+4 <= len(types); i += 4 {
		if oid := types[i : i+4]; binary.BigEndian.Uint32(oid) >= firstOwn {
			clear(oid)
		}
	}
	return types
}

func oidsOf(fields []wire.Field) []uint32 {
	list := make([]uint32, len(fields))
	for i, f := range fields {
		list[i] = f.Type
	}
	return list
}

// unfinished converts a shard's error about SQL that the proxy made of the client's statement. Errors of class 42
// (syntax, names, types) mean that this way of running the statement does not work, though the statement itself is
// correct: the client is told that it would need rows of several shards. If shards have accepted the same SQL before
// (w.known), a table has changed since, and the client gets the shard's error.
func (w *finishing) unfinished(err error) error {
	var e *serverError
	switch {
	case !errors.As(err, &e) || !strings.HasPrefix(e.Code, "42"):
		return err
	case !w.known:
		return errUnfinished(e.Message)
	}
	e.Position = 0
	return err
}

func errUnfinished(why string) *wire.Error {
	return wire.Errorf(wire.CodeFeatureNotSupported, "this statement would need rows of several shards: %s", why).
		WithHint("EXPLAIN (SHARDPROXY) shows how it would be run. Add a condition on the shard key, or write it in a simpler way.")
}

// lastStep runs the last step on w.first, over the rows of all shards.
func (s *finisher) lastStep(w *finishing) error {
	l := w.first
	if !slices.Contains(s.lanes, l) {
		return wire.Errorf(wire.CodeInternalError, "the backend for the last step is gone")
	}
	if w.copied != nil {
		return s.copyLast(w)
	}
	_, formats := w.client()
	st, rest, err := s.overRows(w, w.f.Final(w.columns), formats)
	if err != nil {
		return err
	}
	portal := ownPortal
	if s.extended {
		portal = w.portal
	}
	if w.known {
		if err := s.answers.receive(l); err != nil {
			return err
		}
		if err := checkRoundTrips(l.rows, w.pulled()); err != nil {
			return err
		}
		s.answers.sendParse(l, st, parseProbe)
	} else if err := s.checkLastStep(w, st); err != nil {
		return err
	}
	if w.declare != "" {
		st = &backend.Statement{SQL: w.declare + " " + st.SQL, Types: st.Types}
		s.answers.sendParse(l, st, parseProbe)
	}
	l.restore = noPosition
	if w.into != nil {
		l.pulls = append(l.pulls[:0], w.into)
		l.runOwn(st.Name, rest, executePull)
		err := s.answers.receive(l)
		l.pulls, l.restore = nil, nil
		return err
	}
	l.send(func(dst []byte) []byte { return wire.AppendBind(dst, portal, st.Name, rest) })
	l.await(bindHidden)
	l.send(func(dst []byte) []byte { return wire.AppendExecute(dst, portal, w.limit) })
	if s.extended {
		l.await(executeReply)
		defer func() { l.restore = nil }()
		return s.answers.receive(l)
	}
	l.await(executeTag)
	l.send(func(dst []byte) []byte { return wire.AppendClose(dst, 'P', portal) })
	l.await(closePortal)
	if err := s.answers.receive(l); err != nil {
		return err
	}
	s.complete(l.tag)
	return nil
}

// overRows gives a statement that runs sql over the rows of all inputs, and the Rest of its Bind message. The inputs'
// rows are moved into that message.
func (s *finisher) overRows(w *finishing, sql string, formats []byte) (*backend.Statement, []byte, error) {
	var arrays [][]byte
	for i := range w.inputs {
		arrays = append(arrays, w.inputs[i].arrays(len(w.columns[i]))...)
	}
	types := withArrays(s.typesOf(w, w.f.FinalParams), len(arrays))
	for i, c := range slices.Concat(w.columns...) {
		if c.Raw {
			binary.BigEndian.PutUint32(arrays[i][8:], wire.OIDBytea) // behind the number of dimensions and the flag for NULLs
			binary.BigEndian.PutUint32(types[len(types)-4*(len(arrays)-i):], wire.OIDByteaArray)
		}
	}
	client, _ := w.client()
	rest, err := client.With(nil, w.f.FinalParams, arrays, formats)
	if err != nil {
		return nil, nil, asProtocol(err)
	}
	return s.statementOf(w, sql, types, true), rest, nil
}

// noPosition removes the position from an error: it is one in SQL of the proxy's own, which the client does not have.
func noPosition(e *wire.Error) { e.Position = 0 }

// client gives the client's parameters, and the formats of the result as in Bind: none, which means text, in the simple
// protocol.
func (w *finishing) client() (b *wire.Bind, formats []byte) {
	if w.bound == nil {
		return &wire.Bind{}, []byte{0, 0}
	}
	b = &w.bound.message
	if formats, _ = b.ResultFormats(); formats == nil {
		formats = []byte{0, 0}
	}
	return b, formats
}

// heads reports whether the client gets the RowDescription with the rows, as in the simple protocol.
func (w *finishing) heads() bool { return w.answer[0] == 'T' && (w.bound == nil || w.bound.heads) }

// finisher runs reads over several shards whose rows are merged in order, or whose last step one shard runs over the
// rows of all.
type finisher struct {
	*core
	several *several

	merged int // how many statements were merged: each one's portals get a new name
}
