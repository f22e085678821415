package proxy

import (
	"context"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/cluster"
	"shardproxy/proxy/session"
	"shardproxy/proxy/transaction"
	"shardproxy/router"
	"shardproxy/router/shardkey"
	"shardproxy/shard/globalindex"
	"shardproxy/topology"
	"shardproxy/wire"
)

// set runs SET, RESET and SET TRANSACTION. The new value is read back from the shard, and goes along when the session
// uses another backend.
func (s *runner) set(ctx context.Context, t *router.Template, sql string) error {
	if s.Tx.Failed {
		return session.ErrAborted()
	}
	if strings.HasPrefix(t.Utility.Set.Name, "shardproxy.") {
		return s.setOwn(ctx, &t.Utility.Set)
	}
	if t.Utility.Set.Name == "transaction snapshot" && s.Tx.Open && s.Parameters.Bound == session.Unbound {
		return s.importSnapshot(ctx, t.Utility.Set.Value)
	}
	sql = strings.Clone(sql)
	s.Tx.Isolation = "" // the statement may change it
	perTransaction := t.Utility.Set.Local || t.Utility.Set.Verb == router.SetTransaction
	if perTransaction && isMode(t.Utility.Set.Name) {
		defer s.Control.NoteReadOnly(t)
	}
	switch {
	case t.Utility.Set.Verb == router.SetResetAll:
		return s.resetAll()
	case perTransaction && s.Tx.Open:
		if c := t.Utility.Constraints; len(c.Entries) > 0 {
			sql = globalindex.Defer(c.Entries, c.Deferred) + ";" + sql
		}
		tag, err := s.onLanes(ctx, sql)
		if err != nil {
			return err
		}
		if err := s.followLocal(t.Utility.Set.Name); err != nil {
			return err
		}
		s.Tx.Note(transaction.Logged{
			SQL: strings.TrimRight(sql, "; \t\r\n"), Settings: s.Parameters.Settings, Mode: isMode(t.Utility.Set.Name),
			Sets: backend.Setting{Name: t.Utility.Set.Name, Value: t.Utility.Set.Value},
		})
		s.Complete(tag)
		return nil
	case perTransaction:
		return s.several.RunOn(ctx, s.Backends.AnyShard(), sql, false)
	}
	name := "SET"
	if t.Utility.Set.Verb == router.SetDefault && len(sql) > 5 && strings.EqualFold(strings.TrimLeft(sql, " \t\r\n(")[:5], "RESET") {
		name = "RESET"
	}
	if value, ok := s.Parameters.LoginValue(t.Utility.Set.Name); ok && t.Utility.Set.Verb == router.SetDefault {
		s.Parameters.Apply(s.Parameters.Settings.With(t.Utility.Set.Name, value)) // RESET goes back to the session's value at login, not to the backend's default
		s.Parameters.Announce()
		s.Complete(name)
		return nil
	}
	tag, err := s.onLanes(ctx, sql)
	if err != nil {
		return err
	}
	if err := s.followSet(t.Utility.Set); err != nil {
		return err
	}
	s.Complete(tag)
	return nil
}

// followSet reads back what a successful SET has changed, and notes it for the session.
func (s *runner) followSet(set router.SetStmt) error {
	names := []string{set.Name}
	if set.Verb == router.SetCharacteristic {
		names = []string{"default_transaction_isolation", "default_transaction_read_only", "default_transaction_deferrable"}
	}
	want := s.Parameters.Settings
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
		value, err := s.Answers.Show(s.Lanes[0], name)
		if err != nil {
			return err
		}
		want = want.With(name, value)
	}
	if s.Tx.Local != nil { // SET overrides an earlier SET LOCAL
		for _, name := range names {
			if s.Tx.Local = s.Tx.Local.Without(name); name == "session_authorization" {
				s.Tx.Local = s.Tx.Local.Without("role")
			}
		}
	}
	for _, l := range s.Lanes {
		if !s.Tx.Open || l.Begun {
			l.Conn.Settings = s.Parameters.ForBackend(l.Conn, want)
		}
	}
	s.Parameters.Apply(want)
	return nil
}

// overrideLocal is called after SET of a parameter. A shard that joins the transaction later runs an earlier SET LOCAL, and must not keep its value.
func (s *runner) overrideLocal(name string) error {
	if name == "session_authorization" {
		return s.overrideLocal("role")
	}
	if _, local := s.Tx.LocalValue(name); !local {
		return nil
	}
	value, err := s.Answers.Show(s.Lanes[0], name)
	if e := (backend.Setting{Name: name, Value: value}); err == nil {
		s.Tx.Note(transaction.Logged{SQL: session.SetLocalSQL(e), Settings: s.Parameters.Settings, Sets: e})
	}
	return err
}

// followCalls notes the parameters that a statement has changed on a shard by calls of set_config.
func (s *runner) followCalls(calls []router.SetStmt, shard topology.ShardID) error {
	i := slices.IndexFunc(s.Lanes, func(l *session.Lane) bool { return l.Shard == shard })
	if i < 0 {
		return nil
	}
	l := s.Lanes[i]
	if err := s.Control.KeepPipelineOpen(); err != nil {
		return err
	}
	want := s.Parameters.Settings
	for _, set := range calls {
		if set.Name == "" || set.Local && !s.Tx.Open { // session.Residue finds a setting whose name is not in the text
			continue
		}
		value, err := s.Answers.Show(l, set.Name)
		if err != nil {
			return err
		}
		if set.Local {
			if err := s.tellOthers(l, set.Name, value); err != nil {
				return err
			}
			s.Parameters.SetLocal(set.Name, value)
			e := backend.Setting{Name: set.Name, Value: value}
			s.Tx.Note(transaction.Logged{SQL: session.SetLocalSQL(e), Settings: s.Parameters.Settings, Mode: isMode(set.Name), Sets: e})
		} else {
			want = want.With(strings.ToLower(set.Name), value)
		}
	}
	if want != s.Parameters.Settings {
		l.Conn.Settings = s.Parameters.ForBackend(l.Conn, want) // enter brings the other lanes to these settings
		s.Parameters.Apply(want)
	}
	return nil
}

// isMode reports whether a parameter sets a mode of the transaction: its isolation level, read-only or deferrable. The
// name of SET TRANSACTION does.
func isMode(name string) bool { return strings.HasPrefix(strings.ToLower(name), "transaction") }

// followLocal notes the value that SET LOCAL has given a parameter, if the proxy reads statements by it.
func (s *runner) followLocal(name string) error {
	if !slices.Contains(session.Watched, name) {
		return nil
	}
	value, err := s.Answers.Show(s.Lanes[0], name)
	if err != nil {
		return err
	}
	s.Parameters.SetLocal(name, value)
	return nil
}

// tellOthers sets a parameter for the open transaction on all its lanes but done.
func (s *runner) tellOthers(done *session.Lane, name, value string) error {
	for _, l := range slices.Clone(s.Lanes) {
		if l == done || !l.Begun {
			continue
		}
		l.Query(session.SetLocalSQL(backend.Setting{Name: name, Value: value}), session.QueryHidden)
		if err := s.Answers.Receive(l); err != nil {
			return err
		}
	}
	return nil
}

// onLanes runs a statement on every lane of the session, or on any shard if it has none. The client gets the notices of
// the first lane.
func (s *runner) onLanes(ctx context.Context, sql string) (tag string, err error) {
	first, err := s.Backends.Lane(ctx, s.Backends.AnyShard())
	if err != nil {
		return "", err
	}
	first.Notices, first.Tag = true, ""
	first.Query(sql, session.QueryHidden)
	err = s.Answers.Receive(first)
	first.Notices, tag = false, first.Tag
	if err != nil {
		return "", err
	}
	for _, l := range slices.Clone(s.Lanes) {
		if l == first || (s.Tx.Open && !l.Begun) {
			continue
		}
		if err := s.Backends.Enter(l); err != nil {
			return "", err
		}
		l.Query(sql, session.QueryHidden)
		if err := s.Answers.ReceiveNoticed(l, tag == "SET CONSTRAINTS"); err != nil { // it fires triggers on each shard
			return "", err
		}
	}
	return tag, nil
}

// resetAll runs RESET ALL.
func (s *runner) resetAll() error {
	s.Reads.Mode = topology.ReadMode{}
	want := s.Parameters.Base
	for _, name := range []string{"session_authorization", "role"} { // RESET ALL does not change these
		if v, ok := s.Parameters.Settings.Get(name); ok {
			want = want.With(name, v)
		}
	}
	s.Parameters.Apply(want)
	s.Parameters.Announce()
	s.Complete("RESET")
	return nil
}

// setOwn runs SET and RESET of the proxy's own parameters: shardproxy.*.
func (s *runner) setOwn(ctx context.Context, set *router.SetStmt) error {
	if set.Verb == router.SetDefault || set.Value == "" {
		set = &router.SetStmt{Name: set.Name, Verb: router.SetDefault}
	}
	switch set.Name {
	case readSetting:
		return s.setRead(set)
	case tokenSetting:
		return s.setToken(ctx, set)
	}
	bound, by := session.Unbound, ""
	switch {
	case set.Name != "shardproxy.key" && set.Name != "shardproxy.shard":
		return wire.Errorf(wire.CodeUndefinedObject, "unrecognized configuration parameter \"%s\"", set.Name).
			WithHint("There are shardproxy.key, shardproxy.shard, shardproxy.read and shardproxy.token.")
	case set.Local:
		return wire.Errorf(wire.CodeFeatureNotSupported, "SET LOCAL of %s is not supported", set.Name).WithHint("Use SET and RESET.")
	case set.Verb == router.SetDefault:
	case set.Name == "shardproxy.shard":
		by = "shard " + set.Value
		bound = topology.ShardID(slices.IndexFunc(s.Routes.Snap.Shards, func(sh topology.Shard) bool { return sh.Name == set.Value }))
		if bound < 0 {
			return wire.Errorf(wire.CodeInvalidParameterValue, "there is no shard \"%s\"", set.Value).
				WithHint("SHOW SHARDS on database shardproxy lists them.")
		}
	default:
		hint := router.Hint{Present: true, Key: set.Value}
		if s.Parameters.Foreign && !shardkey.IsASCII(hint.Key) {
			return wire.Errorf(wire.CodeFeatureNotSupported, "a key beyond ASCII cannot be hashed in client encoding %s", s.Parameters.ClientEncoding()).
				WithHint("SET client_encoding = 'UTF8'.")
		}
		by = "key " + set.Value
		bound = s.Routes.Snap.Owner(shardkey.OfHint(hint))
	}
	if s.Tx.Open && len(s.Lanes) > 0 && bound != session.Unbound && (len(s.Lanes) > 1 || s.Lanes[0].Shard != bound) {
		return wire.Errorf(wire.CodeActiveTransaction, "%s cannot change within a transaction that works on another shard", set.Name)
	}
	s.Parameters.Bound, s.Parameters.BoundBy = bound, by
	s.Parameters.Apply(s.Parameters.Settings)
	if set.Verb == router.SetDefault {
		s.Complete("RESET")
	} else {
		s.Complete("SET")
	}
	return nil
}

// showsOwn reports whether the proxy itself answers SHOW of a parameter: of its own ones, and of what clients see of it rather than of a shard.
func showsOwn(name string) bool { return strings.HasPrefix(name, "shardproxy.") || name == "ssl" }

// showOwn runs SHOW of a parameter for which showsOwn is true.
func (s *runner) showOwn(name string) error {
	value := ""
	kind, of, _ := strings.Cut(s.Parameters.BoundBy, " ")
	switch {
	case name == "shardproxy.key" && kind == "key", name == "shardproxy.shard" && kind == "shard":
		value = of
	case name == "ssl":
		if value = "off"; s.OffersTLS {
			value = "on"
		}
	case name == readSetting:
		value = s.Replicas.ReadMode().String()
	case name == tokenSetting:
		value = s.Replicas.Token()
	case name != "shardproxy.key" && name != "shardproxy.shard":
		return wire.Errorf(wire.CodeUndefinedObject, "unrecognized configuration parameter \"%s\"", name)
	}
	s.SendRows([]string{name}, [][]string{{value}}, "SHOW")
	return nil
}

// discard runs DISCARD.
func (s *runner) discard(t *router.Template, sql string) error {
	all := t.Utility.Name == "ALL"
	if all && s.Tx.Open && !s.Tx.Implicit {
		return wire.Errorf(wire.CodeActiveTransaction, "DISCARD ALL cannot run inside a transaction block")
	}
	for _, l := range slices.Clone(s.Lanes) {
		l.Silent = all // DISCARD ALL makes the backend report its own defaults, not the session's
		l.Query(sql, session.QueryHidden)
		err := s.Answers.Receive(l)
		l.Silent = false
		if err != nil {
			return err
		}
		if all || t.Utility.Name == "PLANS" {
			l.Conn.Unnamed = 0
		}
		if all {
			l.Discarded()
			l.Pinned = s.Pooling == cluster.SessionPooling
		}
	}
	if all || t.Utility.Name == "SEQUENCES" {
		s.sequences.Forget()
	}
	if all || t.Utility.Name == "TEMP" {
		s.Temporary.Forget()
	}
	if all {
		clear(s.Names.Prepared)
		s.Names.Unnamed = nil
		s.Names.ForgetPortals()
		for name := range s.Tx.Cursors {
			s.Tx.Forget(name)
		}
		s.Parameters.Bound, s.Parameters.BoundBy, s.Reads.Mode = session.Unbound, "", topology.ReadMode{}
		s.Parameters.Apply(s.Parameters.Base)
		s.Parameters.Announce()
	}
	s.Complete("DISCARD " + t.Utility.Name)
	return nil
}

// setRead runs SET and RESET of shardproxy.read. A rollback does not undo it, as with the proxy's other parameters.
func (s *runner) setRead(set *router.SetStmt) error {
	tag := "RESET"
	var mode topology.ReadMode
	if set.Verb != router.SetDefault {
		var err error
		if mode, err = topology.ParseReadMode(set.Value); err != nil {
			return wire.Errorf(wire.CodeInvalidParameterValue, "invalid value for parameter \"%s\": %v", readSetting, err)
		}
		tag = "SET"
	}
	switch {
	case !set.Local:
		s.Reads.Mode, s.Tx.Read = mode, topology.ReadMode{}
	case s.Tx.Open:
		s.Tx.Read = mode
	default:
		s.SendNotice(wire.SeverityWarning, wire.CodeNoActiveTransaction, "SET LOCAL can only be used in transaction blocks")
	}
	s.Complete(tag)
	return nil
}

// setToken runs SET shardproxy.token, which lets the session see what another one has written. It waits until this
// proxy has a map at least as new as that of the writes.
func (s *runner) setToken(ctx context.Context, set *router.SetStmt) error {
	if set.Verb == router.SetDefault { // nothing to undo: replicas soon have what the token asks for
		s.Complete("RESET")
		return nil
	}
	words := strings.Split(set.Value, "/")
	epoch, err := strconv.ParseUint(words[0], 10, 64)
	switch {
	case err != nil:
		return wire.Errorf(wire.CodeInvalidParameterValue, "invalid value for parameter \"%s\": \"%s\"", tokenSetting, set.Value).
			WithHint("SHOW %s gives one, in the session that has written.", tokenSetting)
	case s.Tx.Open && (!s.Tx.Implicit || len(s.Lanes) > 0):
		return wire.Errorf(wire.CodeActiveTransaction, "%s cannot be set within a transaction", tokenSetting)
	}
	reached := func(snap *topology.Snapshot) bool { return uint64(snap.Epoch) >= epoch }
	if err := s.Planner.AwaitMap(ctx, session.CatchUpTime, reached, topology.Epoch(epoch)); err != nil {
		return err
	}
	if !reached(s.Planner.AdoptLatestMap()) {
		return wire.Errorf(wire.CodeCannotConnectNow, "the token is of epoch %d of the topology, which has not come to this proxy", epoch).WithHint("Try again later.")
	}
	shards := len(s.Routes.Snap.Shards)
	for _, word := range words[1:] {
		name, _ := url.PathUnescape(word)
		if id, ok := s.Routes.Snap.ShardByName(name); ok {
			s.Reads.Seen.RequireLatest(id, shards)
		} else {
			s.Reads.Seen.NoteAll(shards, s.Cluster.MomentOf(time.Now()))
		}
	}
	s.Complete("SET")
	return nil
}

// followConstraints is called after SET CONSTRAINTS: foreign keys that lead to tables of keys need to know.
func (s *runner) followConstraints(ctx context.Context, set *router.ConstraintsStmt) error {
	if !s.Tx.Open || !s.Stmt.Snap.Schema.HasKeys() {
		return nil
	}
	sql := globalindex.FollowConstraints(set.Names, set.Deferred)
	if _, err := s.onLanes(ctx, sql); err != nil {
		return err
	}
	s.Tx.Defers = s.Tx.Defers || set.Deferred
	s.Tx.Note(transaction.Logged{SQL: sql, Settings: s.Parameters.Settings})
	return nil
}

// A token lets another session, on any proxy, see what this session has written. It has the epoch and the shards. It needs no times or log
// positions: the other session gets the token after the writes, so it reads as if it had just written on these shards itself.
//
//	17/s1/s3    epoch 17, written on s1 and s3
//	17/*        written on any shard
const tokenSetting = "shardproxy.token"
