package session

import (
	"context"

	"shardproxy/proxy/clients"
	"shardproxy/proxy/cluster"
	"shardproxy/proxy/parameters"
	"shardproxy/wire"
)

// Sessions makes the sessions of a proxy.
type Sessions struct {
	*clients.Registry
	Define  Define
	Streams Streams
}

// Start greets a client that is authenticated, and runs its session. socket is the connection below TLS.
func (s *Sessions) Start(ctx context.Context, socket *wire.ClientConn, accepted *wire.Accepted, user *cluster.User) error {
	base, read, err := parameters.FromStartup(accepted.Startup.Params)
	if err != nil {
		return err
	}
	return s.Admit(ctx, socket, accepted, user, func(client *clients.Client) (clients.Session, error) {
		c := newSession(s, client)
		c.reads.Base = read
		c.branches.Home.Choose()
		if err := c.settings.LogIn(ctx, base); err != nil {
			c.Leave()
			return nil, err
		}
		return c, nil
	})
}
