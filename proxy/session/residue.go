package session

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/transaction"
	"shardproxy/router"
	"shardproxy/wire"
)

// Residue follows the session state that triggers, defaults, policies and functions leave on backends (router.Residue), and keeps that state from
// other sessions. A statement without such code costs nothing here.
//
//	Expect ──► Backends.Enter marks each lane ──► read, within a transaction: before the next statement; the other shards get SET LOCAL
//	                                          └─► read, after the transaction: the session takes the settings over, and keeps a backend
//	                                              with locks or other objects; any other backend is reset
type Residue struct {
	*Conversation
	parameters *Parameters
	answers    *Answers
	temporary  *Temporary
	control    *Control
}

// expected is the residue that the statements of a transaction may have left.
type expected struct {
	*router.Residue                   // nil: none
	running         bool              // the current statement is one of them, and is being executed
	latest          map[string]string // the value that each setting got last within the transaction
}

// Expect notes that a statement is about to be parsed or bound. PostgreSQL may run its code already for planning.
func (s *Residue) Expect(t *router.Template) {
	if s.expected.running = false; t.State.Residue == nil {
		return
	}
	s.expected.Residue = s.expected.With(t.State.Residue)
	for _, l := range s.Lanes {
		l.ranCode = true
	}
}

// Executes is Expect for a statement that is about to be executed. sql is its text.
func (s *Residue) Executes(t *router.Template, sql string) {
	s.Expect(t)
	if s.expected.running = t.State.Residue != nil; s.expected.running && t.State.Residue.Unnamed {
		s.expectNames(sql)
	}
}

// Binds notes the parameters of a statement: they may be the names of the settings that it changes.
func (s *Residue) Binds(t *router.Template, b *wire.Bind) {
	if t.State.Residue == nil || !t.State.Residue.Unnamed {
		return
	}
	for i := range b.Count() {
		if value, _, _, ok := b.Param(i); ok && len(value) <= nameBytesMax {
			s.expectNames(string(value))
		}
	}
}

const (
	nameBytesMax = 1000 // a longer parameter is data
	namesMax     = 1000 // settings that a backend is asked for because they stand in statements of the transaction
)

func (s *Residue) expectNames(text string) {
	if len(s.expected.Settings) < namesMax {
		s.expected.Residue = s.expected.With(&router.Residue{Settings: router.CustomNames(text)})
	}
}

// Follow brings the session up to date with what earlier statements have left, before the statement t runs. It reports whether it has asked a backend:
// t may then need another plan.
func (s *Residue) Follow(t *router.Template) (asked bool, err error) {
	ends := t.Utility.Tx.Verb == router.Commit && s.expected.latest == nil || t.Utility.Tx.Verb == router.Rollback || t.Utility.Tx.Verb == router.RollbackTo
	if s.expected.Residue == nil || ends || s.Tx.Failed || s.unread() == nil {
		return false, nil
	}
	if err := s.answers.ReceiveAll(); err != nil {
		return false, err
	}
	if err := s.control.KeepPipelineOpen(); err != nil {
		return false, err
	}
	return true, s.read(s.unread())
}

// Agree returns an error if a write over several shards has left different values of a setting on them. It is called before the write is committed.
func (s *Residue) Agree() error {
	if !s.expected.running || !s.expected.Sets() || !s.expected.Lasting && s.Tx.Implicit {
		return nil
	}
	if lanes := s.unread(); len(lanes) > 1 {
		return s.read(lanes)
	}
	return nil
}

// beforeRoleReset is called before the commit in two phases resets the role on its backends. Afterwards nothing tells whether a role that code has
// taken would outlive the transaction. So that is an error.
func (s *Residue) beforeRoleReset() error {
	if e := s.expected.Residue; e == nil || !e.Unnamed && !slices.ContainsFunc(e.Settings, isRole) {
		return nil
	}
	if err := s.read(s.unread()); err != nil {
		return err
	}
	for name, value := range s.expected.latest {
		if old, _ := s.parameters.Settings.Get(name); isRole(name) && s.expected.Lasting && value != cmp.Or(old, "none") {
			return wire.Errorf(wire.CodeFeatureNotSupported, "a trigger or function has changed the role in a transaction that writes on several shards").
				WithHint("Have the client send SET ROLE, or write SET LOCAL ROLE in the function, without EXECUTE.")
		}
	}
	return nil
}

func isRole(name string) bool { return name == "role" || name == "session_authorization" }

// settle reads what the transaction has left, before its backends go back to their pools. The next statement reports an error.
func (s *Residue) settle() {
	if s.expected.Residue == nil {
		return
	}
	for _, l := range s.Lanes {
		l.unread = l.ranCode && l.isIdle()
	}
	if err := s.read(s.unread()); err != nil {
		if _, lost := err.(*LaneError); !lost {
			s.Tx.untold = err
		}
	}
	s.expected = expected{}
}

// clean reads a backend that the session gives back before the end of its round. The backend is closed unless it is as a new one afterwards.
func (s *Residue) clean(l *Lane) {
	if s.expected.Residue != nil && l.isIdle() && s.read([]*Lane{l}) != nil {
		l.Conn.Broken = true
	}
	l.Conn.Broken = l.Conn.Broken || l.ranCode || l.Keeps != 0 || l.temporary
}

// isIdle reports whether the backend is well, outside of a transaction, and owes nothing.
func (l *Lane) isIdle() bool {
	return !l.Begun && l.Synced && !l.Pending() && l.Conn.Status == 'I' && !l.Conn.Broken
}

func (s *Residue) unread() (lanes []*Lane) {
	for _, l := range s.Lanes {
		if l.unread && !l.failed {
			lanes = append(lanes, l)
		}
	}
	return lanes
}

// read asks all lanes at the same time what has been left on them, and takes it over.
func (s *Residue) read(lanes []*Lane) (failed error) {
	lanes = slices.DeleteFunc(lanes, func(l *Lane) bool { return !s.ask(l) })
	s.answers.PushAll(lanes)
	var local, lasting changedSettings
	for _, l := range lanes {
		err := s.answers.Receive(l)
		rows := l.Rows
		l.Rows, l.Silent = nil, false
		if err == nil && l.Begun {
			err = s.take(l, rows, &local)
		} else if err == nil {
			err = s.take(l, rows, &lasting)
			l.ranCode = err != nil
		}
		if failed == nil {
			failed = err
		}
	}
	if failed == nil {
		failed = s.adopt(lasting)
	}
	if failed == nil {
		failed = s.spread(local)
	}
	return failed
}

// ask sends a lane the query for its residue, and reports whether there is one. Outside of a transaction the same round trip resets the backend,
// unless the session keeps it.
func (s *Residue) ask(l *Lane) bool {
	want := s.expected.Residue
	sets, objects := want.Sets() && (l.Begun || want.Lasting), want.Objects && (want.Sets() || l.Keeps&KeepsState == 0)
	var queries []string
	if sets {
		queries = append(queries, s.settingsSQL(l))
	}
	if objects {
		queries = append(queries, temporarySQL)
	}
	if objects && !l.Begun {
		queries = append(queries, objectsSQL)
	}
	l.unread, l.Rows = false, nil
	switch sql := strings.Join(queries, " UNION ALL "); {
	case sql == "":
		l.ranCode = l.Begun
		return false
	case l.Begun:
		synced := l.Synced
		if l.Execute(sql); synced {
			l.Sync()
		}
	case l.Pinned || l.Conn.Settings == nil:
		l.unreset = true
		l.Query(sql, QueryHidden)
	default:
		l.Silent, l.Conn.Epoch = true, 0
		l.Query(sql+"; DISCARD SEQUENCES;"+backend.Reset(l.Conn.Settings), QueryHidden)
	}
	return true
}

// The queries for residue give rows of a kind, a name and a value. Code may have changed the search path, so all names have their schema.
const (
	temporarySQL = `SELECT 'temporary', '', '' WHERE EXISTS (SELECT FROM pg_catalog.pg_depend WHERE refclassid OPERATOR(pg_catalog.=) 2615 -- pg_namespace
		AND refobjid OPERATOR(pg_catalog.=) pg_catalog.pg_my_temp_schema())`
	objectsSQL = `SELECT 'state', '', '' FROM pg_catalog.pg_locks WHERE locktype OPERATOR(pg_catalog.=) 'advisory' AND pid OPERATOR(pg_catalog.=) pg_catalog.pg_backend_pid()
		UNION ALL SELECT 'listen', '', '' FROM pg_catalog.pg_listening_channels()
		UNION ALL SELECT 'cursor', name, '' FROM pg_catalog.pg_cursors WHERE is_holdable
		UNION ALL SELECT 'state', '', '' FROM pg_catalog.pg_prepared_statements WHERE from_sql
		UNION ALL SELECT 'prepared', '', pg_catalog.count(*)::pg_catalog.text FROM pg_catalog.pg_prepared_statements`
)

// settingsSQL returns the query for the settings that may have changed. pg_settings lacks custom settings and roles, and does not show what was reset.
func (s *Residue) settingsSQL(l *Lane) string {
	want, have := s.expected.Residue, s.settingsOf(l)
	var names []string
	listed := want.Unnamed
	for _, name := range want.Settings {
		if _, set := have.Get(name); set || strings.Contains(name, ".") || isRole(name) {
			names = append(names, backend.Literal(name))
		} else {
			listed = true
		}
	}
	if want.Unnamed {
		names = append(names, "'session_authorization'", "'role'")
		for _, e := range have.All() {
			names = append(names, backend.Literal(e.Name))
		}
	}
	sql := "SELECT 'setting', n, pg_catalog.current_setting(n, true) FROM pg_catalog.unnest(ARRAY[" + strings.Join(names, ", ") + "]::pg_catalog.text[]) n"
	if listed {
		sql += ` UNION ALL SELECT 'setting', pg_catalog.lower(name), pg_catalog.current_setting(name) FROM pg_catalog.pg_settings WHERE source OPERATOR(pg_catalog.=) 'session'
			AND (context OPERATOR(pg_catalog.=) 'user' OR pg_catalog.current_setting('is_superuser')::pg_catalog.bool)`
	}
	return sql
}

func (s *Residue) settingsOf(l *Lane) *backend.Settings {
	if l.Conn.Settings == nil {
		return s.parameters.Settings
	}
	return l.Conn.Settings
}

// changedSettings are the new values that backends have reported, in the order of their answers.
type changedSettings []backend.Setting

// take handles the answer of a lane.
func (s *Residue) take(l *Lane, rows [][]string, changed *changedSettings) error {
	temporary, deallocated := l.temporary && s.expected.Objects, false
	for _, row := range rows {
		if len(row) != 3 { // of the reset
			continue
		}
		switch name, value := row[1], row[2]; row[0] {
		case "setting":
			ours := strings.HasPrefix(name, "shardproxy.") || strings.HasPrefix(name, "transaction_") || router.SkipsTriggers(name, value) != nil
			ours = ours || isRole(name) && l.Conn.Settings == nil // the commit in two phases has reset the role
			if e := (backend.Setting{Name: name, Value: value}); !ours && value != s.valueBefore(l, name) && !slices.Contains(*changed, e) {
				*changed = append(*changed, e)
			}
		case "temporary":
			temporary = true
		case "cursor":
			if !s.Tx.held[name] {
				l.Keep(KeepsState)
			}
		case "listen":
			l.Listen = true
			l.Keep(KeepsState)
		case "state":
			l.Keep(KeepsState)
		case "prepared":
			count, _ := strconv.Atoi(value)
			deallocated = count < l.Conn.Holds()
		}
	}
	if deallocated {
		if _, err := s.answers.Run(l, "DEALLOCATE ALL"); err != nil {
			return err
		}
		l.Conn.ForgetAll()
	}
	switch holder := s.Holder(); {
	case !temporary:
	case holder == nil || holder == l:
		return s.temporary.Learn(l.Shard, &router.Template{})
	case !l.Begun: // the session uses temporary objects on one backend only
		l.Keep(KeepsState)
	}
	return nil
}

// valueBefore returns the value that a setting has on a lane unless code has changed it.
func (s *Residue) valueBefore(l *Lane, name string) string {
	if name == "role" && l.role != "" && l.Begun {
		return l.role
	}
	if value, ok := s.Tx.LocalValue(name); ok && l.Begun {
		return value
	}
	if value, ok := s.settingsOf(l).Get(name); ok {
		return value
	}
	switch {
	case name == "role":
		return "none"
	case name == "session_authorization":
		return s.User.ServerUser
	case l.Conn.Origin == nil:
		return ""
	}
	return l.Conn.Origin.Values[name]
}

// adopt makes values that have outlived their transaction settings of the session.
func (s *Residue) adopt(changed changedSettings) error {
	want := s.parameters.Settings
	for _, e := range changed {
		if latest, ok := s.expected.latest[e.Name]; ok && slices.Contains(changed, backend.Setting{Name: e.Name, Value: latest}) {
			e.Value = latest // the other shards have had it by SET LOCAL only
		} else if old, _ := s.parameters.Settings.Get(e.Name); ok && latest == old {
			continue
		} else if err := changed.conflict(e); err != nil {
			return err
		}
		if want = want.With(e.Name, e.Value); s.Tx.Open {
			s.Tx.before = s.Tx.before.With(e.Name, e.Value)
		}
	}
	if want != s.parameters.Settings {
		s.parameters.Apply(want)
	}
	return nil
}

// spread gives all shards of the transaction the values that some of them have got. Whether a value outlives the transaction shows after its end.
func (s *Residue) spread(changed changedSettings) error {
	for _, e := range changed {
		if err := changed.conflict(e); err != nil {
			return err
		}
	}
	for _, e := range changed {
		sql := SetLocalSQL(e)
		for _, l := range slices.Clone(s.Lanes) {
			if !l.Begun {
				continue
			}
			if _, err := s.answers.Run(l, sql); err != nil {
				return err
			}
		}
		if s.expected.latest == nil {
			s.expected.latest = make(map[string]string)
		}
		s.expected.latest[e.Name], s.Rerun.Barred = e.Value, true
		s.parameters.SetLocal(e.Name, e.Value)
		s.Tx.Note(transaction.Logged{SQL: sql, Settings: s.parameters.Settings, Sets: e})
	}
	return nil
}

// SetLocalSQL returns a statement that sets a parameter up to the end of the transaction.
func SetLocalSQL(e backend.Setting) string {
	return "SELECT pg_catalog.set_config(" + backend.Literal(e.Name) + "," + backend.Literal(e.Value) + ",true)"
}

// conflict returns an error if another backend has another new value for the setting. One PostgreSQL would keep the value of the last row.
func (c changedSettings) conflict(e backend.Setting) error {
	if !slices.ContainsFunc(c, func(other backend.Setting) bool { return other.Name == e.Name && other.Value != e.Value }) {
		return nil
	}
	return wire.Errorf(wire.CodeFeatureNotSupported, "a trigger or function has set \"%s\" to different values on several shards", e.Name).
		WithHint("Use a statement for each shard key, or have the client change the setting.")
}
