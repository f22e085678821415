package session

import (
	"cmp"
	"context"
	"maps"
	"math"
	"slices"
	"strings"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/execute"
	"shardproxy/proxy/transaction"
	"shardproxy/shard/fence"
	"shardproxy/topology"
)

// wideWrite is an UPDATE or DELETE of a sharded table for more shards than there are connections. A rehearsal finds the shards with such rows. If these are few,
// they join, and the statement runs as usual. Otherwise they replay it.
type wideWrite struct {
	*statement
	absent []topology.ShardID
	step   *transaction.Step

	replayable bool // a shard needs nothing of the proxy or the client for it, and reads no reference table, which may have changed by then
	last       bool // its transaction commits before the client gets the command tag

	stateSQL string            // asks a shard for its relocations: see followrows.go
	states   map[string]string // the answers before the statement
}

// writeInWaves is leaveOutShards for a wideWrite.
func (s *statement) writeInWaves(ctx context.Context, needs *execute.Needs, steps func() (string, error)) (func() (string, error), error) {
	t, present, next := s.Template, s.presentShards(), s.client.Unread()
	w := &wideWrite{
		statement: s, step: stepOf(s.AsWritten(firstShard)), absent: s.shardsBeside(present), stateSQL: fence.TagsOf(s.stmt.snap.Schema, t.Tables).StateSQL(),
		replayable: !s.stmt.reports && !t.Traits.Returns && t.State.Residue == nil && !slices.ContainsFunc(t.Tables, func(read *topology.Table) bool { return read.Kind.Replicated() }),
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
	if w.replayable && !w.last {
		most = math.MaxInt
	}
	r, found, err := w.backends.rehearse(ctx, w.absent, most, rehearsed...)
	switch {
	case err != nil, len(found) <= few:
		return found, nil, err
	case !w.replayable, r.Err != nil:
		return nil, nil, w.backends.errTooWide(r)
	}
	return nil, r.Rows, nil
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

// runAndRecord runs the statement on the present shards. The others must find so many rows at COMMIT as the client was told.
func (w *wideWrite) runAndRecord(ctx context.Context, steps func() (string, error), rows map[string]int64) (string, error) {
	if err := w.backends.beginSteps(ctx, w.Shards, false); err != nil {
		return "", err
	}
	unchanged := func(state string) *transaction.Step {
		return transaction.Require("(" + w.stateSQL + ") OPERATOR(pg_catalog.=) " + backend.Literal(state))
	}
	settled, rehearsed := unchanged(""), int64(0)
	settled.Instead, w.step.Instead, w.step.Counts = make(map[string]*transaction.Step), make(map[string]*transaction.Step), w.last
	for shard, state := range w.states {
		settled.Instead[shard] = unchanged(state)
	}
	for shard, count := range rows {
		own := *w.step
		own.Rows, w.step.Instead[shard], rehearsed = &count, &own, rehearsed+count
	}
	if w.replayable && (w.last || w.backfills()) {
		w.step.Rows, w.step.Instead = nil, nil
	}
	w.backends.record(w.step, settled)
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
	return w.definesSchema() && was != nil && !slices.Equal(was.Columns, table.Columns) && strings.HasPrefix(strings.ToLower(w.Template.Shape), "update")
}

// withMoreRows adds to the count of a command tag.
func withMoreRows(tag string, rows int64) string {
	sum := tagSum{rows: rows}
	sum.add(tag)
	return sum.String()
}
