package admin

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"log/slog"
	"runtime/debug"
	"slices"
	"sync"
	"sync/atomic"
	"time"

	"shardproxy/admin/page"
	"shardproxy/changes/consumers"
	"shardproxy/internal/sleep"
	"shardproxy/operate/doctor"
	"shardproxy/proxy"
	"shardproxy/proxy/cluster/heat"
	"shardproxy/proxy/replay"
	"shardproxy/topology"
	"shardproxy/topology/catalog"
	"shardproxy/topology/gossip"
	"shardproxy/wire"
)

// Role says what a user may do in the console. Each role includes those before it.
type Role uint8

const (
	RoleNone  Role = iota // may not use the console
	RoleStats             // may read
	RoleAdmin             // may also make changes
)

func (r Role) String() string { return [...]string{"none", "stats", "admin"}[r] }

const (
	sessionsMax  = 100             // default of Config.MaxSessions: people and monitors use the console, applications do not
	statsPeriod  = time.Minute     // PgBouncer's stats_period
	farewellTime = 5 * time.Second // time for a client to read the last message when the console closes
	consolePID   = uint32(1) << 30 // the number of the console's first session; the proxy counts its own clients from 1
	database     = proxy.ConsoleDatabase
	timeLayout   = "2006-01-02 15:04:05 MST"
)

// Config is the configuration of a Console.
type Config struct {
	Version                string // of shardproxy
	AdminUsers, StatsUsers []string
	MaxSessions            int                  // sessions of the console at the same time; 0: 100
	Control                Control              // steers the proxy
	Process                Process              // the process that the console runs in
	Operator               Operator             // changes the topology; nil: it comes from the configuration file and cannot be changed
	Joiner                 Joiner               // adds shards; nil: the topology cannot be changed
	Restorer               Restorer             // brings restored shards back; nil: the topology cannot be changed
	RestorePoints          RestorePoints        // creates restore points for backups
	Mover                  Mover                // moves key ranges; nil: there is no catalog
	Peers                  func() []gossip.Peer // returns the other proxies; nil: there is no gossip
	Gossip                 Gossip               // manages the gossip keys; nil: there is no gossip
	Fences                 Fences               // checks and installs the fences of the shards; nil: the proxy does not use fences
	Uniques                Uniques              // makes unique indexes hold over all shards; nil: the proxy does not
	// HasRows reports whether a table has rows on any shard. If it is nil, a change of a table's rule is not checked.
	HasRows func(ctx context.Context, t *topology.Table) (bool, error)
	// Doctor: see doctor.Doctor; nil: there is none.
	Doctor func(ctx context.Context, care doctor.Care) ([]doctor.Finding, error)
	// Schemas: see doctor.Doctor.CompareSchemas; nil: there is none.
	Schemas   func(ctx context.Context, shards ...string) ([]doctor.SchemaDifference, error)
	Journal   *replay.Journal    // nil: the console has no access to the shards
	Consumers *consumers.Cluster // reaches the replication slots of the consumers of changes; nil: the console has no access to the shards
	Heat      *heat.Heat         // the load that the sessions have sampled; may be nil
	Gain      Gain               // measures the gain and the tables; may be nil
	Gather    heat.Gather        // asks the other proxies for their statements; nil: there is no gossip
	// AutoPlacements reads the journal of package autoplace; nil: there is no catalog.
	AutoPlacements func(ctx context.Context) ([]catalog.AutoPlacement, error)
	Log            *slog.Logger
}

// Console is the virtual database "shardproxy". It implements proxy.Console.
type Console struct {
	cfg   Config
	src   Source
	roles atomic.Pointer[map[string]Role]
	verbs []verb
	rates atomic.Pointer[[]*rates] // averages of the last full periods, the oldest first

	examiner examiner

	mu       sync.Mutex // guards the fields below
	sessions map[uint32]*session
	lastID   uint32
}

// NewConsole returns a Console that shows src.
func NewConsole(cfg Config, src Source) *Console {
	c := &Console{cfg: cfg, src: src, verbs: verbs(), sessions: make(map[uint32]*session)}
	c.rates.Store(new([]*rates))
	c.examiner = examiner{doctor: cfg.Doctor, requests: make(chan struct{}, 1)}
	c.SetRoles(cfg.AdminUsers, cfg.StatsUsers)
	c.cfg.MaxSessions = cmp.Or(cfg.MaxSessions, sessionsMax)
	if c.cfg.Heat == nil {
		c.cfg.Heat = new(heat.Heat)
	}
	return c
}

// SetRoles sets who may use the console. It also applies to sessions that are open.
func (c *Console) SetRoles(admins, stats []string) {
	roles := make(map[string]Role, len(admins)+len(stats))
	for _, u := range stats {
		roles[u] = RoleStats
	}
	for _, u := range admins {
		roles[u] = RoleAdmin
	}
	c.roles.Store(&roles)
}

func (c *Console) role(user string) Role { return (*c.roles.Load())[user] }

// Run takes a sample each minute for the averages of SHOW STATS, until ctx ends. Without Run, the averages are those
// since the start of the proxy. Run also runs the doctor when the web page asks for it.
func (c *Console) Run(ctx context.Context) error {
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { c.examiner.run(ctx, c.cfg.Log) })
	last, at := c.src.Counters(), time.Now()
	for now := range sleep.Ticks(ctx, statsPeriod) {
		counters := c.src.Counters()
		c.addRates(ratesOf(last, counters, now.Sub(at)))
		last, at = counters, now
	}
	return ctx.Err()
}

// addRates appends the averages of a period, and drops those that the web page no longer shows.
func (c *Console) addRates(r *rates) {
	old := *c.rates.Load()
	c.rates.Store(new(slices.Concat(old[max(len(old)+1-page.Minutes, 0):], []*rates{r})))
}

// Serve runs the session of a client that has been authenticated and has got AuthenticationOk. It returns when the
// client leaves, or when ctx ends; then the client gets the error 57P01. It does not close the connection.
func (c *Console) Serve(ctx context.Context, client *wire.Stream, startup *wire.Startup) (err error) {
	s, refusal := c.admit(client, startup)
	if refusal != nil {
		return tell(client, refusal)
	}
	defer c.leave(s)
	stop := context.AfterFunc(ctx, func() {
		_ = client.Conn().SetReadDeadline(time.Unix(1, 0)) // wakes a blocked read; a write may still end
		_ = client.Conn().SetWriteDeadline(time.Now().Add(farewellTime))
	})
	defer stop()
	defer func() {
		if r := recover(); r != nil {
			c.cfg.Log.Error("panic in the admin console", "session", s.id, "panic", r, "stack", string(debug.Stack()))
			err = tell(client, wire.Fatalf(wire.CodeInternalError, "internal error in console session %d", s.id))
		}
	}()
	return s.run(ctx)
}

// tell appends e to the output, sends all of it, and returns e.
func tell(client *wire.Stream, e *wire.Error) error {
	client.SetAppended(e.Append(client.Append()))
	_ = client.Flush() // the session ends in any case
	return e
}

// admit registers a session if its user may use the console.
func (c *Console) admit(client *wire.Stream, startup *wire.Startup) (*session, *wire.Error) {
	if c.role(startup.User()) == RoleNone {
		return nil, wire.Fatalf(wire.CodeInsufficientPrivilege, "permission denied for database \"%s\"", database).
			WithDetail("User \"%s\" is neither an admin nor a stats user of the console.", startup.User()).
			WithHint("An administrator of the proxy can list the user under [admin] as users or stats_users.")
	}
	c.mu.Lock()
	defer c.mu.Unlock()
	if len(c.sessions) >= c.cfg.MaxSessions {
		return nil, wire.Fatalf(wire.CodeTooManyConnections, "too many connections to the console").
			WithHint("It takes %d at a time.", c.cfg.MaxSessions)
	}
	for {
		c.lastID = (c.lastID + 1) % consolePID
		if _, taken := c.sessions[consolePID+c.lastID]; !taken {
			break
		}
	}
	s := newSession(c, client, startup, consolePID+c.lastID)
	c.sessions[s.id] = s
	return s, nil
}

func (c *Console) leave(s *session) {
	c.mu.Lock()
	defer c.mu.Unlock()
	delete(c.sessions, s.id)
}

// clients returns the clients of the proxy and those of the console, sorted by ID.
func (c *Console) clients() []proxy.ClientInfo {
	list := c.src.Clients()
	c.mu.Lock()
	for _, s := range c.sessions {
		list = append(list, s.info())
	}
	c.mu.Unlock()
	slices.SortFunc(list, func(a, b proxy.ClientInfo) int { return cmp.Compare(a.ID, b.ID) })
	return list
}

// parameter is a setting that SHOW returns. Each client gets the reported ones at login.
type parameter struct {
	name, value string
	reported    bool
}

// parameters returns the settings that drivers ask for. They cannot be changed: SET is accepted but has no effect.
func (c *Console) parameters() []parameter {
	return []parameter{
		{"server_version", c.serverVersion(), true},
		{"server_encoding", "UTF8", true},
		{"client_encoding", "UTF8", true},
		{"standard_conforming_strings", "on", true},
		{"DateStyle", "ISO, MDY", true},
		{"IntervalStyle", "postgres", true},
		{"integer_datetimes", "on", true},
		{"TimeZone", "UTC", true},
		{"server_version_num", "150000", false},
		{"transaction_isolation", "read committed", false},
		{"default_transaction_read_only", "off", false},
		{"transaction_read_only", "off", false},
		{"search_path", "", false},
	}
}

func (c *Console) serverVersion() string { return fmt.Sprintf("15.0 (shardproxy %s)", c.cfg.Version) }

// cancelSecret returns a random secret for BackendKeyData.
func cancelSecret() string {
	b := make([]byte, 4)
	_, _ = rand.Read(b) // never fails
	return string(b)
}
