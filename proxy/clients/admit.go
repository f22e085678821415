package clients

import (
	"context"
	"crypto/rand"
	"strings"
	"time"

	"shardproxy/proxy/cluster"
	"shardproxy/wire"
)

// Admit registers a client that is authenticated, and runs the session that logIn makes for it. socket is the connection below TLS.
// logIn writes the ParameterStatus messages of the greeting.
func (s *Registry) Admit(
	ctx context.Context, socket *wire.ClientConn, accepted *wire.Accepted, user *cluster.User, logIn func(*Client) (Session, error),
) error {
	conn, startup := accepted.Conn, accepted.Startup
	if err := wire.JoinLoop(conn, s.cluster.Pools.Loop); err != nil {
		return err
	}
	c := New(s.cluster, conn, user)
	c.started, c.application, c.tls, c.OffersTLS = time.Now(), strings.Clone(startup.Params["application_name"]), startup.TLS, startup.OffersTLS
	secret := make([]byte, 4)
	if startup.Minor >= 2 {
		secret = make([]byte, 32)
	}
	_, _ = rand.Read(secret) // never fails
	c.Key.Secret = string(secret)
	if err := s.add(c, s.cluster.Live().MaxClients); err != nil {
		return err
	}
	s.cluster.Stats.Clients.Add(1)
	c.Routes = s.cluster.RoutesFor(user)
	var err error
	if c.session, err = logIn(c); err != nil {
		s.remove(c)
		if c.killed.Load() != nil {
			return ErrShuttingDown()
		}
		return err
	}
	out := append(c.Out.Append(), 'K', 0, 0, 0, byte(8+len(c.Key.Secret)))
	out = append(out, byte(c.Key.PID>>24), byte(c.Key.PID>>16), byte(c.Key.PID>>8), byte(c.Key.PID))
	out = append(out, c.Key.Secret...)
	c.Out.SetAppended(wire.AppendReadyForQuery(out, 'I'))
	s.start(ctx, c, socket)
	return nil
}
