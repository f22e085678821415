package session

import (
	"context"
	"crypto/rand"
	"maps"
	"slices"
	"strings"
	"time"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/cluster"
	"shardproxy/topology"
	"shardproxy/wire"
)

// Start registers a session for a client that is authenticated, greets the client, and runs the session. socket is the connection below TLS.
func (s *Registry) Start(ctx context.Context, socket *wire.ClientConn, accepted *wire.Accepted, user *cluster.User) error {
	conn, startup := accepted.Conn, accepted.Startup
	base, read, err := StartupSettings(startup.Params)
	if err != nil {
		return err
	}
	if err := wire.JoinLoop(conn, s.cluster.Pools.Loop); err != nil {
		return err
	}
	c := s.blankSession()
	c.attach(conn)
	c.identity = identity{
		user: user, started: time.Now(), application: strings.Clone(startup.Params["application_name"]),
		pooling: user.Pooling, tls: startup.TLS, offersTLS: startup.OffersTLS,
	}
	c.parameters.base, c.reads.base = backend.NoSettings, read
	secret := make([]byte, 4)
	if startup.Minor >= 2 {
		secret = make([]byte, 32)
	}
	_, _ = rand.Read(secret) // never fails
	c.key.Secret = string(secret)
	if err := s.add(c, s.cluster.Live().MaxClients); err != nil {
		return err
	}
	s.cluster.Stats.Clients.Add(1)
	c.routes = s.cluster.RoutesFor(user)
	c.home.shard = topology.ShardID(c.id % uint64(len(c.routes.Snap.Shards)))
	c.parameters.defaults = s.cluster.Origins.Of(ctx, s.cluster.Snapshot(), user.ServerUser, s.cluster.Defaults.Load())
	c.parameters.apply(backend.NoSettings)
	if err := c.logIn(ctx, base); err != nil {
		c.leave()
		s.remove(c)
		if c.killed.Load() != nil {
			return ErrShuttingDown()
		}
		return err
	}
	out := c.out.Append()
	for _, name := range reportable {
		if value, ok := c.parameters.lastReported(name); ok {
			out = wire.AppendParameterStatus(out, name, value)
		}
	}
	out = append(out, 'K', 0, 0, 0, byte(8+len(c.key.Secret)))
	out = append(out, byte(c.key.PID>>24), byte(c.key.PID>>16), byte(c.key.PID>>8), byte(c.key.PID))
	out = append(out, c.key.Secret...)
	c.out.SetAppended(wire.AppendReadyForQuery(out, 'I'))
	s.start(ctx, c, socket)
	return nil
}

// logIn makes the settings of the startup message the session's own.
func (s *core) logIn(ctx context.Context, base *backend.Settings) error {
	name, named := base.Get("application_name")
	checked := base.Without("application_name") // every value is valid, and many clients have their own
	l, err := s.parameters.defaults.Logins.Of(checked, func() (*cluster.Login, error) { return s.askSettings(ctx, checked) })
	if err != nil {
		return err
	}
	if named {
		name = cleanASCII(name)
	}
	s.parameters.reported, s.parameters.application = l.Reports, name
	s.parameters.base = l.WithName(name)
	s.parameters.apply(s.parameters.base)
	return nil
}

// askSettings lets a shard check the settings and say what they become.
func (s *core) askSettings(ctx context.Context, settings *backend.Settings) (*cluster.Login, error) {
	params := s.parameters.defaults.Params
	reports := make(map[string]string, len(reportable))
	for _, name := range reportable {
		if v, ok := params[name]; ok {
			reports[name] = v
		}
	}
	if len(settings.All()) == 0 {
		return &cluster.Login{Settings: settings, Reports: reports}, nil
	}
	s.parameters.apply(settings)
	l, err := s.backends.lane(ctx, s.backends.anyShard())
	if err != nil {
		if e := s.planner.errorFor(err); e != nil {
			return nil, e
		}
		return nil, err
	}
	l.silent = true // the client gets all parameters together, in the greeting
	defer func() { s.control.releaseLanes() }()
	if err := s.answers.receive(l); err != nil {
		l.conn.Broken = true
		if e := s.planner.errorFor(err); e != nil {
			return nil, e
		}
		return nil, err
	}
	names := slices.Collect(maps.Keys(reports))
	for _, e := range settings.All() {
		names = append(names, e.Name)
	}
	columns := make([]string, len(names))
	for i, name := range names {
		columns[i] = "pg_catalog.current_setting(" + topology.Literal(name) + ")"
	}
	rows, err := s.answers.run(l, "SELECT "+strings.Join(columns, ", "))
	if err != nil {
		return nil, err
	}
	for i, name := range names {
		value := rows[0][i]
		if _, ok := reports[name]; ok {
			reports[name] = value
		}
		if _, ok := settings.Get(name); ok {
			settings = settings.With(name, value)
		}
	}
	s.parameters.apply(settings)
	l.conn.Settings = s.parameters.forBackend(l.conn, settings)
	return &cluster.Login{Settings: settings, Reports: reports}, nil
}

// cleanASCII does to application_name what PostgreSQL does.
func cleanASCII(s string) string {
	b := []byte(s)
	for i, c := range b {
		if c < 32 || c > 126 {
			b[i] = '?'
		}
	}
	return string(b)
}
