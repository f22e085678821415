package proxy

import (
	"context"
	"time"

	"shardproxy/internal/timelimit"
	"shardproxy/proxy/clients"
	"shardproxy/wire"
)

// peerTagMask is the greatest tag of a proxy: see clients.TagShift.
const peerTagMask = 1<<10 - 1

// cancelTime bounds the work for one CancelRequest.
const cancelTime = 10 * time.Second

// Cancel handles a CancelRequest: it cancels what the session runs, or passes the request on to the proxy that has the
// session.
func (s *Server) Cancel(ctx context.Context, key wire.CancelKey) {
	ctx, stop := context.WithTimeout(ctx, timelimit.Of(cancelTime))
	defer stop()
	tag := key.PID >> clients.TagShift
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
	found, ok := s.sessions.Cancel(ctx, key)
	if !found && s.Console != nil {
		s.Console.Cancel(key)
	}
	return ok
}
