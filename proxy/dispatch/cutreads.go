package dispatch

import (
	"context"
	"slices"
	"time"

	"shardproxy/proxy/attempt"
	"shardproxy/proxy/backend"
	"shardproxy/proxy/branch"
	"shardproxy/proxy/execute"
	"shardproxy/proxy/fanout"
	"shardproxy/proxy/lane"
	"shardproxy/wire"
)

// In READ COMMITTED a query takes its snapshot at Bind, and reads at Execute. So a statement binds its queries on all shards as a cut, before any of them runs.

// boundQuery is a query of a statement for one shard, with its portal.
type boundQuery struct {
	*execute.Fragment
	on        *branch.Branch
	statement *backend.Statement
	bind      []byte
	portal    string
	parse     lane.Reply
}

// needsCut reports whether fragments are queries that must be bound as a cut. A shard gets at most one such query.
func (s *statement) needsCut(fragments []execute.Fragment) bool {
	if !s.branches.Cuts.BindsEach() || s.Template.SkipsLocked() { // PostgreSQL promises no consistent view with SKIP LOCKED
		return false
	}
	reads := slices.DeleteFunc(slices.Clone(fragments), func(f execute.Fragment) bool { return f.Prepared == nil && f.SQL == "" })
	return len(reads) > 1 && reads[0].Shard != reads[len(reads)-1].Shard && !slices.ContainsFunc(reads, func(f execute.Fragment) bool {
		query := f.Effect == execute.Locks || f.Effect <= execute.ReadsLast && !s.Template.Traits.Write
		return !query || f.Bind == nil && (f.Prepared != nil || s.Template.Params > 0)
	})
}

// queriesOf takes the branches for fragments, of which each shard has one.
func (s *statement) queriesOf(ctx context.Context, fragments []execute.Fragment, portal string, parse lane.Reply) ([]boundQuery, error) {
	queries := make([]boundQuery, 0, len(fragments))
	for i := range fragments {
		f := &fragments[i]
		b, err := s.use(ctx, f.Shard)
		if err != nil {
			return nil, err
		}
		q := boundQuery{Fragment: f, on: b, portal: portal, parse: parse}
		switch {
		case f.Prepared != nil:
			q.statement = s.prepared(f)
		case f.SQL != "":
			q.statement, f.Bind = &backend.Statement{SQL: f.SQL}, lane.BindNothing
		default:
			continue
		}
		q.bind = f.Bind
		queries = append(queries, q)
	}
	return queries, nil
}

// cutPortal is the portal that a statement binds as a cut, and runs to its end.
const cutPortal = lane.OwnPortal + "_cut"

// noteDuration notes how long the queries of a cut have taken. It rounds up, so that sessions seldom write to the shared template.
func (s *statement) noteDuration(began time.Time) {
	if lasts := int64(time.Since(began).Truncate(branch.AlwaysBrief) + branch.AlwaysBrief); s.Template.Habits().Lasts.Load() != lasts {
		s.Template.Habits().Lasts.Store(lasts)
	}
}

// bindAsCut binds queries so that their snapshots are a cut. run, if not nil, executes a query.
func (s *statement) bindAsCut(ctx context.Context, queries []boundQuery, run func(boundQuery)) error {
	branches := make([]*branch.Branch, len(queries))
	for i, q := range queries {
		branches[i] = q.on
	}
	how := branch.Snapshotting{
		Pin:  func(i int) { s.bindQuery(queries[i]) },
		Undo: func(i int) { branches[i].CloseOwn(queries[i].portal) },
	}
	if run != nil {
		how.Run = func(i int) { run(queries[i]) }
	}
	if t := s.Template; run != nil && !t.Traits.Write {
		how.Lasts, how.Plain = time.Duration(t.Habits().Lasts.Load()), !t.Effects.Opaque && !t.Following.Waits && !s.Nested
	}
	if s.reuses {
		how.Missed = s.describeAgain
		defer func() { s.reuses = false }()
	}
	take := func() error { return s.branches.Cuts.Take(ctx, branches, how) }
	if p := s.prepareRepeated(queries); p != nil {
		return s.bindRepeated(p, queries[0].statement, branches, take)
	}
	return take()
}

// describeAgain returns the error by which a read runs again without a kept description, or nil if it cannot. The commit that has spoiled its cut may be
// that of a schema change, for whose locks it has waited.
func (s *statement) describeAgain() error {
	if s.Nested || s.Template.Traits.Write || s.stmt.Attempt.Savepoints > 0 || s.stmt.History.Retries.Times > 0 || !s.stmt.HoldsAnswer() {
		return nil
	}
	s.stmt.RetractAnswer()
	return &attempt.StaleError{Ours: s.client.Routes.Snap.Epoch, Undone: !s.stmt.Attempt.OnlyStatement}
}

// noteReshaped is for a shard's error about a Bind with a format for each column of a kept description. If a table has other columns by
// now, the round runs again. If it cannot, the client must run its transaction again.
func (s *statement) noteReshaped(e *wire.Error) {
	if e.Code == wire.CodeProtocolViolation && e.Routine == "PortalSetResultFormat" {
		e.Code, e.Message = wire.CodeSerializationFailure, "could not serialize access due to a concurrent change of the schema"
		e.Hint = "Run the transaction again."
		s.round.WantRerun(e.Code)
	}
}

func (s *statement) bindQuery(q boundQuery) {
	if q.on.Restore = q.Restore; s.reuses {
		q.on.Restore = func(e *wire.Error) {
			if s.noteReshaped(e); q.Restore != nil {
				q.Restore(e)
			}
		}
	}
	q.on.SendParse(q.statement, q.parse)
	q.on.Bind(q.portal, q.statement.Name, q.bind, lane.BindHidden)
}

// runAsCut binds queries as a cut. run adds the messages that execute a query, and receive waits for its answer. Queries that may wait for
// locks of rows run in turn.
func (s *statement) runAsCut(ctx context.Context, queries []boundQuery, run func(boundQuery), receive func(i int) error) error {
	defer s.noteDuration(time.Now())
	inTurn, atOnce := s.Template.LocksInTurn(), run
	if inTurn {
		atOnce = nil
	}
	if err := s.bindAsCut(ctx, queries, atOnce); err != nil {
		return lane.Restored(err, queries[0].Restore)
	}
	s.branches.PushAll(s.branches.All)
	for i, q := range queries {
		if inTurn {
			run(q)
		}
		if err := receive(i); err != nil {
			for i++; i < len(queries) && inTurn; i++ { // the transaction may go on
				queries[i].on.CloseOwn(queries[i].portal)
			}
			return err
		}
	}
	return nil
}

// syncsAhead reports whether a Sync may leave with a query, and so needs no round trip later. Within the client's transaction block it ends nothing.
// Outside, it ends the shard's transaction, so the query must be the statement's last one there.
func (s *statement) syncsAhead(b *branch.Branch, last bool) bool {
	if s.tx.Open {
		return b.Begun && !s.tx.Implicit && !s.tx.Snapshots.Own && (!s.stmt.Extended || s.client.EndsRound())
	}
	return last && !s.Nested && !s.Template.Traits.Write && s.Template.State.Cursor == "" &&
		(!s.stmt.Extended || s.stmt.Attempt.OnlyStatement && s.client.SyncFollows())
}

// scatterCut is fanout.Sender.Scatter or inTurn for a query that needs a cut.
func (s *statement) scatterCut(ctx context.Context, fragments []execute.Fragment, first bool) (string, error) {
	heads := first && (fragments[0].Bind == nil || fragments[0].Heads)
	queries, err := s.queriesOf(ctx, fragments, cutPortal, lane.ParseHidden)
	if err != nil {
		return "", err
	}
	var sum fanout.TagSum
	err = s.runAsCut(ctx, queries, func(q boundQuery) {
		if s.Template.Traits.Write {
			q.on.Writes(s.stmt.Args.Keys)
		}
		if q.on.ExecuteOwn(q.portal, lane.ExecuteTag, heads && q.on == queries[0].on); !s.stmt.Extended || s.syncsAhead(q.on, true) {
			q.on.Sync()
		}
	}, func(i int) error {
		b := queries[i].on
		err := b.Receive()
		b.Restore = nil
		sum.Add(b.Tag)
		return err
	})
	if err != nil {
		return "", s.fanout.Abandon(slices.Clone(s.branches.All), err)
	}
	return sum.String(), nil
}

// collectCut is collectWave for queries that need a cut.
func (s *statement) collectCut(ctx context.Context, fragments []execute.Fragment) error {
	queries, err := s.queriesOf(ctx, fragments, cutPortal, lane.ParseProbe)
	if err != nil {
		return err
	}
	err = s.runAsCut(ctx, queries, func(q boundQuery) {
		if q.on.Collect(q.portal, q.Into); s.syncsAhead(q.on, q.Effect == execute.ReadsLast) {
			q.on.Sync()
		}
	}, func(i int) error { return s.receiveOwn(queries[i].on, queries[i].Fragment) })
	if err != nil {
		return err
	}
	return s.branches.ReceiveAll()
}
