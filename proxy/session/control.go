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

// Control runs BEGIN, COMMIT, ROLLBACK and savepoints over all backends of a transaction.
type Control struct {
	*Conversation
	names      *Names
	presence   *Presence
	parameters *Parameters
	quota      *Quota
	replicas   *Replicas
	inUse      *InUse
	answers    *Answers
	backends   *Backends
	temporary  *Temporary
	residue    *Residue
}

// Run runs a transaction control statement.
func (s *Control) Run(ctx context.Context, t *router.Template, sql string) error {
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
// are used. OnlyReads says that the text has READ ONLY.
func (s *Control) begin(sql string, onlyReads bool) error {
	verb, _, _ := strings.Cut(strings.TrimLeft(sql, " \t\r\n"), " ")
	tag := "BEGIN"
	if strings.EqualFold(verb, "start") {
		tag = "START TRANSACTION"
	}
	if s.Tx.Open && s.Tx.Failed {
		return ErrAborted()
	}
	if s.Tx.Open && !s.Tx.Implicit {
		s.SendNotice(wire.SeverityWarning, wire.CodeActiveTransaction, "there is already a transaction in progress")
		s.Complete(tag)
		return nil
	}
	if s.Tx.Open { // an implicit block becomes an explicit one
		if modes := modesOf(sql); modes != "" {
			set := "SET TRANSACTION " + modes
			if err := s.RunOnLanes(set); err != nil {
				return err
			}
			s.Tx.Isolation = ""
			s.Tx.Note(transaction.Logged{SQL: set, Settings: s.parameters.Settings, Mode: true})
		}
		s.Tx.Implicit = false
		s.Complete(tag)
		return nil
	}
	if err := s.openBlocks(); err != nil {
		return err
	}
	lanes := len(s.Lanes)
	s.Tx.Begin(strings.TrimRight(strings.Clone(sql), "; \t\r\n"), s.parameters.Settings)
	s.Tx.OnlyReads = s.beginsReading(sql, onlyReads)
	if lanes == 0 {
		s.Complete(tag)
		return nil
	}
	// Statements of the same pipeline that ran before BEGIN belong to the transaction, as in PostgreSQL.
	for _, l := range slices.Clone(s.Lanes) {
		if (l.Pinned || l.Node != nil) && l.Synced && !l.Begun {
			continue // it joins when it is used
		}
		if err := s.backends.Enter(l); err != nil {
			return err
		}
	}
	s.Complete(tag)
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
func (s *Control) openBlocks() error {
	for _, l := range s.Lanes {
		if l.Synced || l.Begun {
			continue
		}
		l.Execute("BEGIN")
		l.Begun, l.joined, l.Stamped = true, l.Conn.Settings, l.Conn.Epoch
		if err := s.answers.Receive(l); err != nil {
			return err
		}
	}
	return nil
}

// BeginImplicit opens a transaction that the client has not asked for. What the client's pipeline has done so far
// becomes part of it.
func (s *Control) BeginImplicit() error {
	if err := s.openBlocks(); err != nil {
		return err
	}
	everywhere, planned := s.Tx.Everywhere, s.Tx.Planned // the statement that needs the transaction has set them already
	s.Tx.Begin("BEGIN", s.parameters.Settings)
	s.Tx.Implicit, s.Tx.Everywhere, s.Tx.Planned = true, everywhere, planned
	return nil
}

// KeepPipelineOpen must be called before the proxy sends a simple Query of its own: without a transaction block that
// would commit the work of the client's pipeline.
func (s *Control) KeepPipelineOpen() error {
	if s.Tx.Open || !s.HasUnsynced() {
		return nil
	}
	return s.BeginImplicit()
}

// EndImplicit commits the transaction if the client has not opened it, or rolls it back if it has failed.
func (s *Control) EndImplicit(ctx context.Context) error {
	if !s.Tx.Open || !s.Tx.Implicit {
		return nil
	}
	if s.Tx.Failed {
		return s.Rollback()
	}
	return s.Commit(ctx)
}

// endBlock runs COMMIT and ROLLBACK, also with AND CHAIN.
func (s *Control) endBlock(ctx context.Context, t *router.Template) error {
	commit := t.Utility.Tx.Verb == router.Commit
	if commit && !t.Utility.Tx.Chain { // COMMIT also commits the work of a pipeline, even if a later statement of it fails
		if err := s.KeepPipelineOpen(); err != nil {
			return err
		}
	}
	if t.Utility.Tx.Chain && (!s.Tx.Open || s.Tx.Implicit) {
		return wire.Errorf(wire.CodeNoActiveTransaction, "%s AND CHAIN can only be used in transaction blocks", verbName(commit))
	}
	if !s.Tx.Open || (s.Tx.Implicit && len(s.Lanes) == 0) {
		s.SendNotice(wire.SeverityWarning, wire.CodeNoActiveTransaction, "there is no transaction in progress")
		if s.HasUnsynced() && !commit {
			if err := s.AbortUnsynced(); err != nil {
				return err
			}
		}
		s.Tx.end()
		s.Complete(verbName(commit))
		return nil
	}
	if s.Tx.Implicit {
		s.SendNotice(wire.SeverityWarning, wire.CodeNoActiveTransaction, "there is no transaction in progress")
	}
	done := commit && !s.Tx.Failed
	modes := s.Tx.Modes(done)
	var err error
	if done {
		err = s.Commit(ctx)
	} else {
		err = s.Rollback()
	}
	if err != nil {
		return err
	}
	if t.Utility.Tx.Chain {
		s.Tx.Begin("BEGIN", s.parameters.Settings)
		s.Tx.Chain(modes)
	}
	s.Complete(verbName(done))
	return nil
}

func verbName(commit bool) string {
	if commit {
		return "COMMIT"
	}
	return "ROLLBACK"
}

// savepoint runs SAVEPOINT, RELEASE and ROLLBACK TO on every backend of the transaction.
func (s *Control) savepoint(ctx context.Context, t *router.Template, sql string) error {
	verb := t.Utility.Tx.Verb
	if !s.Tx.Open || s.Tx.Implicit {
		name := map[router.TxVerb]string{router.Savepoint: "SAVEPOINT", router.Release: "RELEASE SAVEPOINT", router.RollbackTo: "ROLLBACK TO SAVEPOINT"}[verb]
		return wire.Errorf(wire.CodeNoActiveTransaction, "%s can only be used in transaction blocks", name)
	}
	if s.Tx.Failed && verb != router.RollbackTo {
		return ErrAborted()
	}
	if s.Tx.Doomed {
		return ErrAborted().WithHint("A shard of this transaction was lost: ROLLBACK, and try again.")
	}
	if verb != router.Savepoint && !s.Tx.HasSavepoint(t.Utility.Tx.Name) {
		return wire.Errorf("3B001", "savepoint \"%s\" does not exist", t.Utility.Tx.Name)
	}
	if err := s.RunOnLanes(strings.Clone(sql)); err != nil {
		return err
	}
	s.Rerun.Barred = true
	switch verb {
	case router.Savepoint:
		s.Tx.Note(transaction.Logged{SQL: "SAVEPOINT " + topology.Identifier(t.Utility.Tx.Name), Savepoint: t.Utility.Tx.Name, Settings: s.parameters.Settings})
		s.Complete("SAVEPOINT")
	case router.Release:
		s.Tx.Release(t.Utility.Tx.Name)
		s.Complete("RELEASE")
	case router.RollbackTo:
		local := s.Tx.Local
		mark := s.Tx.RollbackTo(t.Utility.Tx.Name)
		s.forgetBehind(mark.Sequence)
		for _, l := range s.Lanes {
			l.Reports = false
			if l.Stamped != l.Conn.Epoch { // the rollback may have undone SET LOCAL shardproxy.epoch
				l.Stamped = 0
			}
			switch {
			case !l.Begun:
			case l.joinedAt >= mark.Sequence: // it joined after the savepoint: its settings were made before its BEGIN, and stay
				l.Conn.Settings = l.joined
			default:
				l.Conn.Settings = s.parameters.ForBackend(l.Conn, mark.Settings)
			}
		}
		if local != mark.Local || s.parameters.Settings != mark.Settings {
			s.parameters.Apply(mark.Settings)
			s.parameters.Announce()
		}
		s.temporary.unsure = s.temporary.unsure || s.temporary.changed
		if s.Tx.Own != nil {
			if err := s.ReadOwnSchema(ctx); err != nil {
				return err
			}
		}
		s.Complete("ROLLBACK")
	}
	return nil
}

// RunOnLanes runs a statement on all backends of the transaction. The client gets none of the answers.
func (s *Control) RunOnLanes(sql string) error {
	for _, l := range s.Lanes {
		if l.Begun {
			if err := s.backends.Enter(l); err != nil {
				return err
			}
		}
	}
	for _, l := range s.Lanes {
		if l.Begun {
			l.Query(sql, QueryHidden)
		}
	}
	var failed error
	for _, l := range slices.Clone(s.Lanes) {
		if err := s.answers.ReceiveNoticed(l, sql == FireDeferred); err != nil && failed == nil {
			failed = err
		}
	}
	return failed
}

// HasUnsynced reports whether a backend outside of a transaction block has run something since its last Sync.
func (s *Control) HasUnsynced() bool {
	return slices.ContainsFunc(s.Lanes, func(l *Lane) bool { return !l.Synced && !l.Begun })
}

// AbortUnsynced undoes what backends outside of a transaction block have run since their last Sync.
func (s *Control) AbortUnsynced() error {
	defer s.temporary.end(false)
	for _, l := range slices.Clone(s.Lanes) {
		if l.Synced || l.Begun {
			continue
		}
		if err := s.answers.Receive(l); err == nil && !l.Synced && !l.failed {
			l.Execute("ROLLBACK")
		}
		l.Sync()
		if err := s.answers.Receive(l); err != nil {
			if _, ok := err.(*ClientError); ok {
				return err
			}
		}
	}
	return nil
}

// beginsReading reports whether the transaction of a BEGIN may read from replicas: it is READ ONLY, and not
// serializable.
func (s *Control) beginsReading(sql string, onlyReads bool) bool {
	if !s.Routes.Replicated {
		return false
	}
	sql = strings.ToLower(sql)
	usually, _ := s.parameters.Settings.Get("default_transaction_read_only")
	return (onlyReads || usually == "on" && !strings.Contains(sql, "write")) && !strings.Contains(sql, "serializable")
}

// IsReadOnly reports whether the current transaction is read-only, by the modes that it was given and the session's default.
func (s *Control) IsReadOnly() bool {
	const mode = "transaction_read_only"
	if !s.Tx.Open {
		return isOn(s.parameters.valueIn(s.parameters.Settings, "default_"+mode))
	}
	readOnly := isOn(s.parameters.valueIn(s.Tx.before, "default_"+mode))
	for _, e := range s.Tx.Modes(true) {
		if e.Sets.Name == mode {
			readOnly = isOn(e.Sets.Value)
		}
		lx := sqltext.Lexer{SQL: e.SQL, StdStrings: true}
		for reads := false; lx.Next() != sqltext.TokEnd; reads = strings.EqualFold(e.SQL[lx.Start:lx.Pos], "read") {
			if word := e.SQL[lx.Start:lx.Pos]; reads && (strings.EqualFold(word, "only") || strings.EqualFold(word, "write")) {
				readOnly = strings.EqualFold(word, "only")
			}
		}
	}
	return readOnly
}

// isOn reads a valid value of a boolean parameter.
func isOn(value string) bool {
	return strings.EqualFold(value, "on") || value != "" && strings.ContainsRune("tTyY1", rune(value[0]))
}

// NoteReadOnly notes whether the transaction may read from replicas after SET TRANSACTION, or after SET LOCAL of the
// same parameters. Within a savepoint the answer is no, because a rollback could undo READ ONLY.
// With the snapshot of another transaction it is no, too: replicas do not have it.
func (s *Control) NoteReadOnly(t *router.Template) {
	settled := s.Tx.Has(func(e transaction.Logged) bool { return e.Savepoint != "" || e.Snapshots != nil })
	prelude, _ := s.Tx.Prelude("")
	s.Tx.OnlyReads = s.Routes.Replicated && s.Tx.Open && !s.Tx.Failed && t.Utility.Tx.Read && !settled &&
		!strings.Contains(strings.ToLower(prelude), "serializable")
}
