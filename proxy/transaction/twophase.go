package transaction

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"slices"
	"strings"

	"shardproxy/proxy/backend"
	"shardproxy/shard/fence"
	"shardproxy/shard/marker"
	"shardproxy/topology"
	"shardproxy/wire"
)

// Lane is the connection on which a transaction has written to one shard.
type Lane interface {
	Shard() string
	// Send sends a statement without waiting for its answer. If that fails, Receive reports it.
	Send(sql string)
	// Receive reads all answers that the shard owes.
	Receive() Answer
	// Prepared tells the lane that its transaction is prepared: the connection is free of it.
	Prepared()
	// Commit commits in one phase. If the answer is lost, it looks for the decision record gid. An error with SQLSTATE 08007 says that
	// the outcome is not known; after any other error the transaction is rolled back.
	Commit(ctx context.Context, gid string) error
	// LeaveOver has sql run on the shard later, by another connection.
	LeaveOver(sql string)
}

// Answer is what a shard has answered.
type Answer struct {
	Tag     string      // of the statement that Send has sent
	Err     error       // nil if all statements have succeeded
	Refusal *wire.Error // the shard's own error, if Err is one
	Lost    bool        // the connection broke: the statement may have taken effect
}

// TwoPhase commits a transaction on several shards, or on none.
//
//	Decider   INSERT the decision record ──────────► COMMIT: the decision
//	Rows      PREPARE TRANSACTION ───────────────────────────► COMMIT PREPARED
//	Entries   PREPARE TRANSACTION ─────────────────────────────────────────────► COMMIT PREPARED
//
// Entries of global indexes come after the rows, so that a client that gets 23505 for a value finds the row that has it.
type TwoPhase struct {
	GID     string // see NewGID
	Decider Lane   // is never prepared
	Rows    []Lane
	Entries []Lane // have written nothing but entries
	Secret  fence.Secret

	// Lockers are shards on which the transaction has written nothing, but may have locks. The caller commits there after Finish.
	Lockers []string

	// Held has, by shard, the groups for which an earlier statement has run HoldPartCondition.
	Held map[string]Groups

	// Streamed gives each part a marker, by which a stream of changes puts the parts together again. Epoch is that of a map with all their shards.
	Streamed bool
	Epoch    topology.Epoch

	// Notifies says that the Decider may have sent notifications. Listeners then keep them back until Release.
	Notifies bool

	// Counted has each shard with rows count the transaction, if there are several: see fence.CrossingsSQL. Defines says that it changes the schema.
	Counted, Defines bool

	BeforePrepare func() error // is called when Rows and Entries owe no answers
	Log           *slog.Logger
}

// Decide runs the first phase, and commits the Decider. After Committed the caller must call Finish. After Aborted nothing is left
// prepared, and the caller must roll back the lanes. Release comes last in both cases. After Unknown, Recovery ends what is prepared.
func (t *TwoPhase) Decide(ctx context.Context) (Fate, error) {
	others := slices.Concat(t.Rows, t.Entries)
	t.Counted = t.Counted && len(t.Rows) > 0
	err := t.record(others)
	// A reader waits for prepared parts, so none may exist while the Decider waits for a reader.
	if err == nil && t.Counted {
		err = t.awaitRecord()
	}
	if err != nil {
		return Aborted, err
	}
	prepared, err := t.prepare(others)
	if err == nil {
		err = t.awaitRecord()
	}
	if err == nil {
		err = t.Decider.Commit(ctx, t.GID)
	}
	var unknown *wire.Error
	switch {
	case err == nil:
		return Committed, nil
	case errors.As(err, &unknown) && unknown.Code == wire.CodeTransactionUnknown:
		return Unknown, err
	}
	t.end("ROLLBACK", prepared)
	return Aborted, err
}

// Finish commits the prepared parts. The decision is stored, so the transaction is committed even if a shard fails now.
func (t *TwoPhase) Finish() {
	t.end("COMMIT", t.Rows)
	t.end("COMMIT", t.Entries)
}

// Release lets listeners have the notifications of the Decider, which must be outside of a transaction.
func (t *TwoPhase) Release() {
	if t.Notifies {
		t.Decider.Send(freeSenderSQL)
		t.Decider.Receive() // a connection that is lost has lost the lock, too
	}
}

// nameOn is the name, as an SQL literal, of the part that a shard prepares.
func (t *TwoPhase) nameOn(shard string) string { return backend.Literal(GIDOn(t.GID, shard)) }

// record has the Decider insert the decision record, while the others prepare. Only its COMMIT makes it count.
func (t *TwoPhase) record(others []Lane) error {
	if err := t.Decider.Receive().Err; err != nil {
		return err
	}
	shards := make([]string, len(others))
	for i, l := range others {
		shards[i] = l.Shard()
	}
	hold := ""
	if t.Notifies {
		hold = holdSenderSQL
	}
	sql := hold + t.markerSQL(marker.Decides, shards...)
	calls := []string{t.Secret.DecisionSQL(t.GID, shards)}
	if t.Counted {
		passed, err := t.passCommitGates()
		if err != nil {
			return err
		}
		if !passed {
			calls = append(calls, fence.PassCommitGate)
		}
		calls = append(calls, t.countOn(t.Decider.Shard()))
	}
	t.Decider.Send(sql + strings.Join(calls, ", "))
	return nil
}

// passCommitGates waits at the commit gates of all shards with rows, if they are more than two: a reader may use two of them, and not the Decider.
// Changes of the schema are too rare to keep a reader from its cut.
func (t *TwoPhase) passCommitGates() (passed bool, err error) {
	if len(t.Rows) < 2 || t.Defines {
		return false, nil
	}
	lanes := append([]Lane{t.Decider}, t.Rows...)
	for _, l := range t.Rows {
		if err := l.Receive().Err; err != nil {
			return false, err
		}
	}
	for _, l := range lanes {
		l.Send("SELECT " + fence.PassCommitGate)
	}
	for _, l := range lanes {
		err = cmp.Or(err, l.Receive().Err)
	}
	return true, err
}

// countOn returns the condition that counts the transaction on one of its shards with rows.
func (t *TwoPhase) countOn(shard string) string {
	if len(t.Rows) > 1 {
		return fence.CountCrossing(fence.ManyGroups)
	}
	other := t.Decider
	if shard == other.Shard() {
		other = t.Rows[0]
	}
	return fence.CountCrossing(GroupOf(other.Shard()).First())
}

// markerSQL returns SQL that writes a part's marker, before its last statement. It is "" unless Streamed is set.
func (t *TwoPhase) markerSQL(kind marker.Kind, shards ...string) string {
	if !t.Streamed {
		return ""
	}
	return marker.Marker{Kind: kind, GID: t.GID, Epoch: t.Epoch, Shards: shards}.SQL() + "; "
}

// prepare prepares the transaction on all lanes at the same time, and returns the lanes on which that has succeeded.
func (t *TwoPhase) prepare(lanes []Lane) (prepared []Lane, err error) {
	for _, l := range lanes {
		if err := l.Receive().Err; err != nil {
			return nil, err
		}
	}
	if err := t.BeforePrepare(); err != nil {
		return nil, err
	}
	var members Members
	members.Add(t.Decider.Shard())
	for _, l := range lanes {
		members.Add(l.Shard())
	}
	for _, shard := range t.Lockers {
		members.Add(shard)
	}
	for i, l := range lanes {
		l.Send(t.prepareSQL(l.Shard(), &members, t.Counted && i < len(t.Rows)))
	}
	for _, l := range lanes {
		a := l.Receive()
		switch {
		case a.Err == nil && a.Tag == "PREPARE TRANSACTION":
			l.Prepared()
			prepared = append(prepared, l)
		case a.Err == nil:
			a.Err = ErrRolledBack(l.Shard())
		case a.Refusal != nil && a.Refusal.Code == wire.CodeObjectNotInPrerequisite:
			a.Refusal.Hint = "A transaction over several shards needs max_prepared_transactions above 0 on each of them."
		case a.Refusal != nil && t.Defines && a.Refusal.Code == wire.CodeFeatureNotSupported && strings.Contains(a.Refusal.Message, "NOTIFY"):
			a.Refusal.Hint = "An event trigger may notify on the first shard only. " +
				"If its function does nothing else, send ALTER EVENT TRIGGER … ENABLE through the proxy, " +
				"or disable it on the other shards."
		case a.Lost: // the transaction may be prepared there, and keeps its locks until it is ended
			l.LeaveOver("ROLLBACK PREPARED " + t.nameOn(l.Shard()))
		}
		if err == nil {
			err = a.Err
		}
	}
	return prepared, err
}

// prepareSQL returns the SQL that prepares the part of a shard.
func (t *TwoPhase) prepareSQL(shard string, members *Members, counted bool) string {
	var conditions []string
	if lacking := members.Beside(shard) &^ t.Held[shard]; lacking != 0 {
		conditions = append(conditions, HoldPartCondition(t.GID, shard, lacking))
	}
	if counted {
		conditions = append(conditions, t.countOn(shard))
	}
	hold := ""
	if conditions != nil {
		hold = "SELECT WHERE NOT " + strings.Join(conditions, " OR NOT ") + "; "
	}
	return hold + t.markerSQL(marker.Part, t.Decider.Shard()) + "PREPARE TRANSACTION " + t.nameOn(shard)
}

// ErrRolledBack is the error for a shard that has answered COMMIT or PREPARE TRANSACTION with ROLLBACK.
func ErrRolledBack(shard string) error {
	return wire.Errorf(wire.CodeFailedTransaction, "shard %s rolled the transaction back", shard)
}

// awaitRecord returns when the Decider has the decision record.
func (t *TwoPhase) awaitRecord() error {
	a := t.Decider.Receive()
	if a.Refusal != nil && a.Refusal.Code == wire.CodeUniqueViolation { // Recovery has left a tombstone
		return wire.Errorf(wire.CodeSerializationFailure, "the transaction took too long to commit and was rolled back").WithHint("Try again.")
	}
	return a.Err
}

// end commits or rolls back prepared parts, all at the same time. A part for which that fails is left over.
func (t *TwoPhase) end(verb string, lanes []Lane) {
	sql := func(l Lane) string { return verb + " PREPARED " + t.nameOn(l.Shard()) }
	for _, l := range lanes {
		l.Send(sql(l))
	}
	for _, l := range lanes {
		if err := l.Receive().Err; err != nil {
			l.LeaveOver(sql(l))
			t.Log.Warn(strings.ToLower(verb)+" of a prepared transaction is left over", "gid", t.GID, "error", err)
		}
	}
}
