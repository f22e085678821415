package proxy

import (
	"context"
	"crypto/tls"
	"errors"
	"fmt"
	"net"

	"shardproxy/wire"
)

// CheckPassword authenticates a user of the console who has sent a password by another protocol, as a browser does. The rules
// and secrets are those of a login to the console. state is nil without TLS.
func (s *Server) CheckPassword(ctx context.Context, name, password string, from net.Addr, state *tls.ConnectionState) error {
	live := s.Live()
	startup := &wire.Startup{Params: map[string]string{"user": name, "database": ConsoleDatabase}, TLS: state != nil}
	certified := state != nil && len(state.VerifiedChains) > 0
	if certified {
		startup.PeerCN = state.VerifiedChains[0][0].Subject.CommonName
	}
	if live.Accept.RequireClientCert && !certified {
		return errors.New("connection requires a valid client certificate")
	}
	method, ok := live.Access.Match(startup, from)
	if !ok || method == wire.MethodReject {
		return wire.RejectionError(startup, from)
	}
	user, known, err := s.lookup(ctx, live, name)
	if err != nil {
		return err
	}
	if !secretOf(user).Admits(startup, method, password) || !known {
		return fmt.Errorf("authentication failed for user %q", name)
	}
	return nil
}
