package proxy

import (
	"context"
	"crypto/rand"
	"errors"
	"io"
	"net"
	"strings"
	"time"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/cluster"
	"shardproxy/proxy/session"
	"shardproxy/topology"
	"shardproxy/wire"
)

// admit brings a connection to the point where its session may run. nil: there is nothing more to do.
func (s *Server) admit(ctx context.Context, conn *wire.ClientConn) *Session {
	log := s.Config.Log.With("client", conn.RemoteAddr().String())
	if n := s.unauthenticated.Add(1); int(n) > s.Live().MaxUnauthenticated {
		s.unauthenticated.Add(-1)
		_, _ = conn.Write(wire.Fatalf(wire.CodeTooManyConnections, "too many connections that are not logged in yet").Append(nil))
		return nil
	}
	accepted, user, shard, err := s.authenticate(s.consoles, conn)
	s.unauthenticated.Add(-1)
	if err != nil {
		if err != io.EOF {
			log.Info("login failed", "error", err)
		}
		return nil
	}
	if user == nil { // a cancel request: done
		return nil
	}
	if s.isConsole(accepted.Startup) {
		if err := s.Console.Serve(s.consoles, wire.NewStream(accepted.Conn), accepted.Startup); err != nil {
			log.Debug("console session ended", "error", err)
		}
		return nil
	}
	if shard != "" || replicates(accepted.Startup) {
		if err := s.serveChanges(conn, accepted, user, shard); err != nil {
			log.Info("connection for changes ended", "error", err)
		}
		conn.Finish(backend.Farewell)
		return nil
	}
	c, err := s.newSession(ctx, accepted.Conn, accepted.Startup, user)
	if err != nil {
		var e *wire.Error
		if !errors.As(err, &e) {
			e = wire.Errorf(wire.CodeCannotConnectNow, "%v", err)
		}
		e.Severity, e.SeverityText = wire.SeverityFatal, ""
		log.Info("login failed", "error", s.refuse(accepted.Conn, e))
		return nil
	}
	return c
}

// isConsole says whether a client wants the console.
func (s *Server) isConsole(startup *wire.Startup) bool {
	db := startup.Database()
	return s.Console != nil && db != s.Config.Database && (db == ConsoleDatabase || db == PgBouncerDatabase)
}

// refuse tells a client that is not logged in why not.
func (s *Server) refuse(conn net.Conn, e *wire.Error) error {
	_, _ = conn.Write(e.Append(nil))
	s.Stats.Failed(e.Code)
	return e
}

// authenticate finds out who the client is. A client that only wants to cancel has no user. shard is the one that the name of the database ends with, as in app@s1.
func (s *Server) authenticate(ctx context.Context, conn net.Conn) (_ *wire.Accepted, _ *cluster.User, shard string, _ error) {
	live := s.Live()
	accepted, err := wire.Accept(ctx, conn, &live.Accept)
	if err != nil {
		return nil, nil, "", err
	}
	conn = accepted.Conn
	if accepted.Cancel != nil {
		s.Cancel(ctx, *accepted.Cancel)
		return nil, nil, "", nil
	}
	startup := accepted.Startup
	if name, ok := strings.CutPrefix(startup.Database(), s.Config.Database+"@"); ok && name != "" {
		shard, startup.Params["database"] = name, s.Config.Database // so that the access rules of the database hold
	}
	if !s.isConsole(startup) && !s.AwaitStart(ctx) {
		return nil, nil, "", s.refuse(conn, wire.Fatalf(wire.CodeCannotConnectNow, "the database system is starting up").
			WithDetail("No shard has answered yet."))
	}
	method, ok := live.Access.Match(startup, conn.RemoteAddr())
	if !ok {
		return nil, nil, "", s.refuse(conn, wire.RejectionError(startup, conn.RemoteAddr()))
	}
	user, known, err := s.lookup(ctx, live, startup.User())
	if err != nil {
		s.Config.Log.Error("auth query failed", "error", err)
		return nil, nil, "", s.refuse(conn, wire.Fatalf(wire.CodeCannotConnectNow, "cannot look up the user now"))
	}
	if err := s.auth.Load().Authenticate(ctx, conn, startup, method, secretOf(user), known); err != nil {
		return nil, nil, "", err
	}
	if !known {
		return nil, nil, "", s.refuse(conn, wire.Fatalf(wire.CodeInvalidAuthorization, "role \"%s\" does not exist", startup.User()))
	}
	if startup.Database() != s.Config.Database && !s.isConsole(startup) {
		return nil, nil, "", s.refuse(conn, wire.Fatalf(wire.CodeInvalidCatalogName, "database \"%s\" does not exist", startup.Database()).
			WithHint("The databases are %s and %s.", s.Config.Database, ConsoleDatabase))
	}
	if refusal := s.Level.Refusal(); refusal != nil && !s.isConsole(startup) {
		refusal.Severity, refusal.SeverityText = wire.SeverityFatal, ""
		return nil, nil, "", s.refuse(conn, refusal)
	}
	return accepted, user, shard, nil
}

func secretOf(u *cluster.User) wire.Secret {
	if u == nil {
		return ""
	}
	return u.Secret
}

func (s *Server) lookup(ctx context.Context, live *cluster.Live, name string) (*cluster.User, bool, error) {
	if u, ok := live.Users[name]; ok {
		return u, true, nil
	}
	q := s.userQuery.Load()
	if q == nil {
		return nil, false, nil
	}
	u, ok, err := q.find(ctx, s, name)
	if ok {
		s.Dialer.Found(u)
	}
	return u, ok, err
}

// newSession registers the session and greets the client.
func (s *Server) newSession(ctx context.Context, conn net.Conn, startup *wire.Startup, user *cluster.User) (*Session, error) {
	base, read, err := startupSettings(startup.Params)
	if err != nil {
		return nil, err
	}
	if err := wire.JoinLoop(conn, s.Pools.Loop); err != nil {
		return nil, err
	}
	c := s.blankSession()
	c.Client = wire.NewStream(conn)
	c.Identity = session.Identity{
		User: user, Started: time.Now(), Application: strings.Clone(startup.Params["application_name"]), Pooling: user.Pooling, TLS: startup.TLS, OffersTLS: startup.OffersTLS,
	}
	c.Parameters.Base, c.Reads.Base = backend.NoSettings, read
	if err := s.enroll(c, startup); err != nil {
		return nil, err
	}
	c.Routes = s.RoutesFor(user)
	c.Preferred = topology.ShardID(c.ID % uint64(len(c.Routes.Snap.Shards)))
	c.Parameters.Defaults = s.Origins.Of(ctx, s.Snapshot(), user.ServerUser, s.Defaults.Load())
	c.Parameters.Apply(backend.NoSettings)
	if err := c.LogIn(ctx, base); err != nil {
		c.leave()
		s.forget(c)
		if c.Killed.Load() != nil {
			return nil, session.ErrShuttingDown()
		}
		return nil, err
	}
	out := c.Client.Append()
	for _, name := range session.Reportable {
		if value, ok := c.Parameters.Told(name); ok {
			out = wire.AppendParameterStatus(out, name, value)
		}
	}
	out = append(out, 'K', 0, 0, 0, byte(8+len(c.Key.Secret)))
	if len(c.Key.Secret) > 200 {
		panic("the cancel key does not fit its message")
	}
	out = append(out, byte(c.Key.PID>>24), byte(c.Key.PID>>16), byte(c.Key.PID>>8), byte(c.Key.PID))
	out = append(out, c.Key.Secret...)
	c.Client.SetAppended(wire.AppendReadyForQuery(out, 'I'))
	return c, nil
}

// enroll gives the session its number and cancel key, and counts it.
func (s *Server) enroll(c *Session, startup *wire.Startup) error {
	secret := make([]byte, 4)
	if startup.Minor >= 2 {
		secret = make([]byte, 32)
	}
	_, _ = rand.Read(secret) // never fails
	c.Key.Secret = string(secret)
	if s.hasty.Load() {
		return errClosing()
	}
	if err := s.sessions.add(c, s.Live().MaxClients); err != nil {
		return err
	}
	s.Stats.Clients.Add(1)
	return nil
}
