package proxy

import (
	"context"
	"crypto/subtle"
	"time"

	"shardproxy/internal/timelimit"
	"shardproxy/proxy/backend"
	"shardproxy/wire"
)

// The process id in a cancel key says which proxy has made it, because a load balancer may send a CancelRequest to any proxy:
//
//	0 | console | 10 bits: the proxy's tag, 0 if it has no peers | 20 bits: the session
const (
	sessionBits = 20
	sessionsMax = 1<<sessionBits - 1
	peerTagMask = 1<<10 - 1
)

// cancelTime bounds the work for one CancelRequest.
const cancelTime = 10 * time.Second

// Cancel handles a CancelRequest: it cancels what the session runs, or passes the request on to the proxy that has the
// session.
func (s *Server) Cancel(ctx context.Context, key wire.CancelKey) {
	ctx, stop := context.WithTimeout(ctx, timelimit.Of(cancelTime))
	defer stop()
	tag := key.PID >> sessionBits
	if s.CancelHere(ctx, key) {
		return
	}
	if s.Config.Elder != nil {
		s.Config.Elder(key)
	}
	if tag == 0 || tag > peerTagMask || s.Config.Peers.Forward == nil {
		return
	}
	s.Config.Peers.Forward(ctx, tag, key.PID, key.Secret)
}

// CancelHere cancels what a session of this proxy runs, or what its console runs. It is false if no session here has
// that key.
func (s *Server) CancelHere(ctx context.Context, key wire.CancelKey) bool {
	s.changes.Cancel(ctx, key)
	c := s.sessions.find(key.PID)
	if c == nil && s.Console != nil {
		s.Console.Cancel(key)
	}
	if c == nil || subtle.ConstantTimeCompare([]byte(c.Key.Secret), []byte(key.Secret)) != 1 {
		return false // two proxies may share a tag
	}
	c.InUse.Cancel(ctx)
	return true
}

// cancelAbandoned cancels what a backend still runs for a client that has gone.
func cancelAbandoned(be *backend.Conn) {
	ctx, stop := context.WithTimeout(context.Background(), time.Second)
	defer stop()
	_ = be.Cancel(ctx)
}
