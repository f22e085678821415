package session

import (
	"context"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/cluster"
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
	if s.tx.Failed {
		return errAborted()
	}
	if set := &t.Utility.Set; set.Name == snapshotSetting { // shards keep it as any custom setting
		if e := checkSnapshotSetting(set.Value); e != nil && set.Verb != router.SetDefault {
			return e
		}
	} else if strings.HasPrefix(set.Name, "shardproxy.") {
		return s.setOwn(ctx, set)
	}
	if t.Utility.Set.Name == "transaction snapshot" && s.tx.Open && s.parameters.bound == unbound {
		return s.importSnapshot(ctx, t.Utility.Set.Value)
	}
	sql = strings.Clone(sql)
	s.tx.isolation = "" // the statement may change it
	perTransaction := t.Utility.Set.Local || t.Utility.Set.Verb == router.SetTransaction
	if perTransaction && isMode(t.Utility.Set.Name) {
		defer s.control.noteReadOnly(t)
	}
	switch {
	case t.Utility.Set.Verb == router.SetResetAll:
		return s.resetAll()
	case perTransaction && s.tx.Open:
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
		s.tx.Note(transaction.Logged{
			SQL: strings.TrimRight(sql, "; \t\r\n"), Settings: s.parameters.settings, Mode: isMode(t.Utility.Set.Name),
			Sets: backend.Setting{Name: t.Utility.Set.Name, Value: t.Utility.Set.Value},
		})
		s.sendTag(tag)
		return nil
	case perTransaction:
		return s.several.runOn(ctx, s.backends.anyShard(), sql, false)
	}
	name := "SET"
	if t.Utility.Set.Verb == router.SetDefault && len(sql) > 5 && strings.EqualFold(strings.TrimLeft(sql, " \t\r\n(")[:5], "RESET") {
		name = "RESET"
	}
	if value, ok := s.parameters.loginValue(t.Utility.Set.Name); ok && t.Utility.Set.Verb == router.SetDefault {
		// RESET goes back to the session's value at login, not to the backend's default.
		s.parameters.apply(s.parameters.settings.With(t.Utility.Set.Name, value))
		s.parameters.announce()
		s.sendTag(name)
		return nil
	}
	tag, err := s.onLanes(ctx, sql)
	if err != nil {
		return err
	}
	if err := s.followSet(t.Utility.Set); err != nil {
		return err
	}
	s.sendTag(tag)
	return nil
}

// followSet reads back what a successful SET has changed, and notes it for the session.
func (s *runner) followSet(set router.SetStmt) error {
	names := []string{set.Name}
	if set.Verb == router.SetCharacteristic {
		names = []string{"default_transaction_isolation", "default_transaction_read_only", "default_transaction_deferrable"}
	}
	if s.tx.Open && names[0] == "default_transaction_isolation" {
		s.tx.FixIsolation(s.parameters.modes().isolation.String())
	}
	want := s.parameters.settings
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
		value, err := s.answers.show(s.lanes[0], name)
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
	for _, l := range s.lanes {
		if !s.tx.Open || l.begun {
			l.conn.Settings = s.parameters.forBackend(l.conn, want)
		}
	}
	s.parameters.apply(want)
	return nil
}

// overrideLocal is called after SET of a parameter. A shard that joins the transaction later runs an earlier SET LOCAL, and must not keep its value.
func (s *runner) overrideLocal(name string) error {
	if name == "session_authorization" {
		return s.overrideLocal("role")
	}
	if _, local := s.tx.LocalValue(name); !local {
		return nil
	}
	value, err := s.answers.show(s.lanes[0], name)
	if e := (backend.Setting{Name: name, Value: value}); err == nil {
		s.tx.Note(transaction.Logged{SQL: setLocalSQL(e), Settings: s.parameters.settings, Sets: e})
	}
	return err
}

// followCalls notes the parameters that a statement has changed on a shard by calls of set_config.
func (s *runner) followCalls(calls []router.SetStmt, shard topology.ShardID) error {
	i := slices.IndexFunc(s.lanes, func(l *lane) bool { return l.shard == shard })
	if i < 0 {
		return nil
	}
	l := s.lanes[i]
	if err := s.control.keepPipelineOpen(); err != nil {
		return err
	}
	want := s.parameters.settings
	for _, set := range calls {
		if set.Name == "" || set.Local && !s.tx.Open { // residue finds a setting whose name is not in the text
			continue
		}
		value, err := s.answers.show(l, set.Name)
		if err != nil {
			return err
		}
		if _, local := s.tx.LocalValue(set.Name); set.Local || local { // see overrideLocal
			if err := s.tellOthers(l, set.Name, value); err != nil {
				return err
			}
			s.parameters.setLocal(set.Name, value)
			e := backend.Setting{Name: set.Name, Value: value}
			s.tx.Note(transaction.Logged{SQL: setLocalSQL(e), Settings: s.parameters.settings, Mode: isMode(set.Name), Sets: e})
		}
		if !set.Local {
			want = want.With(strings.ToLower(set.Name), value)
		}
	}
	if want != s.parameters.settings {
		l.conn.Settings = s.parameters.forBackend(l.conn, want) // enter brings the other lanes to these settings
		s.parameters.apply(want)
	}
	return nil
}

// isMode reports whether a parameter sets a mode of the transaction: its isolation level, read-only or deferrable. The
// name of SET TRANSACTION does.
func isMode(name string) bool { return strings.HasPrefix(strings.ToLower(name), "transaction") }

// followLocal notes the value that SET LOCAL has given a parameter, if the proxy reads statements by it.
func (s *runner) followLocal(name string) error {
	if !slices.Contains(watched, name) {
		return nil
	}
	value, err := s.answers.show(s.lanes[0], name)
	if err != nil {
		return err
	}
	s.parameters.setLocal(name, value)
	return nil
}

// tellOthers sets a parameter for the open transaction on all its lanes but done.
func (s *runner) tellOthers(done *lane, name, value string) error {
	for _, l := range slices.Clone(s.lanes) {
		if l == done || !l.begun {
			continue
		}
		if err := s.backends.applySettings(l); err != nil { // later it would override this value
			return err
		}
		l.query(setLocalSQL(backend.Setting{Name: name, Value: value}), queryHidden)
		if err := s.answers.receive(l); err != nil {
			return err
		}
	}
	return nil
}

// onLanes runs a statement on every lane of the session, or on any shard if it has none. The client gets the notices of
// the first lane.
func (s *runner) onLanes(ctx context.Context, sql string) (tag string, err error) {
	first, err := s.backends.lane(ctx, s.backends.anyShard())
	if err != nil {
		return "", err
	}
	first.notices, first.tag = true, ""
	first.query(sql, queryHidden)
	err = s.answers.receive(first)
	first.notices, tag = false, first.tag
	if err != nil {
		return "", err
	}
	for _, l := range slices.Clone(s.lanes) {
		if l == first || (s.tx.Open && !l.begun) {
			continue
		}
		if err := s.backends.enter(l); err != nil {
			return "", err
		}
		l.query(sql, queryHidden)
		if err := s.answers.receiveNoticed(l, tag == "SET CONSTRAINTS"); err != nil { // it fires triggers on each shard
			return "", err
		}
	}
	return tag, nil
}

// resetAll runs RESET ALL.
func (s *runner) resetAll() error {
	s.reads.mode = topology.ReadMode{}
	want := s.parameters.base
	for _, name := range []string{"session_authorization", "role"} { // RESET ALL does not change these
		if v, ok := s.parameters.settings.Get(name); ok {
			want = want.With(name, v)
		}
	}
	s.parameters.apply(want)
	s.parameters.announce()
	s.sendTag("RESET")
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
	bound, by := unbound, ""
	switch {
	case set.Name != "shardproxy.key" && set.Name != "shardproxy.shard":
		return wire.Errorf(wire.CodeUndefinedObject, "unrecognized configuration parameter \"%s\"", set.Name).
			WithHint("There are shardproxy.key, shardproxy.shard, shardproxy.read, shardproxy.snapshot and shardproxy.token.")
	case set.Local:
		return wire.Errorf(wire.CodeFeatureNotSupported, "SET LOCAL of %s is not supported", set.Name).WithHint("Use SET and RESET.")
	case set.Verb == router.SetDefault:
	case set.Name == "shardproxy.shard":
		by = "shard " + set.Value
		bound = topology.ShardID(slices.IndexFunc(s.routes.Snap.Shards, func(sh topology.Shard) bool { return sh.Name == set.Value }))
		if bound < 0 {
			return wire.Errorf(wire.CodeInvalidParameterValue, "there is no shard \"%s\"", set.Value).
				WithHint("SHOW SHARDS on database shardproxy lists them.")
		}
	default:
		hint := router.Hint{Present: true, Key: set.Value}
		if s.parameters.foreign && !shardkey.IsASCII(hint.Key) {
			return wire.Errorf(wire.CodeFeatureNotSupported, "a key beyond ASCII cannot be hashed in client encoding %s", s.parameters.clientEncoding()).
				WithHint("SET client_encoding = 'UTF8'.")
		}
		by = "key " + set.Value
		bound = s.routes.Snap.Owner(shardkey.OfHint(hint))
	}
	if s.tx.Open && len(s.lanes) > 0 && bound != unbound && (len(s.lanes) > 1 || s.lanes[0].shard != bound) {
		return wire.Errorf(wire.CodeActiveTransaction, "%s cannot change within a transaction that works on another shard", set.Name)
	}
	s.parameters.bound, s.parameters.boundBy = bound, by
	s.parameters.apply(s.parameters.settings)
	if set.Verb == router.SetDefault {
		s.sendTag("RESET")
	} else {
		s.sendTag("SET")
	}
	return nil
}

// showsOwn reports whether the proxy itself answers SHOW of a parameter: of its own parameters, and of those that describe the proxy rather than a shard.
func showsOwn(name string) bool { return strings.HasPrefix(name, "shardproxy.") || name == "ssl" }

// showOwn runs SHOW of a parameter for which showsOwn is true.
func (s *runner) showOwn(name string) error {
	value := ""
	kind, of, _ := strings.Cut(s.parameters.boundBy, " ")
	switch {
	case name == "shardproxy.key" && kind == "key", name == "shardproxy.shard" && kind == "shard":
		value = of
	case name == "ssl":
		if value = "off"; s.offersTLS {
			value = "on"
		}
	case name == readSetting:
		value = s.replicas.readMode().String()
	case name == snapshotSetting:
		if value = "exact"; s.parameters.ownSnapshots {
			value = "shard"
		}
	case name == tokenSetting:
		value = s.replicas.token()
	case name != "shardproxy.key" && name != "shardproxy.shard":
		return wire.Errorf(wire.CodeUndefinedObject, "unrecognized configuration parameter \"%s\"", name)
	}
	s.sendRows([]string{name}, [][]string{{value}}, "SHOW")
	return nil
}

// discard runs DISCARD.
func (s *runner) discard(t *router.Template, sql string) error {
	all := t.Utility.Name == "ALL"
	if all && s.tx.Open && !s.tx.Implicit {
		return wire.Errorf(wire.CodeActiveTransaction, "DISCARD ALL cannot run inside a transaction block")
	}
	for _, l := range slices.Clone(s.lanes) {
		l.silent = all // DISCARD ALL makes the backend report its own defaults, not the session's
		l.query(sql, queryHidden)
		err := s.answers.receive(l)
		l.silent = false
		if err != nil {
			return err
		}
		if all || t.Utility.Name == "PLANS" {
			l.conn.Unnamed = 0
		}
		if all {
			l.discarded()
			l.pinned = s.pooling == cluster.SessionPooling
		}
	}
	if all || t.Utility.Name == "SEQUENCES" {
		s.numbers.Discard()
	}
	if all || t.Utility.Name == "TEMP" {
		s.temporary.forget()
	}
	if all {
		clear(s.names.prepared)
		s.names.unnamed = nil
		s.names.forgetPortals()
		for name := range s.tx.cursors {
			s.tx.forget(name)
		}
		s.parameters.bound, s.parameters.boundBy, s.reads.mode = unbound, "", topology.ReadMode{}
		s.parameters.apply(s.parameters.base)
		s.parameters.announce()
	}
	s.sendTag("DISCARD " + t.Utility.Name)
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
		s.reads.mode, s.tx.read = mode, topology.ReadMode{}
	case s.tx.Open:
		s.tx.read = mode
	default:
		s.sendNotice(wire.SeverityWarning, wire.CodeNoActiveTransaction, "SET LOCAL can only be used in transaction blocks")
	}
	s.sendTag(tag)
	return nil
}

// setToken runs SET shardproxy.token, which lets the session see what another one has written. It waits until this
// proxy has a map at least as new as that of the writes.
func (s *runner) setToken(ctx context.Context, set *router.SetStmt) error {
	if set.Verb == router.SetDefault { // nothing to undo: replicas soon have what the token asks for
		s.sendTag("RESET")
		return nil
	}
	words := strings.Split(set.Value, "/")
	epoch, err := strconv.ParseUint(words[0], 10, 64)
	switch {
	case err != nil:
		return wire.Errorf(wire.CodeInvalidParameterValue, "invalid value for parameter \"%s\": \"%s\"", tokenSetting, set.Value).
			WithHint("SHOW %s gives one, in the session that has written.", tokenSetting)
	case s.tx.Open && (!s.tx.Implicit || len(s.lanes) > 0):
		return wire.Errorf(wire.CodeActiveTransaction, "%s cannot be set within a transaction", tokenSetting)
	}
	reached := func(snap *topology.Snapshot) bool { return uint64(snap.Epoch) >= epoch }
	if err := s.planner.awaitMap(ctx, catchUpTime, reached, topology.Epoch(epoch), false); err != nil {
		return err
	}
	if !reached(s.planner.adoptLatestMap()) {
		return wire.Errorf(wire.CodeCannotConnectNow, "the token is of epoch %d of the topology, which has not come to this proxy", epoch).
			WithHint("Try again later.")
	}
	shards := len(s.routes.Snap.Shards)
	for _, word := range words[1:] {
		name, _ := url.PathUnescape(word)
		if id, ok := s.routes.Snap.ShardByName(name); ok {
			s.reads.seen.requireLatest(id, shards)
		} else {
			s.reads.seen.noteAll(shards, s.cluster.MomentOf(time.Now()))
		}
	}
	s.sendTag("SET")
	return nil
}

// followConstraints is called after SET CONSTRAINTS: the proxy must know whether foreign keys across shards are deferred.
func (s *runner) followConstraints(ctx context.Context, set *router.ConstraintsStmt) error {
	s.tx.defers = s.tx.defers || s.tx.Open && set.Deferred
	if !s.tx.Open || !s.stmt.snap.Schema.HasKeys() {
		return nil
	}
	sql := globalindex.FollowConstraints(set.Names, set.Deferred)
	if _, err := s.onLanes(ctx, sql); err != nil {
		return err
	}
	s.tx.Note(transaction.Logged{SQL: sql, Settings: s.parameters.settings})
	return nil
}

// A token lets another session, on any proxy, see what this session has written. It has the epoch and the shards. It needs no times or WAL positions:
// the other session gets the token after the writes, so it reads as if it had just written on these shards itself.
//
//	17/s1/s3    epoch 17, written on s1 and s3
//	17/*        written on any shard
const tokenSetting = "shardproxy.token"
