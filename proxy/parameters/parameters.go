package parameters

import (
	"maps"
	"slices"
	"strings"

	"shardproxy/proxy/attempt"
	"shardproxy/proxy/backend"
	"shardproxy/proxy/clients"
	"shardproxy/proxy/cluster"
	"shardproxy/proxy/output"
	"shardproxy/proxy/transaction"
	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// Parameters holds the settings of a session, how statements are read by them, and which values were reported to the client.
type Parameters struct {
	cluster *cluster.Cluster
	out     *output.Output
	client  *clients.Client
	block   *transaction.Block
	round   *attempt.Round
	stmt    *attempt.Statement

	Values
}

// New returns the Parameters of a session.
func New(client *clients.Client, block *transaction.Block, round *attempt.Round, stmt *attempt.Statement) *Parameters {
	return &Parameters{
		cluster: client.Cluster, out: &client.Out, client: client, block: block, round: round, stmt: stmt, Values: Values{Bound: topology.NoShard},
	}
}

// Values is the state of Parameters. All of it outlives a transaction.
type Values struct {
	Defaults *cluster.Defaults // the values that the session began with
	Base     *backend.Settings // values from the client's startup message: RESET goes back to them
	Settings *backend.Settings // values that the session has set, by the startup message or since
	other    otherOrigin       // the last result of ForBackend
	Reading  *backend.Settings // values of the parameters by which PostgreSQL reads a statement: see reading
	Env      *router.Env       // what the router needs to know of the settings
	Foreign  bool              // client_encoding is not the server's encoding: the proxy cannot hash text keys beyond ASCII

	OwnSnapshots bool // SnapshotSetting lets each shard take its snapshot by itself
	steersPlans  bool // the session has a setting such as enable_seqscan, which a kept plan would ignore

	Accepted []string // custom settings to which a shard has given a local value for this session

	Temporaries *topology.Temporaries // the session's temporary objects, nil for none

	Bound   topology.ShardID // the shard that SET shardproxy.key or shardproxy.shard has bound the session to; else topology.NoShard
	BoundBy backend.Setting  // that SET

	reported    map[string]string // values as last reported to the client. Sessions share this map until one of them differs
	ownReports  bool              // reported belongs to this session alone
	application string            // application_name as last reported to the client
}

// Reportable are the parameters whose changes PostgreSQL reports to clients. Some versions do not report all of them.
var Reportable = []string{
	"application_name", "client_encoding", "DateStyle", "default_transaction_read_only", "in_hot_standby",
	"integer_datetimes", "IntervalStyle", "is_superuser", "scram_iterations", "search_path", "server_encoding", "server_version",
	"session_authorization", "standard_conforming_strings", "TimeZone",
}

// reading are the parameters that decide how PostgreSQL reads literals and finds names when it parses a statement.
var reading = []string{
	"array_nulls", "backslash_quote", "bytea_output", "client_encoding", "datestyle", "default_text_search_config", "intervalstyle",
	"lc_monetary", "lc_numeric", "lc_time", "role", "search_path", "session_authorization", "standard_conforming_strings", "timezone",
	"timezone_abbreviations", "transform_null_equals", "xmlbinary", "xmloption",
}

// Watched are the parameters by which the proxy itself reads a statement, and sends notices.
var Watched = []string{"client_min_messages", "search_path", "standard_conforming_strings", "client_encoding", "role", "session_authorization", SnapshotSetting}

// Apply makes settings those of the session, and updates what follows from them for the reading of statements.
func (s *Parameters) Apply(settings *backend.Settings) {
	s.Settings = settings
	seen := settings
	if s.block.Local != nil {
		for _, e := range s.block.Local.All() {
			seen = seen.With(e.Name, e.Value)
		}
	}
	s.Reading = s.Defaults.Origin.With(seen).Only(reading)
	server, client := s.Defaults.Params["server_encoding"], s.encodingOf(seen)
	s.Foreign = client != server && client != "SQL_ASCII" && server != "SQL_ASCII"
	s.client.MinMessages = strings.ToLower(s.valueIn(seen, "client_min_messages"))
	s.OwnSnapshots = s.valueIn(seen, SnapshotSetting) == "shard"
	s.steersPlans = slices.ContainsFunc(seen.All(), func(e backend.Setting) bool { return steersPlans(e.Name) })
	s.Env = s.cluster.Envs.Of(s.Defaults, seen, s.client.User.Name, s.Bound != topology.NoShard)
	if s.Temporaries != nil {
		s.Env = s.cluster.Envs.Holding(s.Env, s.Temporaries)
	}
}

// SharesPlans reports whether the session may use a plan of another session with the same Reading. Reading has only the local values that are Watched.
func (s *Parameters) SharesPlans() bool {
	return !s.steersPlans && !s.block.Has(func(e transaction.Logged) bool {
		name := strings.ToLower(e.Sets.Name)
		return steersPlans(name) || slices.Contains(reading, name) && !slices.Contains(Watched, name)
	})
}

func steersPlans(name string) bool {
	switch name {
	case "plan_cache_mode", "jit", "work_mem", "max_parallel_workers_per_gather", "join_collapse_limit", "from_collapse_limit":
		return true
	}
	return strings.HasPrefix(name, "enable_") || strings.HasSuffix(name, "_cost")
}

// Restore is Apply for a change that no shard has reported.
func (s *Parameters) Restore(settings *backend.Settings) {
	s.Apply(settings)
	s.Announce()
}

// Announce tells the client the changed values of reported parameters, after the proxy has changed settings itself, so
// that no shard has reported them.
func (s *Parameters) Announce() {
	for _, name := range Reportable {
		if _, reported := s.Defaults.Params[name]; !reported { // servers of this version do not report it
			continue
		}
		if value, ok := effective(s.Defaults.Params, s.Settings, name); ok && name != "session_authorization" { // the client knows only its own name
			s.tell(name, value)
		}
	}
}

// ForBackend gives what must be set on a backend so that the session has these settings. They differ if the backend's
// defaults (its origin) are not those that the session began with.
func (s *Parameters) ForBackend(be *backend.Conn, settings *backend.Settings) *backend.Settings {
	if be.Origin == s.Defaults.Origin || be.Origin == nil {
		return settings
	}
	if s.other.origin != be.Origin || s.other.settings != settings {
		s.other = otherOrigin{be.Origin, settings, s.Defaults.Origin.Onto(be.Origin, settings)}
	}
	return s.other.onto
}

// otherOrigin keeps a result of ForBackend: onto is what settings are on backends of that origin.
type otherOrigin struct {
	origin         *backend.Origin
	settings, onto *backend.Settings
}

// TakeReport handles the ParameterStatus message m of a shard. The client gets it only if the value is new to it:
// several shards report the same, and so does a backend that is given the session's settings.
func (s *Parameters) TakeReport(m []byte) error {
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

// LoginValue gives the value of a parameter at login, if RESET on a backend may give another one: the startup message
// has set it, or the server's defaults have changed since.
func (s *Parameters) LoginValue(name string) (value string, ok bool) {
	if value, ok = s.Base.Get(name); !ok && s.cluster.Origins.Changed(s.client.User.ServerUser) {
		value, ok = s.Defaults.Origin.Values[name]
	}
	return value, ok
}

// SetLocal notes the value that SET LOCAL has given a watched parameter.
func (s *Parameters) SetLocal(name, value string) {
	if name = strings.ToLower(name); !slices.Contains(Watched, name) {
		return
	}
	if s.block.Local == nil {
		s.block.Local = backend.NoSettings
	}
	s.block.Local = s.block.Local.With(name, value)
	s.Apply(s.Settings)
}

// Impersonation returns SQL for the beginning of a simple Query on another connection of the session's user. The rest of that Query has the session's
// role, and may write although the role's default is read-only. It is "" where the connection needs neither.
// role, unless it is "", takes the place of the session's role.
func (s *Parameters) Impersonation(role string) (sql string) {
	if isOn(s.Defaults.Origin.Values["default_transaction_read_only"]) {
		sql = "SET TRANSACTION READ WRITE;"
	}
	for _, name := range []string{"session_authorization", "role"} {
		if value, ok := s.Reading.Get(name); ok {
			sql += "SET LOCAL " + name + " = " + backend.Literal(value) + ";"
		}
	}
	if role != "" {
		sql += "SET LOCAL role = " + backend.Literal(role) + ";"
	}
	return sql
}

// IsoDates reports whether datestyle is ISO, unless code has changed it. Shards report a change only at the end of a round.
func (s *Parameters) IsoDates() bool {
	style, _ := s.lastReported("DateStyle")
	_, local := s.block.LocalValue("datestyle")
	return strings.HasPrefix(style, "ISO") && strings.HasPrefix(s.valueIn(s.Settings, "datestyle"), "ISO") && !local
}

// ClientEncoding returns the setting client_encoding as it holds now, with SET LOCAL.
func (s *Parameters) ClientEncoding() string {
	if s.block.Local != nil {
		if v, ok := s.block.Local.Get("client_encoding"); ok {
			return v
		}
	}
	return s.encodingOf(s.Settings)
}

// ReadAsThen returns SQL that sets the parameters by which a statement was read when the client prepared it, and SQL that sets the
// present values again. Usually both are "". After a change of search_path they are, too: PostgreSQL then reads the statement by the new settings.
func (s *Parameters) ReadAsThen(st *backend.Statement) (there, back string) {
	then, now := st.Reading(), s.Reading
	if then == now || then.Equal(now) || s.searchPathIn(then) != s.searchPathIn(now) {
		return "", ""
	}
	var before, after []string
	for _, name := range reading {
		was, is := s.valueIn(then, name), s.valueIn(now, name)
		if was == is || name == "role" || name == "session_authorization" || name == "client_encoding" {
			continue
		}
		before = append(before, "pg_catalog.set_config("+backend.Literal(name)+","+backend.Literal(was)+",true)")
		after = append(after, "pg_catalog.set_config("+backend.Literal(name)+","+backend.Literal(is)+",true)")
	}
	if len(before) == 0 {
		return "", ""
	}
	return "SELECT " + strings.Join(before, ","), "SELECT " + strings.Join(after, ",")
}

// IgnoreEntries has the rest of the round planned without look-ups, as entries may be missing.
func (s *Parameters) IgnoreEntries() { s.Env = s.cluster.Envs.Asking(s.Env) }

// SetTemporaries has later statements planned with these objects.
func (s *Parameters) SetTemporaries(found *topology.Temporaries) {
	if s.Temporaries != found {
		s.Temporaries = found
		s.Apply(s.Settings)
	}
}

// lastReported returns the value of a parameter that was last reported to the client.
func (s *Parameters) lastReported(name string) (string, bool) {
	switch name {
	case "application_name":
		return s.application, true
	case "session_authorization":
		return s.client.User.Name, true
	}
	v, ok := s.reported[name]
	return v, ok
}

// tell reports the value of a parameter to the client, unless the client knows that value.
func (s *Parameters) tell(name, value string) {
	if s.stmt.Nesting > 0 { // a routine may set it back before its end
		return
	}
	if known, _ := s.lastReported(name); known == value || s.reported == nil { // nil: the login is not complete
		return
	}
	s.round.Bar() // a second run of the round would not report the value again
	switch {
	case name == "application_name":
		s.application = value
	case !s.ownReports:
		s.reported, s.ownReports = maps.Clone(s.reported), true
		fallthrough
	default:
		s.reported[name] = value
	}
	s.out.Keep(wire.AppendParameterStatus(nil, name, value))
}

// effective gives the value of a parameter: from settings, or else from params.
func effective(params map[string]string, settings *backend.Settings, name string) (string, bool) {
	if v, ok := settings.Get(strings.ToLower(name)); ok {
		return v, true
	}
	v, ok := params[name]
	return v, ok
}

// valueIn gives the value of a parameter by settings, or else the one that the session began with.
func (s *Parameters) valueIn(settings *backend.Settings, name string) string {
	if value, ok := settings.Get(name); ok {
		return value
	}
	return s.Defaults.Origin.Values[name]
}

func (s *Parameters) searchPathIn(settings *backend.Settings) string {
	return s.valueIn(settings, "search_path")
}

func (s *Parameters) encodingOf(settings *backend.Settings) string {
	v, _ := effective(s.Defaults.Params, settings, "client_encoding")
	return v
}
