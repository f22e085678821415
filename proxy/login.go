package proxy

import (
	"context"
	"errors"
	"io"
	"net"
	"strings"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/cluster"
	"shardproxy/wire"
)

// admit logs a client in, and reports whether a session now has its connection.
func (s *Server) admit(ctx context.Context, conn *wire.ClientConn) bool {
	log := s.Config.Log.With("client", conn.RemoteAddr().String())
	if n := s.unauthenticated.Add(1); int(n) > s.Live().MaxUnauthenticated {
		s.unauthenticated.Add(-1)
		_, _ = conn.Write(wire.Fatalf(wire.CodeTooManyConnections, "too many connections that are not logged in yet").Append(nil))
		return false
	}
	accepted, user, shard, err := s.authenticate(s.consoles, conn)
	s.unauthenticated.Add(-1)
	if err != nil {
		if err != io.EOF {
			log.Info("login failed", "error", err)
		}
		return false
	}
	if user == nil { // a cancel request: done
		return false
	}
	if s.isConsole(accepted.Startup) {
		if err := s.Console.Serve(s.consoles, wire.NewStream(accepted.Conn), accepted.Startup); err != nil {
			log.Debug("console session ended", "error", err)
		}
		return false
	}
	if shard != "" || replicates(accepted.Startup) {
		if err := s.serveChanges(conn, accepted, user, shard); err != nil {
			log.Info("connection for changes ended", "error", err)
		}
		conn.Finish(backend.Farewell)
		return false
	}
	if err := s.startSession(ctx, conn, accepted, user); err != nil {
		log.Info("login failed", "error", err)
		return false
	}
	return true
}

// startSession gives an authenticated client its session, or tells it why not.
func (s *Server) startSession(ctx context.Context, conn *wire.ClientConn, accepted *wire.Accepted, user *cluster.User) error {
	err := s.sessions.Start(ctx, conn, accepted, user)
	if err == nil {
		return nil
	}
	var e *wire.Error
	if !errors.As(err, &e) {
		e = wire.Errorf(wire.CodeCannotConnectNow, "%v", err)
	}
	e.Severity, e.SeverityText = wire.SeverityFatal, ""
	return s.refuse(accepted.Conn, e)
}

// isConsole says whether a client wants the console.
func (s *Server) isConsole(startup *wire.Startup) bool {
	db := startup.Database()
	return s.Console != nil && db != s.Config.Database && (db == ConsoleDatabase || db == PgBouncerDatabase)
}

// refuse sends a client the error with which its login fails.
func (s *Server) refuse(conn net.Conn, e *wire.Error) error {
	_, _ = conn.Write(e.Append(nil))
	s.Stats.Failed(e.Code)
	return e
}

// authenticate finds out who the client is. A client that only wants to cancel has no user.
// shard is the one that the name of the database ends with, as in app@s1.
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
		return nil, nil, "", s.refuse(conn, s.startingError())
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

// startingError is the error for a client that comes before Start has ended.
func (s *Server) startingError() *wire.Error {
	detail := "No shard has answered yet."
	if refusal := s.Level.Refusal(); refusal != nil {
		if s.Level.Obstacle() != "" {
			return wire.Fatalf(refusal.Code, "%s", refusal.Message).WithHint("The proxy's log and /readyz say why it does not upgrade the cluster by itself.")
		}
		detail = "The shards are getting their fences and global indexes."
	}
	return wire.Fatalf(wire.CodeCannotConnectNow, "the database system is starting up").WithDetail("%s", detail)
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
