package config

import (
	"cmp"
	"fmt"
	"log/slog"
	"math"
	"time"
)

// Config is the whole configuration file. Default returns the values of missing keys, and configs/reference.toml
// explains every key.
type Config struct {
	Listen    Listen    `toml:"listen"`
	Admin     Admin     `toml:"admin"`
	Auth      Auth      `toml:"auth"`
	Users     []User    `toml:"users"`
	Pool      Pool      `toml:"pool"`
	Limits    Limits    `toml:"limits"`
	Reads     Reads     `toml:"reads"`
	Sequences Sequences `toml:"sequences"`
	Moves     Moves     `toml:"moves"`
	Placement Placement `toml:"placement"`
	Streams   Streams   `toml:"streams"`
	ServerTLS ServerTLS `toml:"server_tls"`
	Cluster   Cluster   `toml:"cluster"`
	Shards    []Shard   `toml:"shards"`
	Ranges    []Range   `toml:"ranges"`
	Tables    Tables    `toml:"tables"`
	Catalog   Catalog   `toml:"catalog"`
	Gossip    Gossip    `toml:"gossip"`
	Traces    Traces    `toml:"traces"`
	Log       Log       `toml:"log"`

	path  string
	lines map[string]int // lines of the file, by key path as in Problem.Key
}

// Listen configures the side towards clients.
type Listen struct {
	Addresses          []string `toml:"addresses"`
	UnixSocketDir      string   `toml:"unix_socket_dir"`
	TLSCert            string   `toml:"tls_cert"`
	TLSKey             string   `toml:"tls_key"`
	TLSClientCA        string   `toml:"tls_client_ca"`
	TLSClientCerts     string   `toml:"tls_client_certs"`
	TLSRequire         bool     `toml:"tls_require"`
	MaxClients         int      `toml:"max_clients"`
	MaxUnauthenticated int      `toml:"max_unauthenticated"`
	LoginTimeout       Duration `toml:"login_timeout"`
	MaxStartupBytes    int      `toml:"max_startup_bytes"`
	DrainTimeout       Duration `toml:"drain_timeout"`
}

// Admin configures the console and the HTTP server.
type Admin struct {
	HTTP       string   `toml:"http"`
	Page       string   `toml:"page"`
	Users      []string `toml:"users"`
	StatsUsers []string `toml:"stats_users"`
	Pprof      bool     `toml:"pprof"`
}

// Auth says which clients may connect, and how they authenticate.
type Auth struct {
	UserFile      string     `toml:"user_file"`
	Query         string     `toml:"query"`
	QueryUser     string     `toml:"query_user"`
	QueryPassword Secret     `toml:"query_password"`
	Rules         []AuthRule `toml:"rules"`
}

// AuthRule is like a line of PostgreSQL's pg_hba.conf. The first rule that matches a client decides. A client that no
// rule matches is refused.
type AuthRule struct {
	Type     string `toml:"type"`
	Database string `toml:"database"`
	User     string `toml:"user"`
	Address  string `toml:"address"`
	Method   string `toml:"method"`
}

// User is a user that clients log in as. Load adds the users of auth.user_file to Config.Users.
type User struct {
	Name                   string   `toml:"name"`
	Secret                 Secret   `toml:"secret"`
	ServerUser             string   `toml:"server_user"`
	ServerPassword         Secret   `toml:"server_password"`
	PoolMode               string   `toml:"pool_mode"`
	Read                   string   `toml:"read"`
	MaxConnections         int      `toml:"max_connections"`
	MaxTransactions        int      `toml:"max_transactions"`
	MaxRate                int      `toml:"max_rate"`
	MaxBurst               int      `toml:"max_burst"`
	QueryTimeout           Duration `toml:"query_timeout"`
	IdleTransactionTimeout Duration `toml:"idle_transaction_timeout"`
	ClientIdleTimeout      Duration `toml:"client_idle_timeout"`
	MaxShards              int      `toml:"max_shards"`
	MaxScatters            int      `toml:"max_scatters"`
	FinishBytes            int      `toml:"finish_bytes"`
	FinishRows             int      `toml:"finish_rows"`
}

// Role returns the role that the user has on the nodes.
func (u *User) Role() string { return cmp.Or(u.ServerUser, u.Name) }

// RolePassword returns the password of Role, "" if it is unknown: a verifier cannot be used to log in.
func (u *User) RolePassword() Secret {
	if u.ServerPassword != "" || u.Secret.IsVerifier() {
		return u.ServerPassword
	}
	return u.Secret
}

// Pool configures the connections to PostgreSQL. Sizes are per node, user and database.
type Pool struct {
	Mode               string   `toml:"mode"`
	MaxBackends        int      `toml:"max_backends"`
	WideTransactions   int      `toml:"wide_transactions"`
	WidePerServer      int      `toml:"wide_per_server"`
	SizeMin            int      `toml:"size_min"`
	SizeMax            int      `toml:"size_max"`
	AcquireTimeout     Duration `toml:"acquire_timeout"`
	WaitingMax         int      `toml:"waiting_max"`
	ConnectTimeout     Duration `toml:"connect_timeout"`
	IdleTimeout        Duration `toml:"idle_timeout"`
	Lifetime           Duration `toml:"lifetime"`
	CheckAfter         Duration `toml:"check_after"`
	FailoverTimeout    Duration `toml:"failover_timeout"`
	FailoverWaiting    int      `toml:"failover_waiting"`
	PreparedStatements int      `toml:"prepared_statements"`
	PrepareThreshold   int      `toml:"prepare_threshold"`
}

// Limits bound the resources that one client or statement can take.
type Limits struct {
	MessageBytes           int      `toml:"message_bytes"`
	QueryBytes             int      `toml:"query_bytes"`
	ParserTokens           int      `toml:"parser_tokens"`
	PlanCacheEntries       int      `toml:"plan_cache_entries"`
	PreparedStatements     int      `toml:"prepared_statements"`
	FinishBytes            int      `toml:"finish_bytes"`
	FinishRows             int      `toml:"finish_rows"`
	FinishMemory           int      `toml:"finish_memory"`
	WavesAbove             int      `toml:"waves_above"`
	WaveShards             int      `toml:"wave_shards"`
	WaveShardsPerServer    int      `toml:"wave_shards_per_server"`
	MaxShards              int      `toml:"max_shards"`
	MaxScatters            int      `toml:"max_scatters"`
	ScattersWaiting        int      `toml:"scatters_waiting"`
	ScatterTimeout         Duration `toml:"scatter_timeout"`
	KeyedTables            []string `toml:"keyed_tables"`
	UserTransactions       int      `toml:"user_transactions"`
	KeyTransactions        int      `toml:"key_transactions"`
	QueryTimeout           Duration `toml:"query_timeout"`
	IdleTransactionTimeout Duration `toml:"idle_transaction_timeout"`
	ClientIdleTimeout      Duration `toml:"client_idle_timeout"`
	SlowClientBytes        int      `toml:"slow_client_bytes"`
	SlowClientsBytes       int      `toml:"slow_clients_bytes"`
	ClientWriteTimeout     Duration `toml:"client_write_timeout"`
}

// Reads says which nodes answer statements that only read.
type Reads struct {
	Mode    string   `toml:"mode"`
	LagMax  Duration `toml:"lag_max"`
	Near    []string `toml:"near"`
	Weights []string `toml:"weights"`
}

// Sequences says who has the blocks of a sequence with CACHE.
type Sequences struct {
	Blocks string `toml:"blocks"`
}

// Moves bounds the load that moving rows between shards may cause.
type Moves struct {
	CopyBytesPerSecond int `toml:"copy_bytes_per_second"`
	ReplicaLagBytes    int `toml:"replica_lag_bytes"`
}

// Placement says when a table needs another placement, and whether the coordinator changes it.
type Placement struct {
	ReferenceWritesAlarm int      `toml:"reference_writes_alarm"`
	ReferenceBytesAlarm  int      `toml:"reference_bytes_alarm"`
	Auto                 bool     `toml:"auto"`
	AutoEvery            Duration `toml:"auto_every"`
	AutoStatements       int      `toml:"auto_statements"`
	AutoBytesMax         int      `toml:"auto_bytes_max"`
}

// Streams bounds the WAL that a shard keeps for a consumer of changes, in bytes.
type Streams struct {
	RetainedAlarm int `toml:"retained_alarm"`
	RetainedMax   int `toml:"retained_max"`
}

// ServerTLS configures TLS towards the nodes. sslmode means the same as in libpq.
type ServerTLS struct {
	SSLMode  string `toml:"sslmode"`
	RootCert string `toml:"root_cert"`
	Cert     string `toml:"cert"`
	Key      string `toml:"key"`
}

// Cluster has the names that clients see, and the role for the proxy's own work.
type Cluster struct {
	Name            string `toml:"name"`
	Database        string `toml:"database"`
	ServiceUser     string `toml:"service_user"`
	ServicePassword Secret `toml:"service_password"`
}

// Shard is one primary with its replicas. Without ranges in the file, the shards own equal ranges in their order.
type Shard struct {
	Name  string `toml:"name"`
	Nodes []Node `toml:"nodes"`
}

// Node is one PostgreSQL server and database of a shard.
type Node struct {
	Host     string `toml:"host"`
	Port     int    `toml:"port"`
	Database string `toml:"database"`
	Role     string `toml:"role"`
}

// Range is the part [Start, End) of the ring of key hashes. Both have 16 hexadecimal digits. An empty End is the end
// of the ring.
type Range struct {
	Start string `toml:"start"`
	End   string `toml:"end"`
	Shard string `toml:"shard"`
}

// Tables says which column of each table is the shard key. A name without a schema is in public.
type Tables struct {
	Explicit  []string `toml:"explicit"`
	Reference []string `toml:"reference"`
	Single    []string `toml:"single"`
	Columns   []string `toml:"columns"`
	Named     []string `toml:"named"`
	Unlisted  string   `toml:"unlisted"`
}

// Catalog names the database that has the map of the cluster. With a catalog, the file has no shards, ranges and
// tables.
type Catalog struct {
	DSN       Secret `toml:"dsn"`
	StateFile string `toml:"state_file"`
}

// Gossip configures how the proxies of a cluster find each other and exchange news.
type Gossip struct {
	Listen    string   `toml:"listen"`
	Advertise string   `toml:"advertise"`
	Name      string   `toml:"name"`
	Seeds     []string `toml:"seeds"`
	Keys      []Secret `toml:"keys"`
}

// Log configures the proxy's log.
type Log struct {
	Level  string `toml:"level"`
	Format string `toml:"format"`
}

// Secret is a password or a verifier. Only Reveal returns its value.
type Secret string

const redacted = "[redacted]"

// Reveal returns the secret itself. Never log it.
func (s Secret) Reveal() string { return string(s) }

// IsVerifier reports whether s is a verifier, as PostgreSQL stores it, and not a password.
func (s Secret) IsVerifier() bool {
	return scramVerifier.MatchString(string(s)) || md5Verifier.MatchString(string(s))
}

// String hides the secret, like the methods below: no output and no log may have it.
func (s Secret) String() string { return redacted }

// GoString hides the secret from %#v.
func (s Secret) GoString() string { return redacted }

// LogValue hides the secret from slog.
func (s Secret) LogValue() slog.Value { return slog.StringValue(redacted) }

// MarshalText hides the secret from encoders.
func (s Secret) MarshalText() ([]byte, error) { return []byte(redacted), nil }

// Format hides the secret from every verb of fmt, also from %x.
func (s Secret) Format(f fmt.State, _ rune) { _, _ = f.Write([]byte(redacted)) }

// Duration is a duration in the form of Go: "250ms", "2s", "1h30m".
type Duration struct{ time.Duration }

// invalid stands for a text that is not a duration, so that Check reports it with all other problems.
const invalid time.Duration = math.MinInt64

// UnmarshalText reads a duration with its unit.
func (d *Duration) UnmarshalText(text []byte) error {
	var err error
	if d.Duration, err = time.ParseDuration(string(text)); err != nil || string(text) == "0" {
		d.Duration = invalid
	}
	return nil
}

// MarshalText writes the form that UnmarshalText reads.
func (d Duration) MarshalText() ([]byte, error) { return []byte(d.String()), nil }
