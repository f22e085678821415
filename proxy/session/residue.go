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

// residue follows the session state that triggers, defaults, policies and functions leave on backends (router.Residue), and keeps that state from
// other sessions. A statement without such code costs nothing here.
//
//	expect ──► backends.enter flags each lane ──► read, within a transaction: before the next statement; the other shards get SET LOCAL
//	                                          └─► read, after the transaction: the session takes the settings over, and keeps a backend
//	                                              with locks or other objects; any other backend is reset
type residue struct {
	*conversation
	parameters *parameters
	answers    *answers
	temporary  *temporary
	control    *control
}

// expected is the residue that the statements of a transaction may have left.
type expected struct {
	*router.Residue                   // nil: none
	running         bool              // the current statement is one of them, and is being executed
	latest          map[string]string // the value that each setting got last within the transaction
}

// expect notes that a statement is about to be parsed or bound. PostgreSQL may run its code already for planning.
func (s *residue) expect(t *router.Template) {
	if s.expected.running = false; t.State.Residue == nil {
		return
	}
	s.expected.Residue = s.expected.With(t.State.Residue)
	for _, l := range s.lanes {
		l.ranCode = true
	}
}

// executes is expect for a statement that is about to be executed. sql is its text.
func (s *residue) executes(t *router.Template, sql string) {
	s.expect(t)
	if s.expected.running = t.State.Residue != nil; s.expected.running && t.State.Residue.Unnamed {
		s.expectNames(sql)
	}
}

// binds notes the parameters of a statement: they may be the names of the settings that it changes.
func (s *residue) binds(t *router.Template, b *wire.Bind) {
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

func (s *residue) expectNames(text string) {
	if len(s.expected.Settings) < namesMax {
		s.expected.Residue = s.expected.With(&router.Residue{Settings: router.CustomNames(text)})
	}
}

// follow brings the session up to date with what earlier statements have left, before the statement t runs. It reports whether it has asked a backend:
// t may then need another plan.
func (s *residue) follow(t *router.Template) (asked bool, err error) {
	ends := t.Utility.Tx.Verb == router.Commit && s.expected.latest == nil || t.Utility.Tx.Verb == router.Rollback || t.Utility.Tx.Verb == router.RollbackTo
	if s.expected.Residue == nil || ends || s.tx.Failed || s.unread() == nil {
		return false, nil
	}
	if err := s.answers.receiveAll(); err != nil {
		return false, err
	}
	if err := s.control.keepPipelineOpen(); err != nil {
		return false, err
	}
	return true, s.read(s.unread())
}

// agree returns an error if a write over several shards has left different values of a setting on them. It is called before the write is committed.
func (s *residue) agree() error {
	if !s.expected.running || !s.expected.Sets() || !s.expected.Lasting && s.tx.Implicit {
		return nil
	}
	if lanes := s.unread(); len(lanes) > 1 {
		return s.read(lanes)
	}
	return nil
}

// beforeRoleReset is called before the commit in two phases resets the role on its backends. Afterwards nothing tells whether a role that code has
// taken would outlive the transaction. So that is an error.
func (s *residue) beforeRoleReset() error {
	if e := s.expected.Residue; e == nil || !e.Unnamed && !slices.ContainsFunc(e.Settings, isRole) {
		return nil
	}
	if err := s.read(s.unread()); err != nil {
		return err
	}
	for name, value := range s.expected.latest {
		if old, _ := s.parameters.settings.Get(name); isRole(name) && s.expected.Lasting && value != cmp.Or(old, "none") {
			return wire.Errorf(wire.CodeFeatureNotSupported, "a trigger or function has changed the role in a transaction that writes on several shards").
				WithHint("Have the client send SET ROLE, or write SET LOCAL ROLE in the function, without EXECUTE.")
		}
	}
	return nil
}

func isRole(name string) bool { return name == "role" || name == "session_authorization" }

// settle reads what the transaction has left, before its backends go back to their pools. The next statement reports an error.
func (s *residue) settle() {
	if s.expected.Residue == nil {
		return
	}
	for _, l := range s.lanes {
		l.unread = l.ranCode && l.isIdle()
	}
	if err := s.read(s.unread()); err != nil {
		if _, lost := err.(*laneError); !lost {
			s.tx.unreported = err
		}
	}
	s.expected = expected{}
}

// clean reads a backend that the session gives back before the end of its round. The backend is closed unless it is as a new one afterwards.
func (s *residue) clean(l *lane) {
	if s.expected.Residue != nil && l.isIdle() && s.read([]*lane{l}) != nil {
		l.conn.Broken = true
	}
	l.conn.Broken = l.conn.Broken || l.ranCode || l.keeps != 0 || l.temporary
}

// isIdle reports whether the backend is healthy, outside of a transaction, and owes nothing.
func (l *lane) isIdle() bool {
	return !l.begun && l.synced && !l.pending() && l.conn.Status == 'I' && !l.conn.Broken
}

func (s *residue) unread() (lanes []*lane) {
	for _, l := range s.lanes {
		if l.unread && !l.failed {
			lanes = append(lanes, l)
		}
	}
	return lanes
}

// read asks all lanes at the same time what has been left on them, and takes it over.
func (s *residue) read(lanes []*lane) (failed error) {
	lanes = slices.DeleteFunc(lanes, func(l *lane) bool { return !s.ask(l) })
	s.answers.pushAll(lanes)
	var local, lasting changedSettings
	for _, l := range lanes {
		err := s.answers.receive(l)
		rows := l.rows
		l.rows, l.silent = nil, false
		if err == nil && l.begun {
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
func (s *residue) ask(l *lane) bool {
	want := s.expected.Residue
	sets, objects := want.Sets() && (l.begun || want.Lasting), want.Objects && (want.Sets() || l.keeps&keepsState == 0)
	var queries []string
	if sets {
		queries = append(queries, s.settingsSQL(l))
	}
	if objects {
		queries = append(queries, temporarySQL)
	}
	if objects && !l.begun {
		queries = append(queries, objectsSQL)
	}
	l.unread, l.rows = false, nil
	switch sql := strings.Join(queries, " UNION ALL "); {
	case sql == "":
		l.ranCode = l.begun
		return false
	case l.begun:
		synced := l.synced
		if l.execute(sql); synced {
			l.sync()
		}
	case l.pinned || l.conn.Settings == nil:
		l.unreset = true
		l.query(sql, queryHidden)
	default:
		l.silent, l.conn.Epoch = true, 0
		l.query(sql+"; DISCARD SEQUENCES;"+backend.Reset(l.conn.Settings), queryHidden)
	}
	return true
}

// The queries for residue give rows of a kind, a name and a value. Code may have changed the search path, so all names have their schema.
const (
	temporarySQL = `SELECT 'temporary', '', '' WHERE EXISTS (SELECT FROM pg_catalog.pg_depend WHERE refclassid OPERATOR(pg_catalog.=) 2615 -- pg_namespace
		AND refobjid OPERATOR(pg_catalog.=) pg_catalog.pg_my_temp_schema())`
	objectsSQL = `SELECT 'state', '', '' FROM pg_catalog.pg_locks WHERE locktype OPERATOR(pg_catalog.=) 'advisory'` +
		` AND pid OPERATOR(pg_catalog.=) pg_catalog.pg_backend_pid()
		UNION ALL SELECT 'listen', '', '' FROM pg_catalog.pg_listening_channels()
		UNION ALL SELECT 'cursor', name, '' FROM pg_catalog.pg_cursors WHERE is_holdable
		UNION ALL SELECT 'state', '', '' FROM pg_catalog.pg_prepared_statements WHERE from_sql
		UNION ALL SELECT 'prepared', '', pg_catalog.count(*)::pg_catalog.text FROM pg_catalog.pg_prepared_statements`
)

// settingsSQL returns the query for the settings that may have changed. pg_settings lacks custom settings and roles, and does not show what was reset.
func (s *residue) settingsSQL(l *lane) string {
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
		sql += ` UNION ALL SELECT 'setting', pg_catalog.lower(name), pg_catalog.current_setting(name)` +
			` FROM pg_catalog.pg_settings WHERE source OPERATOR(pg_catalog.=) 'session'
			AND (context OPERATOR(pg_catalog.=) 'user' OR pg_catalog.current_setting('is_superuser')::pg_catalog.bool)`
	}
	return sql
}

func (s *residue) settingsOf(l *lane) *backend.Settings {
	if l.conn.Settings == nil {
		return s.parameters.settings
	}
	return l.conn.Settings
}

// changedSettings are the new values that backends have reported, in the order of their answers.
type changedSettings []backend.Setting

// take handles the answer of a lane.
func (s *residue) take(l *lane, rows [][]string, changed *changedSettings) error {
	temporary, deallocated := l.temporary && s.expected.Objects, false
	for _, row := range rows {
		if len(row) != 3 { // of the reset
			continue
		}
		switch name, value := row[1], row[2]; row[0] {
		case "setting":
			ours := strings.HasPrefix(name, "shardproxy.") || strings.HasPrefix(name, "transaction_") || router.SkipsTriggers(name, value) != nil
			ours = ours || isRole(name) && l.conn.Settings == nil // the commit in two phases has reset the role
			if e := (backend.Setting{Name: name, Value: value}); !ours && value != s.valueBefore(l, name) && !slices.Contains(*changed, e) {
				*changed = append(*changed, e)
			}
		case "temporary":
			temporary = true
		case "cursor":
			if !s.tx.held[name] {
				l.keep(keepsState)
			}
		case "listen":
			l.listen = true
			l.keep(keepsState)
		case "state":
			l.keep(keepsState)
		case "prepared":
			count, _ := strconv.Atoi(value)
			deallocated = count < l.conn.Holds()
		}
	}
	if deallocated {
		if _, err := s.answers.run(l, "DEALLOCATE ALL"); err != nil {
			return err
		}
		l.conn.ForgetAll()
	}
	switch holder := s.holder(); {
	case !temporary:
	case holder == nil || holder == l:
		return s.temporary.learn(l.shard, &router.Template{})
	case !l.begun: // the session uses temporary objects on one backend only
		l.keep(keepsState)
	}
	return nil
}

// valueBefore returns the value that a setting has on a lane unless code has changed it.
func (s *residue) valueBefore(l *lane, name string) string {
	if name == "role" && l.role != "" && l.begun {
		return l.role
	}
	if value, ok := s.tx.LocalValue(name); ok && l.begun {
		return value
	}
	if value, ok := s.settingsOf(l).Get(name); ok {
		return value
	}
	switch {
	case name == "role":
		return "none"
	case name == "session_authorization":
		return s.user.ServerUser
	case l.conn.Origin == nil:
		return ""
	}
	return l.conn.Origin.Values[name]
}

// adopt makes values that have outlived their transaction settings of the session.
func (s *residue) adopt(changed changedSettings) error {
	want := s.parameters.settings
	for _, e := range changed {
		if latest, ok := s.expected.latest[e.Name]; ok && slices.Contains(changed, backend.Setting{Name: e.Name, Value: latest}) {
			e.Value = latest // the other shards have had it by SET LOCAL only
		} else if old, _ := s.parameters.settings.Get(e.Name); ok && latest == old {
			continue
		} else if err := changed.conflict(e); err != nil {
			return err
		}
		if want = want.With(e.Name, e.Value); s.tx.Open {
			s.tx.before = s.tx.before.With(e.Name, e.Value)
		}
	}
	if want != s.parameters.settings {
		s.parameters.apply(want)
	}
	return nil
}

// spread gives all shards of the transaction the values that some of them have got. Whether a value outlives the transaction shows after its end.
func (s *residue) spread(changed changedSettings) error {
	for _, e := range changed {
		if err := changed.conflict(e); err != nil {
			return err
		}
	}
	for _, e := range changed {
		sql := setLocalSQL(e)
		for _, l := range slices.Clone(s.lanes) {
			if !l.begun {
				continue
			}
			if _, err := s.answers.run(l, sql); err != nil {
				return err
			}
		}
		if s.expected.latest == nil {
			s.expected.latest = make(map[string]string)
		}
		s.expected.latest[e.Name], s.rerun.barred = e.Value, true
		s.parameters.setLocal(e.Name, e.Value)
		s.tx.Note(transaction.Logged{SQL: sql, Settings: s.parameters.settings, Sets: e})
	}
	return nil
}

// setLocalSQL returns a statement that sets a parameter up to the end of the transaction.
func setLocalSQL(e backend.Setting) string {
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
