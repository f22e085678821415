package proxy

import (
	"context"
	"errors"
	"net"
	"os"
	"syscall"

	"shardproxy/proxy/cluster"
	"shardproxy/wire"
)

// Dial returns a connection on which this process is a client of its own proxy, as the service user and without a password. It is for work that needs
// statements over all shards. No other process can reach the connection.
func (s *Server) Dial(ctx context.Context) (net.Conn, error) { return s.dialAs(ctx, nil) }

// dialAs is Dial for a user who has authenticated. nil is the service user.
func (s *Server) dialAs(ctx context.Context, user *cluster.User) (net.Conn, error) {
	ours, theirs, err := socketPair()
	if err != nil {
		return nil, err
	}
	conn := wire.NewClientConn(ours, &s.backlogs)
	go func() { // ends when the caller has sent its first packet, or closes the connection
		if !s.admitOwn(context.WithoutCancel(ctx), conn, user) {
			_ = conn.Close()
		}
	}()
	return theirs, nil
}

// admitOwn is admit for a connection of Dial.
func (s *Server) admitOwn(ctx context.Context, conn *wire.ClientConn, user *cluster.User) bool {
	accepted, err := wire.Accept(ctx, conn, &wire.AcceptConfig{})
	if err != nil {
		return false
	}
	if accepted.Cancel != nil {
		s.CancelHere(ctx, *accepted.Cancel)
		return false
	}
	if s.draining.Load() || !s.AwaitStart(ctx) {
		_ = s.refuse(conn, wire.Fatalf(wire.CodeCannotConnectNow, "the proxy is starting up or shutting down"))
		return false
	}
	if _, err := conn.Write([]byte{'R', 0, 0, 0, 8, 0, 0, 0, 0}); err != nil { // AuthenticationOk
		return false
	}
	if user == nil {
		service := s.Live().Service
		user = &cluster.User{Name: service.ServerUser, ServerUser: service.ServerUser, ServerPassword: service.ServerPassword}
	}
	return s.startSession(ctx, conn, accepted, user) == nil
}

// socketPair returns the two ends of a connection that has no address.
func socketPair() (a, b net.Conn, err error) {
	syscall.ForkLock.RLock()
	fds, err := syscall.Socketpair(syscall.AF_UNIX, syscall.SOCK_STREAM, 0)
	if err == nil {
		syscall.CloseOnExec(fds[0])
		syscall.CloseOnExec(fds[1])
	}
	syscall.ForkLock.RUnlock()
	if err != nil {
		return nil, nil, os.NewSyscallError("socketpair", err)
	}
	var ends [2]net.Conn
	var errs [2]error
	for i, fd := range fds {
		file := os.NewFile(uintptr(fd), "socket pair")
		ends[i], errs[i] = net.FileConn(file)
		_ = file.Close()
	}
	if err := errors.Join(errs[:]...); err != nil {
		for _, end := range ends {
			if end != nil {
				_ = end.Close()
			}
		}
		return nil, nil, err
	}
	return ends[0], ends[1], nil
}
