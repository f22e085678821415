package settings

import (
	"context"
	"slices"
	"strings"

	"shardproxy/proxy/attempt"
	"shardproxy/proxy/backend"
	"shardproxy/proxy/branch"
	"shardproxy/proxy/lane"
	"shardproxy/proxy/parameters"
	"shardproxy/proxy/transaction"
	"shardproxy/router"
	"shardproxy/shard/globalindex"
	"shardproxy/topology"
	"shardproxy/wire"
)

// Set runs SET, RESET and SET TRANSACTION. The new value is read back from the shard, and goes along when the session
// uses another backend.
func (s *Keeper) Set(ctx context.Context, t *router.Template, sql string) error {
	if s.tx.Failed {
		return attempt.ErrAborted()
	}
	if set := &t.Utility.Set; set.Name == parameters.SnapshotSetting { // shards keep it as any custom setting
		if e := parameters.CheckSnapshotSetting(set.Value); e != nil && set.Verb != router.SetDefault {
			return e
		}
	} else if strings.HasPrefix(set.Name, "shardproxy.") {
		return s.setOwn(ctx, set)
	}
	if t.Utility.Set.Name == "transaction snapshot" && s.tx.Open && !s.params.IsBound() {
		return s.branches.Cuts.ImportSnapshot(ctx, t.Utility.Set.Value)
	}
	sql = strings.Clone(sql)
	s.tx.Isolation = "" // the statement may change it
	perTransaction := t.Utility.Set.Local || t.Utility.Set.Verb == router.SetTransaction
	if perTransaction && isMode(t.Utility.Set.Name) {
		defer s.tx.NoteReadOnly(t)
	}
	switch {
	case t.Utility.Set.Verb == router.SetResetAll:
		return s.resetAll(ctx)
	case perTransaction && s.tx.Open:
		if c := t.Utility.Constraints; len(c.Entries) > 0 {
			sql = globalindex.Defer(c.Entries, c.Deferred) + ";" + sql
		}
		return s.setForTransaction(ctx, t, sql)
	case perTransaction:
		return s.fanout.RunOn(ctx, s.branches.Home.AnyShard(), sql, false)
	}
	name := "SET"
	if t.Utility.Set.Verb == router.SetDefault && len(sql) > 5 && strings.EqualFold(strings.TrimLeft(sql, " \t\r\n(")[:5], "RESET") {
		name = "RESET"
	}
	if value, ok := s.params.LoginValue(t.Utility.Set.Name); ok && t.Utility.Set.Verb == router.SetDefault {
		// RESET goes back to the session's value at login, not to the backend's default.
		s.params.Restore(s.params.Settings.With(t.Utility.Set.Name, value))
		s.out.Complete(name)
		return nil
	}
	tag, err := s.fanout.RunEverywhere(ctx, sql)
	if err != nil {
		return err
	}
	if err := s.followSet(t.Utility.Set); err != nil {
		return err
	}
	s.out.Complete(tag)
	return nil
}

// setForTransaction runs SET LOCAL, SET TRANSACTION or SET CONSTRAINTS in an open transaction.
func (s *Keeper) setForTransaction(ctx context.Context, t *router.Template, sql string) (err error) {
	set, tag := &t.Utility.Set, "SET"
	postponed := s.mayPostpone(t, sql) && s.isPlaceholder(set.Name)
	if !postponed {
		if tag, err = s.fanout.RunEverywhere(ctx, sql); err != nil {
			return err
		}
		if err := s.followLocal(set.Name); err != nil {
			return err
		}
		s.noteAccepted(set.Name)
	}
	s.tx.Note(transaction.Logged{
		SQL:      strings.TrimRight(sql, "; \t\r\n") + "\n", // a comment at its end must not hide the next statement
		Settings: s.params.Settings, Mode: isMode(set.Name), Sets: backend.Setting{Name: set.Name, Value: set.Value}, Postponed: postponed,
	})
	s.out.Complete(tag)
	return nil
}

// DiscardAll is the part of DISCARD ALL that concerns settings.
func (s *Keeper) DiscardAll() {
	s.reads.Mode = topology.ReadMode{}
	s.params.BindTo(topology.NoShard, "", "")
	s.params.Restore(s.params.Base)
}

// followSet reads back what a successful SET has changed, and notes it for the session.
func (s *Keeper) followSet(set router.SetStmt) error {
	names := []string{set.Name}
	if set.Verb == router.SetCharacteristic {
		names = []string{"default_transaction_isolation", "default_transaction_read_only", "default_transaction_deferrable"}
	}
	if s.tx.Open && names[0] == "default_transaction_isolation" {
		s.tx.FixIsolation(s.params.Modes().Isolation.String())
	}
	want := s.params.Settings
	if set.Name == "session_authorization" {
		want = want.Without("role") // PostgreSQL resets the role with it
	}
	for _, name := range names {
		if err := s.overrideLocal(name); err != nil {
			return err
		}
		if set.Verb == router.SetDefault {
			want = want.Without(name)
			continue
		}
		if name == "seed" { // reads back as nothing, and random values differ between shards anyway
			continue
		}
		value, err := s.show(s.branches.All[0], name)
		if err != nil {
			return err
		}
		want = want.With(name, value)
	}
	if s.tx.Local != nil { // SET overrides an earlier SET LOCAL
		for _, name := range names {
			if s.tx.Local = s.tx.Local.Without(name); name == "session_authorization" {
				s.tx.Local = s.tx.Local.Without("role")
			}
		}
	}
	for _, b := range s.branches.All {
		if !s.tx.Open || b.Begun {
			b.Conn.Settings = s.params.ForBackend(b.Conn, want)
		}
	}
	s.params.Apply(want)
	return nil
}

// overrideLocal is called after SET of a parameter. A shard that joins the transaction later runs an earlier SET LOCAL, and must not keep its value.
func (s *Keeper) overrideLocal(name string) error {
	if name == "session_authorization" {
		return s.overrideLocal("role")
	}
	if _, local := s.tx.LocalValue(name); !local {
		return nil
	}
	value, err := s.show(s.branches.All[0], name)
	if e := (backend.Setting{Name: name, Value: value}); err == nil {
		s.tx.Note(transaction.Logged{SQL: setLocalSQL(e), Settings: s.params.Settings, Sets: e})
	}
	return err
}

// FollowCalls notes the parameters that a statement has changed on a shard by calls of set_config.
func (s *Keeper) FollowCalls(calls []router.SetStmt, shard topology.ShardID) error {
	b := s.branches.On(shard)
	if b == nil {
		return nil
	}
	if err := s.tx.KeepPipelineOpen(); err != nil {
		return err
	}
	want := s.params.Settings
	for _, set := range calls {
		if set.Name == "" || set.Local && !s.tx.Open { // the query for residue finds a setting whose name is not in the text
			continue
		}
		value, err := s.show(b, set.Name)
		if err != nil {
			return err
		}
		if _, local := s.tx.LocalValue(set.Name); set.Local || local { // see overrideLocal
			if err := s.tellOthers(b, set.Name, value); err != nil {
				return err
			}
			s.params.SetLocal(set.Name, value)
			s.noteAccepted(set.Name)
			e := backend.Setting{Name: set.Name, Value: value}
			s.tx.Note(transaction.Logged{SQL: setLocalSQL(e), Settings: s.params.Settings, Mode: isMode(set.Name), Sets: e})
		}
		if !set.Local {
			want = want.With(strings.ToLower(set.Name), value)
		}
	}
	if want != s.params.Settings {
		b.Conn.Settings = s.params.ForBackend(b.Conn, want) // branch.Set.Enter brings the other branches to these settings
		s.params.Apply(want)
	}
	return nil
}

// isMode reports whether a parameter sets a mode of the transaction: its isolation level, read-only or deferrable. The
// name of SET TRANSACTION does.
func isMode(name string) bool { return strings.HasPrefix(strings.ToLower(name), "transaction") }

// followLocal notes the value that SET LOCAL has given a parameter, if the proxy reads statements by it.
func (s *Keeper) followLocal(name string) error {
	if !slices.Contains(parameters.Watched, name) {
		return nil
	}
	value, err := s.show(s.branches.All[0], name)
	if err != nil {
		return err
	}
	s.params.SetLocal(name, value)
	return nil
}

// tellOthers sets a parameter for the open transaction on all its branches but done.
func (s *Keeper) tellOthers(done *branch.Branch, name, value string) error {
	for _, b := range slices.Clone(s.branches.All) {
		if b == done || !b.Begun {
			continue
		}
		if err := s.branches.ApplySettings(b); err != nil { // later it would override this value
			return err
		}
		if err := b.QueryNow(setLocalSQL(backend.Setting{Name: name, Value: value})); err != nil {
			return err
		}
	}
	return nil
}

// resetAll runs RESET ALL.
func (s *Keeper) resetAll(ctx context.Context) error {
	s.reads.Mode = topology.ReadMode{}
	want := s.params.Base
	for _, name := range []string{"session_authorization", "role"} { // RESET ALL does not change these
		if v, ok := s.params.Settings.Get(name); ok {
			want = want.With(name, v)
		}
	}
	s.params.Restore(want)
	for _, name := range s.tx.LocalNames() {
		if err := s.resetAsSetter(ctx, name); err != nil {
			return err
		}
	}
	s.out.Complete("RESET")
	return nil
}

// resetAsSetter is resetLocal as the session's user, if that user has set the parameter. RESET ALL needs no privilege, but the reset of one parameter does.
func (s *Keeper) resetAsSetter(ctx context.Context, name string) error {
	if isRole(name) || name == "seed" {
		return nil
	}
	if !s.tx.SetWithoutRole(name) { // the session may be unable to return to that role
		return s.resetLocal(ctx, name)
	}
	b, err := s.branches.Use(ctx, s.branches.Home.AnyShard())
	if err != nil {
		return err
	}
	current, err := s.show(b, "role")
	if err != nil {
		return err
	} else if current == "none" {
		return s.resetLocal(ctx, name)
	}
	if err := s.setLocalRole(ctx, "none"); err != nil {
		return err
	}
	if err := s.resetLocal(ctx, name); err != nil {
		return err
	}
	return s.setLocalRole(ctx, current)
}

func (s *Keeper) setLocalRole(ctx context.Context, role string) error {
	sql := "SET LOCAL role TO " + backend.Literal(role)
	_, err := s.fanout.RunEverywhere(ctx, sql)
	if err == nil {
		s.tx.Note(transaction.Logged{SQL: sql, Settings: s.params.Settings, Sets: backend.Setting{Name: "role", Value: role}})
	}
	return err
}

// resetLocal is the part of RESET ALL for a parameter of SET LOCAL.
func (s *Keeper) resetLocal(ctx context.Context, name string) error {
	to := topology.Identifier(name) + " TO DEFAULT"
	value, atLogin := s.params.LoginValue(name)
	if atLogin {
		to = topology.Identifier(name) + " TO " + backend.Literal(value)
	}
	now, later := "SET "+to, "SET LOCAL "+to                              // code may have set a value that outlives the transaction, but not on a shard that joins later
	if atLogin && (name == "search_path" || name == "temp_tablespaces") { // SET would take the list for one name. This way takes a snapshot
		now, later = backend.NoSettings.Difference(backend.NoSettings.With(name, value)), setLocalSQL(backend.Setting{Name: name, Value: value})
	}
	if _, err := s.fanout.RunEverywhere(ctx, now); err != nil {
		return err
	}
	value, err := s.show(s.branches.FirstBegun(), name)
	if err == nil {
		delete(s.expected.latest, name)
		s.params.SetLocal(name, value)
		s.tx.Note(transaction.Logged{SQL: later, Settings: s.params.Settings, Sets: backend.Setting{Name: name, Value: value}})
	}
	return err
}

// show returns the value of a parameter on a branch.
func (s *Keeper) show(b *branch.Branch, name string) (string, error) {
	b.Rows = nil
	b.Query("SHOW "+topology.Identifier(name), lane.QueryHidden) // not SELECT: it would take the transaction's snapshot, and a later SET TRANSACTION would fail
	if err := b.Receive(); err != nil {
		return "", err
	}
	if len(b.Rows) != 1 {
		return "", wire.Errorf(wire.CodeInternalError, "shard %s gave no value of %s", s.client.ShardName(b.Shard), name)
	}
	return b.Rows[0][0], nil
}
