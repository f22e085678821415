package session

import (
	"context"
	"slices"
	"time"

	"shardproxy/internal/sleep"
	"shardproxy/proxy/transaction"
	"shardproxy/router"
	"shardproxy/wire"
)

// Behind the first write of a transaction the proxy asks for its id. If the answer to COMMIT is lost, the proxy can then ask the shard
// whether the transaction is committed (docs/decisions/0012-a-lost-commit-is-looked-up.md).

// wantIdentity must be called before a statement in a transaction on l. If that is the first write, and may be the only one, the commit will need the
// identity. The result says that the caller should send askIdentity behind the statement. Otherwise findWriters asks, which costs a round trip.
func (s *backends) wantIdentity(l *lane, t *router.Template) bool {
	if l.node != nil || l.wrote || !writesRows(t) {
		return false
	}
	l.wantsIdentity, l.identifies = true, &t.Habits().Identifies
	// With a second writer, the record of the decision will tell.
	return takesQuestion(t) && !slices.ContainsFunc(s.lanes, func(other *lane) bool { return other.begun && other.wrote }) && t.Habits().Identifies.Draw()
}

// noteIdentity notes for the first write of the transaction whether the commit needs the answer to its question.
func (b *branch) noteIdentity(needed bool) {
	if b.identifies != nil {
		b.identifies.Note(needed)
		b.identifies = nil
	}
}

// writesRows reports whether a statement is a write that finds its shard by keys, or tries one.
func writesRows(t *router.Template) bool {
	return t.Traits.Write && !t.Traits.Private && !t.Traits.Block && !t.State.Pin && (t.Kind == router.Keyed || t.Kind == router.Insert || t.Try() != nil)
}

// takesQuestion reports whether the proxy may send a question right behind a statement. COPY would take the question for data, and a text that the router
// has not understood may be a COPY.
func takesQuestion(t *router.Template) bool { return t.Utility.Copy == nil && len(t.Tables) > 0 }

// askIdentity asks for the identity of the transaction on l. It leaves the transaction without an id if that has written nothing.
func (s *answers) askIdentity(l *lane) {
	synced := l.synced
	s.askBehind(l, transaction.IdentityQuery, bindNothing, executeIdentity)
	if l.probed = true; synced {
		l.sync()
	}
}

// queryAndIdentify is query for a write, with askIdentity behind it.
func (s *sender) queryAndIdentify(l *lane, sql string) error {
	l.writes(s.stmt.args.Keys)
	s.beginAnswer()
	l.query(sql, queryReply)
	if err := s.answers.receiveAhead(l, func() { s.answers.askIdentity(l) }); err != nil {
		return s.abandon([]*lane{l}, err)
	}
	return s.answers.receive(l)
}

// lookUpEvery is the time between two questions for the outcome of a transaction.
const lookUpEvery = 50 * time.Millisecond

// lookUpCommit asks a shard for the outcome of a transaction after the answer to its COMMIT was lost. It returns nil if
// the transaction is committed. It asks for as long as a client may have to wait for a primary.
func (s *control) lookUpCommit(ctx context.Context, lost *laneError, tx transaction.Identity, gid string) error {
	limits := s.cluster.Live().Pools
	ctx, cancel := context.WithTimeout(ctx, max(limits.Wait, limits.Failover))
	defer cancel()
	ctx, end := s.presence.untilCanceled(ctx)
	defer end()
	is, err := s.cluster.Decisions.FateOf(ctx, s.cluster.Snapshot(), lost.shard, tx, gid)
	for is == transaction.Open && ctx.Err() == nil {
		if sleep.For(ctx, lookUpEvery) == nil {
			is, err = s.cluster.Decisions.FateOf(ctx, s.cluster.Snapshot(), lost.shard, tx, gid)
		}
	}
	s.logger().Warn("the answer to COMMIT was lost", "shard", lost.shard,
		"committed", is == transaction.Committed, "rolled back", is == transaction.Aborted, "error", err)
	switch is {
	case transaction.Committed:
		s.cluster.WroteLate(lost.shard)
		return nil
	case transaction.Aborted:
		s.rerun.undone = true
		return wire.Errorf(wire.CodeSerializationFailure, "%v", lost).
			WithHint("The connection broke before COMMIT took effect: the transaction was rolled back. Try again.")
	}
	return wire.Errorf(wire.CodeTransactionUnknown, "%v", lost).
		WithHint("The connection broke during COMMIT: whether the transaction took effect is not known.")
}
