package session

import (
	"context"
	"slices"
	"time"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/execute"
	"shardproxy/wire"
)

// In READ COMMITTED a query takes its snapshot at Bind, and reads at Execute. So a statement binds its queries on all shards as a cut, before any of them runs.

// boundQuery is a query of a statement for one shard, with its portal.
type boundQuery struct {
	*execute.Fragment
	l         *lane
	statement *backend.Statement
	portal    string
	parse     reply
}

// bindsCuts reports whether each query takes its own snapshots, and these have to be a cut.
func (s *sender) bindsCuts() bool { return s.parameters.takesCuts() && !s.tx.snapshots.kept }

// needsCut reports whether fragments are queries that must be bound as a cut. A shard gets at most one such query.
func (s *statement) needsCut(fragments []execute.Fragment) bool {
	if !s.bindsCuts() || s.Template.SkipsLocked() { // PostgreSQL promises no consistent view with SKIP LOCKED
		return false
	}
	reads := slices.DeleteFunc(slices.Clone(fragments), func(f execute.Fragment) bool { return f.Prepared == nil && f.SQL == "" })
	return len(reads) > 1 && reads[0].Shard != reads[len(reads)-1].Shard && !slices.ContainsFunc(reads, func(f execute.Fragment) bool {
		query := f.Effect == execute.Locks || f.Effect <= execute.ReadsLast && !s.Template.Traits.Write
		return !query || f.Bind == nil && (f.Prepared != nil || s.Template.Params > 0)
	})
}

// queriesOf takes the lanes for fragments, of which each shard has one.
func (s *statement) queriesOf(ctx context.Context, fragments []execute.Fragment, portal string, parse reply) ([]boundQuery, error) {
	queries := make([]boundQuery, 0, len(fragments))
	for i := range fragments {
		f := &fragments[i]
		l, err := s.lane(ctx, f.Shard)
		if err != nil {
			return nil, err
		}
		q := boundQuery{Fragment: f, l: l, portal: portal, parse: parse}
		switch {
		case f.Prepared != nil:
			q.statement = s.prepared(f)
		case f.SQL != "":
			q.statement, f.Bind = &backend.Statement{SQL: f.SQL}, bindNothing
		default:
			continue
		}
		queries = append(queries, q)
	}
	return queries, nil
}

// cutPortal is the portal that a statement binds as a cut, and runs to its end.
const cutPortal = ownPortal + "_cut"

// briefMost is how long the queries of a statement may take if it is to risk running them in vain: see snapshotting.brief.
const briefMost = 5 * time.Millisecond

// noteBrief notes how long the queries of a cut have taken.
func (s *statement) noteBrief(began time.Time) {
	if brief := time.Since(began) < briefMost; s.Template.Habits().Brief.Load() != brief {
		s.Template.Habits().Brief.Store(brief)
	}
}

// bindAsCut binds queries so that their snapshots are a cut. run, if not nil, executes a query.
func (s *statement) bindAsCut(ctx context.Context, queries []boundQuery, run func(boundQuery)) error {
	lanes := make([]*lane, len(queries))
	for i, q := range queries {
		lanes[i] = q.l
	}
	how := snapshotting{
		pin:  func(i int) { s.bindQuery(queries[i]) },
		undo: func(i int) { lanes[i].closeOwn(queries[i].portal) },
	}
	if run != nil {
		how.run, how.brief = func(i int) { run(queries[i]) }, s.Template.Habits().Brief.Load() && !s.Template.Traits.Write
	}
	if s.reuses {
		how.missed = s.describeAgain
		defer func() { s.reuses = false }()
	}
	return s.backends.takeCut(ctx, lanes, how)
}

// describeAgain returns the error by which a read runs again without a kept description, or nil if it cannot. The commit that has spoiled its cut may be
// that of a schema change, for whose locks it has waited.
func (s *statement) describeAgain() error {
	if s.Nested || s.Template.Traits.Write || s.stmt.attempt.savepoints > 0 || s.stmt.history.refusals.times > 0 || !s.holdsAnswer() {
		return nil
	}
	s.retractAnswer()
	return &staleError{ours: s.routes.Snap.Epoch, undone: !s.stmt.attempt.onlyStatement}
}

// noteReshaped is for a shard's error about a Bind with a format for each column of a kept description. If a table has other columns by
// now, the round runs again. If it cannot, the client must run its transaction again.
func (s *statement) noteReshaped(e *wire.Error) {
	if e.Code == wire.CodeProtocolViolation && e.Routine == "PortalSetResultFormat" {
		e.Code, e.Message = wire.CodeSerializationFailure, "could not serialize access due to a concurrent change of the schema"
		e.Hint = "Run the transaction again."
		s.wantRerun(e.Code)
	}
}

func (s *statement) bindQuery(q boundQuery) {
	if q.l.restore = q.Restore; s.reuses {
		q.l.restore = func(e *wire.Error) {
			if s.noteReshaped(e); q.Restore != nil {
				q.Restore(e)
			}
		}
	}
	s.answers.sendParse(q.l, q.statement, q.parse)
	q.l.send(func(dst []byte) []byte { return wire.AppendBind(dst, q.portal, q.statement.Name, q.Bind) })
	q.l.await(bindHidden)
}

// runAsCut binds queries as a cut. run adds the messages that execute a query, and receive waits for its answer. Queries that may wait for
// locks of rows run in turn.
func (s *statement) runAsCut(ctx context.Context, queries []boundQuery, run func(boundQuery), receive func(i int) error) error {
	defer s.noteBrief(time.Now())
	inTurn, atOnce := s.Template.LocksInTurn(), run
	if inTurn {
		atOnce = nil
	}
	if err := s.bindAsCut(ctx, queries, atOnce); err != nil {
		return restored(err, queries[0].Restore)
	}
	s.answers.pushAll(s.lanes)
	for i, q := range queries {
		if inTurn {
			run(q)
		}
		if err := receive(i); err != nil {
			for i++; i < len(queries) && inTurn; i++ { // the transaction may go on
				queries[i].l.closeOwn(queries[i].portal)
			}
			return err
		}
	}
	return nil
}

// syncsAhead reports whether a Sync may leave with a query, and so needs no round trip later. Within the client's transaction block it ends nothing.
func (s *statement) syncsAhead(l *lane) bool {
	return l.begun && !s.tx.Implicit && !s.tx.snapshots.own && (!s.stmt.extended || s.endsRound())
}

// scatterCut is scatter or inTurn for a query that needs a cut.
func (s *statement) scatterCut(ctx context.Context, fragments []execute.Fragment, first bool) (string, error) {
	heads := first && (fragments[0].Bind == nil || fragments[0].Heads)
	queries, err := s.queriesOf(ctx, fragments, cutPortal, parseHidden)
	if err != nil {
		return "", err
	}
	var sum tagSum
	err = s.runAsCut(ctx, queries, func(q boundQuery) {
		if s.Template.Traits.Write {
			q.l.writes(s.stmt.args.Keys)
		}
		if q.l.executeOwn(q.portal, executeTag, heads && q.l == queries[0].l); !s.stmt.extended || s.syncsAhead(q.l) {
			q.l.sync()
		}
	}, func(i int) error {
		l := queries[i].l
		err := s.answers.receive(l)
		l.restore = nil
		sum.add(l.tag)
		return err
	})
	if err != nil {
		return "", s.abandon(slices.Clone(s.lanes), err)
	}
	return sum.String(), nil
}

// collectCut is collectWave for queries that need a cut.
func (s *statement) collectCut(ctx context.Context, fragments []execute.Fragment) error {
	queries, err := s.queriesOf(ctx, fragments, cutPortal, parseProbe)
	if err != nil {
		return err
	}
	err = s.runAsCut(ctx, queries, func(q boundQuery) {
		answer := executeHidden
		if q.Into != nil {
			answer, q.l.buffers = executeCollect, append(q.l.buffers, q.Into)
		}
		if q.l.executeOwn(q.portal, answer, false); q.Effect == execute.ReadsLast && !s.stmt.extended && !s.tx.Open || s.syncsAhead(q.l) {
			q.l.sync()
		}
	}, func(i int) error { return s.receiveOwn(queries[i].l, queries[i].Fragment) })
	if err != nil {
		return err
	}
	return s.answers.receiveAll()
}
