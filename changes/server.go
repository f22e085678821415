package changes

import (
	"context"
	"crypto/rand"
	"errors"
	"fmt"
	"io"
	"net"
	"runtime/debug"
	"sync"
	"time"

	"shardproxy/changes/slots"
	"shardproxy/internal/sleep"
	"shardproxy/proxy/backend"
	"shardproxy/proxy/cluster"
	"shardproxy/topology"
	"shardproxy/topology/inspect"
	"shardproxy/wire"
)

// Server serves the consumers of one proxy.
type Server struct {
	Cluster *cluster.Cluster
	// Dial connects to this proxy, as a client that needs no password. A nil user is the service user.
	Dial func(context.Context, *cluster.User) (net.Conn, error)

	sessions sync.Map // *link by the wire.CancelKey that the client has
}

// Login says what a client that has authenticated asks for.
type Login struct {
	User        *cluster.User
	Database    string            // as the client wrote it
	Shard       string            // "": all shards
	Replication bool              // if false, the client only reads the tables of Shard, for its first copy
	Settings    map[string]string // from its startup message

	// Taken waits until all that was written to the client has left the proxy. A stream keeps no backlog: the shards keep its changes.
	Taken func() error
}

// Serve runs a session until the client leaves or ctx ends. The returned error has been sent to the client. The caller closes conn.
func (v *Server) Serve(ctx context.Context, conn net.Conn, login Login) error {
	s := &session{Login: login, server: v, cluster: v.Cluster, in: wire.NewStream(conn), out: wire.NewStream(conn)}
	defer s.close(ctx)
	defer context.AfterFunc(ctx, func() {
		_ = conn.SetReadDeadline(time.Unix(1, 0))
		_ = conn.SetWriteDeadline(time.Now().Add(backend.Farewell))
	})()
	err := safely(v.Cluster, func() error {
		if err := s.open(ctx); err != nil {
			return err
		}
		key := wire.CancelKey{PID: s.links[0].Key.PID, Secret: rand.Text()[:4]}
		v.sessions.Store(key, s.links[0])
		defer v.sessions.Delete(key)
		return s.run(ctx, key)
	})
	switch {
	case ctx.Err() != nil:
		err = wire.Errorf(wire.CodeAdminShutdown, "terminating connection due to administrator command")
	case errors.Is(err, io.EOF) && !errors.As(err, new(*linkError)):
		return nil
	}
	e := *clientError(err)
	e.Severity, e.SeverityText = wire.SeverityFatal, ""
	s.out.Write(e.Append(nil))
	_ = s.out.Flush() // the client may have gone
	return err
}

// Cancel cancels what a session runs on its first shard, if key is that of a session here.
func (v *Server) Cancel(ctx context.Context, key wire.CancelKey) {
	if found, ok := v.sessions.Load(key); ok {
		l := found.(*link)
		_ = v.Cluster.Dialer.Cancel(ctx, l.node, l.Key) // a cancel request has no answer
	}
}

// safely turns a panic of f into an error: one session must not end the process.
func safely(c *cluster.Cluster, f func() error) (err error) {
	defer func() {
		if r := recover(); r != nil {
			c.Stats.Panics.Add(1)
			c.Config.Log.Error("panic in a connection for changes", "panic", r, "stack", string(debug.Stack()))
			err = fatal(wire.Errorf(wire.CodeInternalError, "internal error in a connection for changes"))
		}
	}()
	return f()
}

// clientError returns err as a client gets it.
func clientError(err error) *wire.Error {
	if e, ok := errors.AsType[*wire.Error](err); ok {
		return e
	}
	return wire.Errorf(wire.CodeConnectionFailure, "%v", err).WithHint("Connect again: the stream goes on at the position that you have confirmed.")
}

func notice(format string, args ...any) *wire.Error {
	return &wire.Error{Code: "00000", Message: fmt.Sprintf(format, args...)}
}

// ask returns a query of a shard's primary, as the service role.
func ask(c *cluster.Cluster, shard *topology.Shard) inspect.Query {
	return func(ctx context.Context, sql string) (rows [][]string, err error) {
		ctx, cancel := context.WithTimeout(ctx, backend.ServiceTime)
		defer cancel()
		err = c.Service.On(ctx, shard, func(conn *backend.Conn) error {
			rows, err = conn.Rows(ctx, sql)
			return err
		})
		return rows, err
	}
}

// askFirst is ask for the first shard, which has the rows of package slots.
func askFirst(c *cluster.Cluster) inspect.Query {
	return ask(c, &c.Snapshot().Shards[0])
}

// peersTime is how long the other proxies get to learn that they must write markers.
const peersTime = time.Second

// install gives all shards the tables of package slots, and has all proxies write markers from now on.
func install(ctx context.Context, c *cluster.Cluster) error {
	snap := c.Snapshot()
	if snap.Schema.Streamed {
		return nil
	}
	err := each(snap.Shards[1:], func(i int) error { return slots.Install(ctx, ask(c, &snap.Shards[i+1])) })
	if err == nil {
		err = slots.Install(ctx, askFirst(c))
	}
	if errors.Is(err, slots.ErrMarkersRefused) {
		return wire.Errorf(wire.CodeInsufficientPrivilege, "%v", err).WithHint("GRANT EXECUTE ON FUNCTION pg_logical_emit_message TO PUBLIC, on each shard.")
	}
	if err != nil {
		return err
	}
	if c.Config.SchemaChanged != nil {
		c.Config.SchemaChanged()
		_ = sleep.For(ctx, peersTime) // reloadSchema reports the end of ctx
	}
	return reloadSchema(ctx, c)
}

// reloadTries is how often the schema is read, as that fails when a table is dropped at the same moment.
const reloadTries = 3

func reloadSchema(ctx context.Context, c *cluster.Cluster) (err error) {
	ctx, cancel := context.WithTimeout(ctx, backend.ServiceTime)
	defer cancel()
	for range reloadTries {
		if err = c.Schema.Reload(ctx); err == nil {
			break
		}
	}
	return err
}
