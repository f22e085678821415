package settings

import (
	"cmp"
	"slices"
	"strconv"
	"strings"

	"shardproxy/proxy/attempt"
	"shardproxy/proxy/backend"
	"shardproxy/proxy/branch"
	"shardproxy/proxy/clients"
	"shardproxy/proxy/fanout"
	"shardproxy/proxy/lane"
	"shardproxy/proxy/output"
	"shardproxy/proxy/parameters"
	"shardproxy/proxy/replicas"
	"shardproxy/proxy/transaction"
	"shardproxy/router"
	"shardproxy/wire"
)

// Keeper follows the session state that triggers, defaults, policies and functions leave on backends (router.Residue), and keeps that state from
// other sessions. A statement without such code costs nothing here.
//
//	Expect ──► NoteEntering flags each branch ─┬─► read, within a transaction: before the next statement; the other shards get SET LOCAL
//	                                           └─► read, after the transaction: the session takes the settings over, and keeps a backend
//	                                               with locks or other objects; any other backend is reset
type Keeper struct {
	out      *output.Output
	client   *clients.Client
	round    *attempt.Round
	params   *parameters.Parameters
	reads    *replicas.Reads
	branches *branch.Set
	tx       *branch.Transaction
	fanout   *fanout.Sender

	expected     expected
	wantsModules bool // a shard has run a local custom setting of this transaction: see learnModules
}

// New returns the Keeper of a session.
func New(
	client *clients.Client, round *attempt.Round, params *parameters.Parameters, reads *replicas.Reads, branches *branch.Set, sender *fanout.Sender,
) *Keeper {
	return &Keeper{out: &client.Out, client: client, round: round, params: params, reads: reads, branches: branches, tx: branches.Tx, fanout: sender}
}

// expected is the residue that the statements of a transaction may have left.
type expected struct {
	*router.Residue                   // nil: none
	running         bool              // the current statement is one of them, and is being executed
	latest          map[string]string // the value that each setting got last within the transaction
}

// Expect notes that a statement is about to be parsed or bound. PostgreSQL may run its code already for planning.
func (s *Keeper) Expect(t *router.Template) {
	if s.expected.running = false; t.State.Residue == nil {
		return
	}
	s.expected.Residue = s.expected.With(t.State.Residue)
	for _, b := range s.branches.All {
		b.RanCode = true
	}
}

// Executes is Expect for a statement that is about to be executed. sql is its text.
func (s *Keeper) Executes(t *router.Template, sql string) {
	s.Expect(t)
	if s.expected.running = t.State.Residue != nil; s.expected.running && t.State.Residue.Unnamed {
		s.expectNames(sql)
	}
}

// Binds notes the parameters of a statement: they may be the names of the settings that it changes.
func (s *Keeper) Binds(t *router.Template, b *wire.Bind) {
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

func (s *Keeper) expectNames(text string) {
	if len(s.expected.Settings) < namesMax {
		s.expected.Residue = s.expected.With(&router.Residue{Settings: router.CustomNames(text)})
	}
}

// NoteEntering flags a branch that is about to get a statement.
func (s *Keeper) NoteEntering(b *branch.Branch) {
	if s.expected.Residue != nil {
		b.RanCode, b.Unread = true, b.Unread || s.expected.running
	}
}

// HasISODates reports whether datestyle is certainly ISO.
func (s *Keeper) HasISODates() bool {
	return s.params.IsoDates() && !slices.ContainsFunc(s.branches.All, func(b *branch.Branch) bool { return b.RanCode })
}

// Follow brings the session up to date with what earlier statements have left, before the statement t runs. It reports whether it has asked a backend:
// t may then need another plan.
func (s *Keeper) Follow(t *router.Template) (asked bool, err error) {
	ends := t.Utility.Tx.Verb == router.Commit && s.expected.latest == nil || t.Utility.Tx.Verb == router.Rollback || t.Utility.Tx.Verb == router.RollbackTo
	if s.expected.Residue == nil || ends || s.tx.Failed || s.unread() == nil {
		return false, nil
	}
	if err := s.branches.ReceiveAll(); err != nil {
		return false, err
	}
	if err := s.tx.KeepPipelineOpen(); err != nil {
		return false, err
	}
	return true, s.read(s.unread())
}

// Agree returns an error if a write over several shards has left different values of a setting on them. It is called before the write is committed.
func (s *Keeper) Agree() error {
	if !s.expected.running || !s.expected.Sets() || !s.expected.Lasting && s.tx.Implicit {
		return nil
	}
	if branches := s.unread(); len(branches) > 1 {
		return s.read(branches)
	}
	return nil
}

// BeforeRoleReset is called before the commit in two phases resets the role on its backends. Afterwards nothing tells whether a role that code has
// taken would outlive the transaction. So that is an error.
func (s *Keeper) BeforeRoleReset() error {
	if e := s.expected.Residue; e == nil || !e.Unnamed && !slices.ContainsFunc(e.Settings, isRole) {
		return nil
	}
	if err := s.read(s.unread()); err != nil {
		return err
	}
	for name, value := range s.expected.latest {
		if old, _ := s.params.Settings.Get(name); isRole(name) && s.expected.Lasting && value != cmp.Or(old, "none") {
			return wire.Errorf(wire.CodeFeatureNotSupported, "a trigger or function has changed the role in a transaction that writes on several shards").
				WithHint("Have the client send SET ROLE, or write SET LOCAL ROLE in the function, without EXECUTE.")
		}
	}
	return nil
}

func isRole(name string) bool { return name == "role" || name == "session_authorization" }

// Settle reads what the transaction has left, before its backends go back to their pools. The next statement reports an error.
func (s *Keeper) Settle() {
	if s.wantsModules {
		defer s.learnModules()
	}
	if s.expected.Residue == nil {
		return
	}
	for _, b := range s.branches.All {
		b.Unread = b.RanCode && b.IsIdle()
	}
	if err := s.read(s.unread()); err != nil {
		if _, lost := err.(*lane.LostError); !lost {
			s.tx.Unreported = err
		}
	}
	s.expected = expected{}
}

// Clean reads a backend that the session gives back before the end of its round. The backend is closed unless it is as a new one afterwards.
func (s *Keeper) Clean(b *branch.Branch) {
	if s.expected.Residue != nil && b.IsIdle() && s.read([]*branch.Branch{b}) != nil {
		b.Conn.Broken = true
	}
	b.Conn.Broken = b.Conn.Broken || b.RanCode || b.Keeps != 0 || b.Temporary
}

func (s *Keeper) unread() (branches []*branch.Branch) {
	for _, b := range s.branches.All {
		if b.Unread && !b.Failed {
			branches = append(branches, b)
		}
	}
	return branches
}

// read asks all branches at the same time what has been left on them, and takes it over.
func (s *Keeper) read(branches []*branch.Branch) (failed error) {
	branches = slices.DeleteFunc(branches, func(b *branch.Branch) bool { return !s.askResidue(b) })
	s.branches.PushAll(branches)
	var local, lasting changedSettings
	for _, b := range branches {
		err := b.Receive()
		rows := b.Rows
		b.Rows, b.Silent = nil, false
		if err == nil && b.Begun {
			err = s.take(b, rows, &local)
		} else if err == nil {
			err = s.take(b, rows, &lasting)
			b.RanCode = err != nil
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

// askResidue sends a branch the query for its residue, and reports whether there is one. Outside of a transaction the same round trip resets the backend,
// unless the session keeps it.
func (s *Keeper) askResidue(b *branch.Branch) bool {
	want := s.expected.Residue
	sets, objects := want.Sets() && (b.Begun || want.Lasting), want.Objects && (want.Sets() || b.Keeps&clients.KeepsState == 0)
	var queries []string
	if sets {
		queries = append(queries, s.settingsSQL(b))
	}
	if objects {
		queries = append(queries, temporarySQL)
	}
	if objects && !b.Begun {
		queries = append(queries, objectsSQL)
	}
	b.Unread, b.Rows = false, nil
	switch sql := strings.Join(queries, " UNION ALL "); {
	case sql == "":
		b.RanCode = b.Begun
		return false
	case b.Begun:
		synced := b.Synced
		if b.Execute(sql); synced {
			b.Sync()
		}
	case b.Pinned || b.Conn.Settings == nil:
		b.Unreset = true
		b.Query(sql, lane.QueryHidden)
	default:
		b.Silent, b.Conn.Epoch = true, 0
		b.Query(sql+"; DISCARD SEQUENCES;"+backend.Reset(b.Conn.Settings), lane.QueryHidden)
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
func (s *Keeper) settingsSQL(b *branch.Branch) string {
	want, have := s.expected.Residue, s.settingsOf(b)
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

func (s *Keeper) settingsOf(b *branch.Branch) *backend.Settings {
	if b.Conn.Settings == nil {
		return s.params.Settings
	}
	return b.Conn.Settings
}

// changedSettings are the new values that backends have reported, in the order of their answers.
type changedSettings []backend.Setting

// take handles the answer of a branch.
func (s *Keeper) take(b *branch.Branch, rows [][]string, changed *changedSettings) error {
	temporary, deallocated := b.Temporary && s.expected.Objects, false
	for _, row := range rows {
		if len(row) != 3 { // of the reset
			continue
		}
		switch name, value := row[1], row[2]; row[0] {
		case "setting":
			ours := strings.HasPrefix(name, "shardproxy.") || strings.HasPrefix(name, "transaction_") || router.SkipsTriggers(name, value) != nil
			ours = ours || isRole(name) && b.Conn.Settings == nil // the commit in two phases has reset the role
			if e := (backend.Setting{Name: name, Value: value}); !ours && value != s.valueBefore(b, name) && !slices.Contains(*changed, e) {
				*changed = append(*changed, e)
			}
		case "temporary":
			temporary = true
		case "cursor":
			if !s.tx.Cursors[name].Held {
				b.Keep(clients.KeepsState)
			}
		case "listen":
			b.NoteListening()
		case "state":
			b.Keep(clients.KeepsState)
		case "prepared":
			count, _ := strconv.Atoi(value)
			deallocated = count < b.Conn.Holds()
		}
	}
	if deallocated {
		if _, err := b.Run("DEALLOCATE ALL"); err != nil {
			return err
		}
		b.Conn.ForgetAll()
	}
	switch holder := s.branches.Temporaries.Holder(); {
	case !temporary:
	case holder == nil || holder == b:
		return s.branches.Temporaries.Learn(b.Shard, &router.Template{})
	case !b.Begun: // the session uses temporary objects on one backend only
		b.Keep(clients.KeepsState)
	}
	return nil
}

// valueBefore returns the value that a setting has on a branch unless code has changed it.
func (s *Keeper) valueBefore(b *branch.Branch, name string) string {
	if name == "role" && b.Role != "" && b.Begun {
		return b.Role
	}
	if value, ok := s.tx.LocalValue(name); ok && b.Begun {
		return value
	}
	if value, ok := s.settingsOf(b).Get(name); ok {
		return value
	}
	switch {
	case name == "role":
		return "none"
	case name == "session_authorization":
		return s.client.User.ServerUser
	case b.Conn.Origin == nil:
		return ""
	}
	return b.Conn.Origin.Values[name]
}

// adopt makes values that have outlived their transaction settings of the session.
func (s *Keeper) adopt(changed changedSettings) error {
	want := s.params.Settings
	for _, e := range changed {
		if latest, ok := s.expected.latest[e.Name]; ok && slices.Contains(changed, backend.Setting{Name: e.Name, Value: latest}) {
			e.Value = latest // the other shards have had it by SET LOCAL only
		} else if old, _ := s.params.Settings.Get(e.Name); ok && latest == old {
			continue
		} else if err := changed.conflict(e); err != nil {
			return err
		}
		if want = want.With(e.Name, e.Value); s.tx.Open {
			s.tx.Before = s.tx.Before.With(e.Name, e.Value)
		}
	}
	if want != s.params.Settings {
		s.params.Apply(want)
	}
	return nil
}

// spread gives all shards of the transaction the values that some of them have got. Whether a value outlives the transaction shows after its end.
func (s *Keeper) spread(changed changedSettings) error {
	for _, e := range changed {
		if err := changed.conflict(e); err != nil {
			return err
		}
	}
	for _, e := range changed {
		sql := setLocalSQL(e)
		for _, b := range slices.Clone(s.branches.All) {
			if !b.Begun {
				continue
			}
			if _, err := b.Run(sql); err != nil {
				return err
			}
		}
		if s.expected.latest == nil {
			s.expected.latest = make(map[string]string)
		}
		s.expected.latest[e.Name] = e.Value
		s.round.Bar()
		s.params.SetLocal(e.Name, e.Value)
		s.noteAccepted(e.Name)
		s.tx.Note(transaction.Logged{SQL: sql, Settings: s.params.Settings, Sets: e})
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
