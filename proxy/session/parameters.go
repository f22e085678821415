package session

import (
	"maps"
	"slices"
	"strings"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/cluster"
	"shardproxy/router"
	"shardproxy/router/shardkey"
	"shardproxy/topology"
	"shardproxy/wire"
)

// parameters holds the settings of a session, how statements are read by them, and which values were reported to the client.
type parameters struct {
	*conversation

	defaults *cluster.Defaults // the values that the session began with
	base     *backend.Settings // values from the client's startup message: RESET goes back to them
	settings *backend.Settings // values that the session has set, by the startup message or since
	other    otherOrigin       // the last result of forBackend
	reading  *backend.Settings // values of the parameters by which PostgreSQL reads a statement: see the list of that name
	env      *router.Env       // what the router needs to know of the settings
	foreign  bool              // client_encoding is not the server's encoding: the proxy cannot hash text keys beyond ASCII

	ownSnapshots bool // snapshotSetting lets each shard take its snapshot by itself

	temporaries *topology.Temporaries // the session's temporary objects, nil for none: see temporary

	bound   topology.ShardID // the shard that SET shardproxy.key or shardproxy.shard has bound the session to; else unbound
	boundBy string           // "key …" or "shard …": the value of that SET

	reported    map[string]string // values as last reported to the client. Sessions share this map until one of them differs
	ownReports  bool              // reported belongs to this session alone
	application string            // application_name as last reported to the client
}

// reportable are the parameters whose changes PostgreSQL reports to clients. Some versions do not report all of them.
var reportable = []string{
	"application_name", "client_encoding", "DateStyle", "default_transaction_read_only", "in_hot_standby",
	"integer_datetimes", "IntervalStyle", "is_superuser", "scram_iterations", "search_path", "server_encoding", "server_version",
	"session_authorization", "standard_conforming_strings", "TimeZone",
}

// apply makes settings those of the session, and updates what follows from them for the reading of statements.
func (s *parameters) apply(settings *backend.Settings) {
	s.settings = settings
	seen := settings
	if s.tx.Local != nil {
		for _, e := range s.tx.Local.All() {
			seen = seen.With(e.Name, e.Value)
		}
	}
	s.reading = s.defaults.Origin.With(seen).Only(reading)
	server, client := s.defaults.Params["server_encoding"], s.encodingOf(seen)
	s.foreign = client != server && client != "SQL_ASCII" && server != "SQL_ASCII"
	s.messages = strings.ToLower(s.valueIn(seen, "client_min_messages"))
	s.ownSnapshots = s.valueIn(seen, snapshotSetting) == "shard"
	s.env = s.cluster.Envs.Of(s.defaults, seen, s.user.Name, s.bound != unbound)
	if s.temporaries != nil {
		s.env = s.cluster.Envs.Holding(s.env, s.temporaries)
	}
}

// reading are the parameters that decide how PostgreSQL reads literals and finds names when it parses a statement.
var reading = []string{
	"array_nulls", "backslash_quote", "bytea_output", "client_encoding", "datestyle", "default_text_search_config", "intervalstyle",
	"lc_monetary", "lc_numeric", "lc_time", "role", "search_path", "session_authorization", "standard_conforming_strings", "timezone",
	"timezone_abbreviations", "transform_null_equals", "xmlbinary", "xmloption",
}

// announce tells the client the changed values of reported parameters, after the proxy has changed settings itself, so
// that no shard has reported them.
func (s *parameters) announce() {
	for _, name := range reportable {
		if _, reported := s.defaults.Params[name]; !reported { // servers of this version do not report it
			continue
		}
		if value, ok := effective(s.defaults.Params, s.settings, name); ok {
			s.tell(name, value)
		}
	}
}

// forBackend gives what must be set on a backend so that the session has these settings. They differ if the backend's
// defaults (its origin) are not those that the session began with.
func (s *parameters) forBackend(be *backend.Conn, settings *backend.Settings) *backend.Settings {
	if be.Origin == s.defaults.Origin || be.Origin == nil {
		return settings
	}
	if s.other.origin != be.Origin || s.other.settings != settings {
		s.other = otherOrigin{be.Origin, settings, s.defaults.Origin.Onto(be.Origin, settings)}
	}
	return s.other.onto
}

// otherOrigin keeps a result of forBackend: onto is what settings are on backends of that origin.
type otherOrigin struct {
	origin         *backend.Origin
	settings, onto *backend.Settings
}

// lastReported returns the value of a parameter that was last reported to the client.
func (s *parameters) lastReported(name string) (string, bool) {
	switch name {
	case "application_name":
		return s.application, true
	case "session_authorization":
		return s.user.Name, true
	}
	v, ok := s.reported[name]
	return v, ok
}

// tell reports the value of a parameter to the client, unless the client knows that value.
func (s *parameters) tell(name, value string) {
	if s.stmt.nesting > 0 { // a routine may set it back: see runScript
		return
	}
	if known, _ := s.lastReported(name); known == value || s.reported == nil { // nil: the login is not complete
		return
	}
	s.rerun.barred = true // a second run of the round would not report the value again
	switch {
	case name == "application_name":
		s.application = value
	case !s.ownReports:
		s.reported, s.ownReports = maps.Clone(s.reported), true
		fallthrough
	default:
		s.reported[name] = value
	}
	s.out.SetAppended(wire.AppendParameterStatus(s.out.Append(), name, value))
}

// effective gives the value of a parameter: from settings, or else from params.
func effective(params map[string]string, settings *backend.Settings, name string) (string, bool) {
	if v, ok := settings.Get(strings.ToLower(name)); ok {
		return v, true
	}
	v, ok := params[name]
	return v, ok
}

// takeReport handles the ParameterStatus message m of a shard. The client gets it only if the value is new to it:
// several shards report the same, and so does a backend that is given the session's settings.
func (s *parameters) takeReport(m []byte) error {
	name, rest, err := wire.String(m[5:])
	if err != nil {
		return err
	}
	value, _, err := wire.String(rest)
	if err != nil {
		return err
	}
	if name != "session_authorization" && name != "is_superuser" && name != "in_hot_standby" {
		s.tell(strings.Clone(name), strings.Clone(value))
	}
	return nil
}

// loginValue gives the value of a parameter at login, if RESET on a backend may give another one: the startup message
// has set it, or the server's defaults have changed since.
func (s *parameters) loginValue(name string) (value string, ok bool) {
	if value, ok = s.base.Get(name); !ok && s.cluster.Origins.Changed(s.user.ServerUser) {
		value, ok = s.defaults.Origin.Values[name]
	}
	return value, ok
}

// watched are the parameters by which the proxy itself reads a statement, and sends notices.
var watched = []string{"client_min_messages", "search_path", "standard_conforming_strings", "client_encoding", "role", "session_authorization", snapshotSetting}

// setLocal notes the value that SET LOCAL has given a watched parameter.
func (s *parameters) setLocal(name, value string) {
	if name = strings.ToLower(name); !slices.Contains(watched, name) {
		return
	}
	if s.tx.Local == nil {
		s.tx.Local = backend.NoSettings
	}
	s.tx.Local = s.tx.Local.With(name, value)
	s.apply(s.settings)
}

// impersonation returns SQL for the beginning of a simple Query on another connection of the session's user. The rest of that Query has the session's
// role, and may write although the role's default is read-only. It is "" where the connection needs neither.
func (s *parameters) impersonation() (sql string) {
	if isOn(s.defaults.Origin.Values["default_transaction_read_only"]) {
		sql = "SET TRANSACTION READ WRITE;"
	}
	for _, name := range []string{"session_authorization", "role"} {
		if value, ok := s.reading.Get(name); ok {
			sql += "SET LOCAL " + name + " = " + backend.Literal(value) + ";"
		}
	}
	if s.stmt.rights.assumed {
		sql += "SET LOCAL role = " + backend.Literal(s.stmt.rights.owner) + ";"
	}
	return sql
}

// valueIn gives the value of a parameter by settings, or else the one that the session began with.
func (s *parameters) valueIn(settings *backend.Settings, name string) string {
	if value, ok := settings.Get(name); ok {
		return value
	}
	return s.defaults.Origin.Values[name]
}

// isoDates reports whether datestyle is certainly ISO. Shards report a change only at the end of a round, and code may have made one.
func (s *parameters) isoDates() bool {
	style, _ := s.lastReported("DateStyle")
	_, local := s.tx.LocalValue("datestyle")
	return strings.HasPrefix(style, "ISO") && strings.HasPrefix(s.valueIn(s.settings, "datestyle"), "ISO") && !local &&
		!slices.ContainsFunc(s.lanes, func(l *lane) bool { return l.ranCode })
}

func (s *parameters) searchPathIn(settings *backend.Settings) string {
	return s.valueIn(settings, "search_path")
}

// clientEncoding returns the setting client_encoding as it holds now, with SET LOCAL.
func (s *parameters) clientEncoding() string {
	if s.tx.Local != nil {
		if v, ok := s.tx.Local.Get("client_encoding"); ok {
			return v
		}
	}
	return s.encodingOf(s.settings)
}

func (s *parameters) encodingOf(settings *backend.Settings) string {
	v, _ := effective(s.defaults.Params, settings, "client_encoding")
	return v
}

// heldBound gives router.Held if the session is bound to a key that is held, or if the statement may write such keys on their next owner.
func (s *parameters) heldBound(t *router.Template) error {
	if (t.Traits.Write || t.Effects.Opaque) && !s.ignoresHold && s.stmt.snap.ReceivesHeld(s.bound) {
		return router.Held
	}
	if kind, key, _ := strings.Cut(s.boundBy, " "); kind == "key" && s.stmt.snap.AnyHeld() && !s.ignoresHold &&
		s.stmt.snap.Held(shardkey.OfHint(router.Hint{Key: key})) {
		return router.Held
	}
	return nil
}
