package session

import (
	"cmp"
	"context"
	"maps"
	"math"
	"slices"

	"shardproxy/internal/sqlstate"
	"shardproxy/proxy/backend"
	"shardproxy/proxy/execute"
	"shardproxy/proxy/replay"
	"shardproxy/proxy/transaction"
	"shardproxy/router"
	"shardproxy/shard/fence"
	"shardproxy/topology"
	"shardproxy/wire"
)

// wideWrite is an UPDATE or DELETE of a sharded table for more shards than there are connections. A rehearsal finds the shards with such rows. If these are few,
// they join, and the statement runs as usual. Otherwise they replay it.
type wideWrite struct {
	*statement
	absent []topology.ShardID
	step   *transaction.Step

	replayable bool // a shard needs nothing of the proxy or the client for it, and reads no reference table, which may have changed by then
	last       bool // its transaction commits before the client gets the command tag

	versions map[string]string // by shard: router.FoundVersions, if the replay must find the same

	stateSQL string            // asks a shard for its relocations: see followrows.go
	states   map[string]string // the answers before the statement
}

// writeInWaves is leaveOutShards for a wideWrite.
func (s *statement) writeInWaves(ctx context.Context, needs *execute.Needs, steps func() (string, error)) (func() (string, error), error) {
	t, present, next := s.Template, s.presentShards(), s.client.Unread()
	w := &wideWrite{
		statement: s, step: stepOf(s.AsWritten(firstShard)), absent: s.shardsBeside(present), stateSQL: fence.TagsOf(s.stmt.snap.Schema, t.Tables).StateSQL(),
		replayable: (!s.stmt.reports || t.Traits.Updates && !t.Effects.Refers) && !t.Traits.Returns && t.State.Residue == nil && !slices.ContainsFunc(t.Tables, func(read *topology.Table) bool { return read.Kind.Replicated() }),
		last:       s.stmt.sole && !s.tx.Open && !s.Nested && (!s.extended || len(next) > 0 && next[0] == 'S'),
	}
	w.step.Rows, w.step.Counts, w.step.Atomic, w.step.Writes = new(int64), true, true, []topology.TableName{t.Written[0].TableName}
	if err := s.admit(ctx, t, needs.Shards, false); err != nil {
		return nil, err
	}
	joining, rows, err := w.findRows(ctx)
	if err != nil {
		return nil, err
	}
	s.Shards = slices.Sorted(slices.Values(append(present, joining...)))
	if needs.Shards = s.Shards; rows == nil && !s.tx.Replays() {
		return func() (string, error) { return w.runOnFew(ctx, steps) }, nil
	}
	_, err = s.planner.allShards()
	return func() (string, error) { return w.runAndRecord(ctx, steps, rows) }, err
}

// findRows returns the absent shards with rows to write if they are few, and else their counts by name. For the last statement these are not complete.
func (w *wideWrite) findRows(ctx context.Context) (joining []topology.ShardID, rows map[string]int64, err error) {
	if w.states, err = w.askStates(ctx); err != nil {
		return nil, nil, err
	}
	rehearsed := []*transaction.Step{w.step}
	if w.Template.Written[0].Triggers { // they may write in the place of the statement
		rehearsed = append(rehearsed, transaction.Require("pg_catalog.pg_current_xact_id_if_assigned() IS NULL"))
	}
	few := w.quota.room() / 2 // entries need backends, too
	most := few
	if w.replayable && (w.stmt.reports || !w.last && w.backfills()) { // a trigger may report on any shard
		most = math.MaxInt
	}
	r, found, err := w.backends.rehearse(ctx, w.absent, most, rehearsed...)
	switch {
	case err != nil, len(found) <= few:
		return found, nil, err
	case !w.replayable, r.Reports, r.Err != nil:
		return nil, nil, w.backends.errTooWide(r)
	case w.last, w.backfills():
		return nil, r.Rows, nil
	}
	rows, err = w.findVersions(ctx)
	return nil, rows, err
}

// findVersions counts the rows on all absent shards, and notes their versions. Nothing locks them until COMMIT, which must not overwrite a later change.
func (w *wideWrite) findVersions(ctx context.Context) (map[string]int64, error) {
	if !w.Template.NotesVersions() {
		return nil, w.backends.errTooWide(replay.Rehearsal{})
	}
	w.step.SQL = []byte(w.Template.NotingVersions(string(w.step.SQL)))
	r, _, err := w.backends.rehearse(ctx, w.absent, math.MaxInt, w.step)
	if err == nil && r.Err != nil {
		if sqlstate.Is(r.Err, wire.CodeInsufficientPrivilege, wire.CodeFeatureNotSupported) { // the statement itself has passed
			r.Err = nil
		}
		err = w.backends.errTooWide(r)
	}
	w.versions = r.Versions
	return r.Rows, err
}

// requireValues returns the step that fails unless an expression has a shard's value, or "" on a shard without one.
func requireValues(expression string, values map[string]string) *transaction.Step {
	is := func(value string) *transaction.Step {
		return transaction.Require("(" + expression + ") OPERATOR(pg_catalog.=) " + backend.Literal(value))
	}
	step := is("")
	step.Instead = make(map[string]*transaction.Step)
	for shard, value := range values {
		step.Instead[shard] = is(value)
	}
	return step
}

func (w *wideWrite) askStates(ctx context.Context) (states map[string]string, err error) {
	p := w.backends.partsOn(w.absent)
	err = w.backends.whileWaiting(ctx, func() string { return "all shards are being asked for rows that have changed their shard" }, func(ctx context.Context) (err error) {
		states, err = p.Journal.Ask(ctx, p.Role, p.Absent, w.stateSQL)
		return err
	})
	return states, err
}

// runOnFew runs the statement, and fails if it may have missed a row that went to another shard meanwhile.
func (w *wideWrite) runOnFew(ctx context.Context, steps func() (string, error)) (string, error) {
	tag, err := steps()
	if err != nil {
		return "", err
	}
	if states, err := w.askStates(ctx); err != nil || !maps.Equal(states, w.states) {
		return "", cmp.Or(err, errRelocated())
	}
	return tag, nil
}

// runAndRecord runs the statement on the present shards. The others must find the rows at COMMIT that were counted for the client.
func (w *wideWrite) runAndRecord(ctx context.Context, steps func() (string, error), rows map[string]int64) (string, error) {
	if err := w.backends.beginSteps(ctx, w.Shards, false); err != nil {
		return "", err
	}
	var rehearsed int64
	w.step.Instead, w.step.Counts = make(map[string]*transaction.Step), w.last
	for shard, count := range rows {
		own := *w.step
		own.Rows, w.step.Instead[shard], rehearsed = &count, &own, rehearsed+count
	}
	if w.replayable && (w.last || w.backfills()) {
		w.step.Rows, w.step.Instead = nil, nil
	}
	if w.backends.record(w.step, requireValues(w.stateSQL, w.states)); w.versions != nil {
		w.backends.record(requireValues(router.FoundVersions, w.versions))
	}
	if rows != nil && !w.last && w.backfills() {
		w.sendNotice(wire.SeverityNotice, "00000", "other shards run this UPDATE at COMMIT, also for rows that have come by then; its count lacks these")
	}
	tag, err := steps()
	if w.stmt.countsLater = w.last; w.last {
		return tag, err
	}
	return withMoreRows(tag, rehearsed), err
}

// backfills reports whether the transaction has changed the columns of the table that the statement updates. In PostgreSQL its lock would have kept new rows out,
// so the statement must also reach those that come until COMMIT.
func (w *wideWrite) backfills() bool {
	table := w.Template.Written[0]
	was := w.cluster.Snapshot().Schema.Tables[table.TableName]
	return w.definesSchema() && was != nil && !slices.Equal(was.Columns, table.Columns) && w.Template.Traits.Updates
}

// withMoreRows adds to the count of a command tag.
func withMoreRows(tag string, rows int64) string {
	sum := tagSum{rows: rows}
	sum.add(tag)
	return sum.String()
}
