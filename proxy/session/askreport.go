package session

import (
	"context"
	"slices"
	"strings"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/execute"
	"shardproxy/proxy/transaction"
	"shardproxy/router"
	"shardproxy/shard/globalindex"
	"shardproxy/topology"
	"shardproxy/wire"
)

// Nearly every INSERT writes an entry. So the question for the report leaves with the statement, and the report does as much of the commit as it can
// (docs/decisions/0036-global-indexes.md):
//
//	the row's shard     BEGIN, INSERT, report and decision ─────────────────────────────────────────► COMMIT
//	the entry's shard                                      BEGIN, change and locks ──► PREPARE TRANSACTION ──► COMMIT PREPARED
//
// What is done ahead is only a guess. The commit checks it, and does the rest: see control.useAdvance.

// hasFullReports reports whether the shards have the function of globalindex.Caller.Report.
func (s *settler) hasFullReports() bool {
	return s.currentSchema().Levels.Installed >= topology.LevelFlat && s.cluster.Schema.Secret() != nil
}

// reportsAtOnce reports whether the question for the report can leave with a statement for one shard.
func (s *settler) reportsAtOnce(t *router.Template) bool {
	return writesRows(t) && takesQuestion(t) && t.DDL == nil && !t.Traits.Schema && !t.Effects.Opaque &&
		len(t.Effects.Numbers) == 0 && !s.stmt.attempt.reserves &&
		!t.Effects.Builds && s.hasFullReports()
}

// commitsAtOnce reports whether the current statement is the only one of its transaction, and the client has asked for the commit already.
func (s *settler) commitsAtOnce() bool {
	if s.tx.Open || !s.stmt.attempt.onlyStatement || len(s.lanes) != 1 {
		return false
	}
	next := s.client.Unread()
	return !s.stmt.extended || s.stmt.attempt.try.runs || len(next) > 0 && next[0] == 'S' // a try is the only statement only if Sync follows its Execute
}

// beginAlone begins the transaction of a statement with attempt.commitFollows, and listens for its changes, by one message that nobody waits for. Should a
// cancel hit that message, the statement runs without a transaction. It cannot lose an entry then, as the shard refuses a change that nobody listens to.
func (s *settler) beginAlone(ctx context.Context, shard topology.ShardID) error {
	l, err := s.backends.lane(ctx, shard)
	if err != nil || !s.stmt.changes.reports || l.pending() && !l.synced || len(s.lanes) != 1 {
		return err
	}
	s.backends.noteJoined(l)
	l.query("BEGIN; "+strings.Join(s.backends.listenSQL(), "; "), queryBegin)
	l.reports = true
	return nil
}

// runAndAskReport runs a write on its only shard. The shard owes the report afterwards.
func (s *settler) runAndAskReport(l *lane, p execute.Fragment) (string, error) {
	var request globalindex.ReportRequest
	if !s.meetsCopies() && !s.routes.Snap.AnyHeld() {
		// ON CONFLICT needs the report if a value is taken: see taken.
		request.WritesOwn = len(s.stmt.changes.conflicts) == 0 && !slices.ContainsFunc(s.stmt.changes.gives, func(d topology.Drawn) bool { return d.Arbiter })
		if s.stmt.attempt.commitFollows { // the record keeps a restore point waiting, so it is not for a transaction that may last
			s.tx.recordedBy = s.routes.Snap.Epoch
			request.GID, request.Participant = s.gidFor(l), transaction.ParticipantByPlace(s.tx.recordedBy)
		}
	}
	question, bind, err := s.reportQuestion(request)
	if err != nil {
		return "", err
	}
	l.writes(s.stmt.args.Keys)
	s.queue(l, p, true, true)
	err = s.answers.receiveAhead(l, func() {
		s.answers.askBehind(l, question, bind, executeReport)
		if l.probed = true; !s.stmt.extended || s.stmt.attempt.commitFollows {
			l.sync()
		}
	})
	if l.keepTag, l.restore = false, nil; err != nil {
		return "", s.abandon([]*lane{l}, err)
	}
	return l.tag, nil
}

// reportQuestion returns the statement that asks for a report, and the body of its Bind. The statement has no name: see answers.call.
func (s *settler) reportQuestion(request globalindex.ReportRequest) (*backend.Statement, []byte, error) {
	request.ChecksKeys = s.currentSchema().HasKeys()
	call := s.answers.caller().Report(request)
	bind, err := (&wire.Bind{}).With(nil, nil, call.Params, plainResult)
	return &backend.Statement{SQL: call.SQL}, bind, err
}

// askReport asks a lane for its report, unless it owes one.
func (s *settler) askReport(l *lane) error {
	switch {
	case slices.Contains(l.expect[l.next:], executeReport):
		return nil
	case s.hasFullReports():
		question, bind, err := s.reportQuestion(globalindex.ReportRequest{})
		if err != nil {
			return err
		}
		s.answers.askBehind(l, question, bind, executeReport)
		l.probed = true
	default:
		s.answers.askBehind(l, &backend.Statement{SQL: globalindex.Reported(s.parameters.foreign)}, bindNothing, executeReport)
		if s.currentSchema().HasKeys() {
			s.answers.ask(l, s.cluster.Schema.Statement(globalindex.CheckKeys(false)), bindNothing)
		}
		if l.wantsIdentity && l.identity.XID == "" {
			s.answers.askIdentity(l)
		}
	}
	return s.pushOwn(l)
}

// reported asks the lanes what the statement has changed, and appends the changes to list. A long report comes in pieces:
// lane.reports stays set while the shard has more.
func (s *settler) reported(list []globalindex.EntryChange) ([]globalindex.EntryChange, error) {
	var lanes []*lane
	for _, l := range s.lanes {
		if l.reports {
			l.reports, lanes = false, append(lanes, l)
		}
	}
	for _, l := range lanes {
		if err := s.askReport(l); err != nil {
			return nil, err
		}
	}
	for _, l := range lanes {
		err := s.answers.receive(l)
		if e, ok := err.(*serverError); ok && e.Code == wire.CodeUniqueViolation { // of an entry that the shard has written itself; passError has reworded it
			return nil, err
		}
		if err != nil {
			return nil, s.ownError(err)
		}
		report, err := globalindex.ParseReport(l.report, s.parameters.foreign)
		if l.report = nil; err != nil {
			return nil, err
		}
		s.noteReport(l, &report)
		list = s.takeDeferred(append(list, report.Changes...), len(list), l)
	}
	return list, nil
}

// noteReport notes what a shard has said or done beside its report.
func (s *settler) noteReport(l *lane, r *globalindex.Report) {
	l.reports = r.More
	if r.XID != "" {
		l.identity = transaction.Identity{XID: r.XID, History: r.History}
		l.noteIdentity(false)
	}
	if r.Decided {
		l.recordOf = s.tx.gid
	}
	for i := range r.Changes {
		e := &r.Changes[i]
		if r.Hides && !e.Gone {
			s.tx.hiddenKeys = withNames(s.tx.hiddenKeys, e.Entries)
		}
		if r.Late {
			l.late = withNames(l.late, e.Entries)
		}
		if e.Written {
			l.keys.Note(e.Hash())
		}
	}
}
