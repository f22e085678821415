package session

import (
	"context"
	"slices"
	"strings"

	"shardproxy/proxy/transaction"
	"shardproxy/router"
	"shardproxy/router/sqltext"
	"shardproxy/topology"
	"shardproxy/wire"
)

// control runs BEGIN, COMMIT, ROLLBACK and savepoints over all backends of a transaction.
type control struct {
	*conversation
	names      *names
	presence   *presence
	parameters *parameters
	quota      *quota
	replicas   *replicas
	inUse      *inUse
	answers    *answers
	backends   *backends
	temporary  *temporary
	residue    *residue
}

// run runs a transaction control statement.
func (s *control) run(ctx context.Context, t *router.Template, sql string) error {
	switch t.Utility.Tx.Verb {
	case router.Begin:
		return s.begin(sql, t.Utility.Tx.Read)
	case router.Commit, router.Rollback:
		return s.endBlock(ctx, t)
	default:
		return s.savepoint(ctx, t, sql)
	}
}

// begin runs BEGIN. No backend is sent anything yet, unless a pipeline has used one before: the others join when they
// are used. onlyReads says that the text has READ ONLY.
func (s *control) begin(sql string, onlyReads bool) error {
	verb, _, _ := strings.Cut(strings.TrimLeft(sql, " \t\r\n"), " ")
	tag := "BEGIN"
	if strings.EqualFold(verb, "start") {
		tag = "START TRANSACTION"
	}
	if s.tx.Open && s.tx.Failed {
		return errAborted()
	}
	if s.tx.Open && !s.tx.Implicit {
		s.sendNotice(wire.SeverityWarning, wire.CodeActiveTransaction, "there is already a transaction in progress")
		s.sendTag(tag)
		return nil
	}
	if s.tx.Open { // an implicit block becomes an explicit one
		if modes := modesOf(sql); modes != "" {
			set := "SET TRANSACTION " + modes
			if err := s.runOnLanes(set); err != nil {
				return err
			}
			s.tx.isolation = ""
			s.tx.Note(transaction.Logged{SQL: set, Settings: s.parameters.settings, Mode: true})
		}
		s.tx.Implicit = false
		s.sendTag(tag)
		return nil
	}
	if err := s.openBlocks(); err != nil {
		return err
	}
	lanes := len(s.lanes)
	s.tx.begin(strings.TrimRight(strings.Clone(sql), "; \t\r\n"), s.parameters.settings)
	s.tx.onlyReads = s.beginsReading(sql, onlyReads)
	if lanes == 0 {
		s.sendTag(tag)
		return nil
	}
	// Statements of the same pipeline that ran before BEGIN belong to the transaction, as in PostgreSQL.
	for _, l := range slices.Clone(s.lanes) {
		if (l.pinned || l.node != nil) && l.synced && !l.begun {
			continue // it joins when it is used
		}
		if err := s.backends.enter(l); err != nil {
			return err
		}
	}
	s.sendTag(tag)
	return nil
}

// modesOf gives the transaction modes in a BEGIN or START TRANSACTION, as they are written.
func modesOf(sql string) string {
	lx := sqltext.Lexer{SQL: sql, StdStrings: true}
	lx.Next()
	end := lx.Pos
	if lx.Next(); slices.Contains([]string{"work", "transaction"}, strings.ToLower(sql[lx.Start:lx.Pos])) {
		end = lx.Pos
	}
	return strings.Trim(sql[end:], "; \t\r\n")
}

// openBlocks opens a transaction block on every backend that has run something since its last Sync. Then that work can
// be committed, or rolled back, together with other shards.
func (s *control) openBlocks() error {
	for _, l := range s.lanes {
		if l.synced || l.begun {
			continue
		}
		l.execute("BEGIN")
		l.begun, l.joined, l.stamped = true, l.conn.Settings, l.conn.Epoch
		if err := s.answers.receive(l); err != nil {
			return err
		}
	}
	return nil
}

// beginImplicit opens a transaction that the client has not asked for. What the client's pipeline has done so far
// becomes part of it.
func (s *control) beginImplicit() error {
	if err := s.openBlocks(); err != nil {
		return err
	}
	everywhere, planned := s.tx.everywhere, s.tx.planned // the statement that needs the transaction has set them already
	s.tx.begin("BEGIN", s.parameters.settings)
	s.tx.Implicit, s.tx.everywhere, s.tx.planned = true, everywhere, planned
	return nil
}

// keepPipelineOpen must be called before the proxy sends a simple Query of its own: without a transaction block that
// would commit the work of the client's pipeline.
func (s *control) keepPipelineOpen() error {
	if s.tx.Open || !s.hasUnsynced() {
		return nil
	}
	return s.beginImplicit()
}

// endImplicit commits the transaction if the client has not opened it, or rolls it back if it has failed.
func (s *control) endImplicit(ctx context.Context) error {
	if !s.tx.Open || !s.tx.Implicit {
		return nil
	}
	if s.tx.Failed {
		return s.rollback()
	}
	return s.commit(ctx)
}

// endBlock runs COMMIT and ROLLBACK, also with AND CHAIN.
func (s *control) endBlock(ctx context.Context, t *router.Template) error {
	commit := t.Utility.Tx.Verb == router.Commit
	if commit && !t.Utility.Tx.Chain { // COMMIT also commits the work of a pipeline, even if a later statement of it fails
		if err := s.keepPipelineOpen(); err != nil {
			return err
		}
	}
	if t.Utility.Tx.Chain && (!s.tx.Open || s.tx.Implicit) {
		return wire.Errorf(wire.CodeNoActiveTransaction, "%s AND CHAIN can only be used in transaction blocks", verbName(commit))
	}
	if !s.tx.Open || (s.tx.Implicit && len(s.lanes) == 0) {
		s.sendNotice(wire.SeverityWarning, wire.CodeNoActiveTransaction, "there is no transaction in progress")
		if s.hasUnsynced() && !commit {
			if err := s.abortUnsynced(); err != nil {
				return err
			}
		}
		s.tx.end()
		s.names.forgetPortals()
		s.sendTag(verbName(commit))
		return nil
	}
	if s.tx.Implicit {
		s.sendNotice(wire.SeverityWarning, wire.CodeNoActiveTransaction, "there is no transaction in progress")
	}
	done := commit && !s.tx.Failed
	modes := s.tx.Modes(done)
	var err error
	if done {
		err = s.commit(ctx)
	} else {
		err = s.rollback()
	}
	if err != nil {
		return err
	}
	if t.Utility.Tx.Chain {
		s.tx.begin("BEGIN", s.parameters.settings)
		s.tx.Chain(modes)
	}
	s.sendTag(verbName(done))
	return nil
}

func verbName(commit bool) string {
	if commit {
		return "COMMIT"
	}
	return "ROLLBACK"
}

// savepoint runs SAVEPOINT, RELEASE and ROLLBACK TO on every backend of the transaction.
func (s *control) savepoint(ctx context.Context, t *router.Template, sql string) error {
	verb := t.Utility.Tx.Verb
	if !s.tx.Open || s.tx.Implicit {
		name := map[router.TxVerb]string{router.Savepoint: "SAVEPOINT", router.Release: "RELEASE SAVEPOINT", router.RollbackTo: "ROLLBACK TO SAVEPOINT"}[verb]
		return wire.Errorf(wire.CodeNoActiveTransaction, "%s can only be used in transaction blocks", name)
	}
	if s.tx.Failed && verb != router.RollbackTo {
		return errAborted()
	}
	if s.tx.Doomed {
		return errAborted().WithHint("A shard of this transaction was lost: ROLLBACK, and try again.")
	}
	if verb != router.Savepoint && !s.tx.HasSavepoint(t.Utility.Tx.Name) {
		return wire.Errorf("3B001", "savepoint \"%s\" does not exist", t.Utility.Tx.Name)
	}
	if err := s.runOnLanes(strings.Clone(sql)); err != nil {
		return err
	}
	s.rerun.barred = true
	switch verb {
	case router.Savepoint:
		name := t.Utility.Tx.Name
		s.tx.Note(transaction.Logged{SQL: "SAVEPOINT " + topology.Identifier(name), Savepoint: name, Wanted: len(s.tx.wanted), Settings: s.parameters.settings})
		s.sendTag("SAVEPOINT")
	case router.Release:
		s.tx.Release(t.Utility.Tx.Name)
		s.sendTag("RELEASE")
	case router.RollbackTo:
		local := s.tx.Local
		savepoint := s.tx.RollbackTo(t.Utility.Tx.Name)
		s.forgetBehind(savepoint.Sequence)
		s.tx.wanted = s.tx.wanted[:savepoint.Wanted] // the rows that lacked these parents are gone
		for _, l := range s.lanes {
			l.reports = false
			if l.stamped != l.conn.Epoch { // the rollback may have undone SET LOCAL shardproxy.epoch
				l.stamped = 0
			}
			switch {
			case !l.begun:
			case l.joinedAt >= savepoint.Sequence: // it joined after the savepoint: its settings were made before its BEGIN, and stay
				l.conn.Settings = l.joined
			default:
				l.conn.Settings = s.parameters.forBackend(l.conn, savepoint.Settings)
			}
		}
		if local != savepoint.Local || s.parameters.settings != savepoint.Settings {
			s.parameters.apply(savepoint.Settings)
			s.parameters.announce()
		}
		s.temporary.unsure = s.temporary.unsure || s.temporary.changed
		if s.tx.own != nil {
			if err := s.readOwnSchema(ctx); err != nil {
				return err
			}
		}
		s.sendTag("ROLLBACK")
	}
	return nil
}

// runOnLanes runs a statement on all backends of the transaction. The client gets none of the answers.
func (s *control) runOnLanes(sql string) error {
	for _, l := range s.lanes {
		if l.begun {
			if err := s.backends.enter(l); err != nil {
				return err
			}
		}
	}
	for _, l := range s.lanes {
		if l.begun {
			l.query(sql, queryHidden)
		}
	}
	var failed error
	for _, l := range slices.Clone(s.lanes) {
		if err := s.answers.receiveNoticed(l, sql == fireDeferred); err != nil && failed == nil {
			failed = err
		}
	}
	return failed
}

// hasUnsynced reports whether a backend outside of a transaction block has run something since its last Sync.
func (s *control) hasUnsynced() bool {
	return slices.ContainsFunc(s.lanes, func(l *lane) bool { return !l.synced && !l.begun })
}

// abortUnsynced undoes what backends outside of a transaction block have run since their last Sync.
func (s *control) abortUnsynced() error {
	defer s.temporary.end(false)
	for _, l := range slices.Clone(s.lanes) {
		if l.synced || l.begun {
			continue
		}
		if err := s.answers.receive(l); err == nil && !l.synced && !l.failed {
			l.execute("ROLLBACK")
		}
		l.sync()
		if err := s.answers.receive(l); err != nil {
			if _, ok := err.(*clientError); ok {
				return err
			}
		}
	}
	return nil
}

// beginsReading reports whether the transaction of a BEGIN may read from replicas: it is READ ONLY, and not
// serializable.
func (s *control) beginsReading(sql string, onlyReads bool) bool {
	if !s.routes.Replicated {
		return false
	}
	sql = strings.ToLower(sql)
	usually, _ := s.parameters.settings.Get("default_transaction_read_only")
	return (onlyReads || usually == "on" && !strings.Contains(sql, "write")) && !strings.Contains(sql, "serializable")
}

// noteReadOnly notes whether the transaction may read from replicas after SET TRANSACTION, or after SET LOCAL of the
// same parameters. Within a savepoint the answer is no, because a rollback could undo READ ONLY.
// With the snapshot of another transaction it is no, too: replicas do not have it.
func (s *control) noteReadOnly(t *router.Template) {
	settled := s.tx.Has(func(e transaction.Logged) bool { return e.Savepoint != "" || e.Snapshots != nil })
	prelude, _ := s.tx.Prelude("")
	s.tx.onlyReads = s.routes.Replicated && s.tx.Open && !s.tx.Failed && t.Utility.Tx.Read && !settled &&
		!strings.Contains(strings.ToLower(prelude), "serializable")
}
