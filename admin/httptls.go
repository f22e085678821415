package admin

import (
	"bufio"
	"context"
	"crypto/tls"
	"io"
	"net"
	"net/http"
)

// tlsHandshake is the first byte that a client of TLS sends. No request of HTTP begins with it.
const tlsHandshake = 0x16

// eitherListener accepts TLS and plain text at one address, so that monitors go on without TLS while browsers use it.
type eitherListener struct {
	net.Listener
	config func() *tls.Config // returns nil while there is no certificate
}

func (l eitherListener) Accept() (net.Conn, error) {
	conn, err := l.Listener.Accept()
	if err != nil {
		return nil, err
	}
	return &eitherConn{Conn: conn, config: l.config}, nil
}

// eitherConn detects TLS or plain text in its first Read, which http.Server calls with a deadline and before any Write.
type eitherConn struct {
	net.Conn
	config func() *tls.Config
	stream io.ReadWriter // nil before the first byte
}

// peekedConn reads through the buffer that has its first byte.
type peekedConn struct {
	net.Conn
	buffer *bufio.Reader
}

func (c peekedConn) Read(p []byte) (int, error) { return c.buffer.Read(p) }

func (c *eitherConn) Read(p []byte) (int, error) {
	if c.stream == nil {
		peeked := peekedConn{c.Conn, bufio.NewReader(c.Conn)}
		c.stream = peeked
		first, err := peeked.buffer.Peek(1)
		if err != nil {
			return 0, err
		}
		if config := c.config(); config != nil && first[0] == tlsHandshake {
			c.stream = tls.Server(peeked, config)
		}
	}
	return c.stream.Read(p)
}

func (c *eitherConn) Write(p []byte) (int, error) { return c.stream.Write(p) }

type connKey struct{}

// acceptTLS makes a server accept both TLS and plain text, and returns the listener to serve. It sets Request.TLS for requests over TLS.
func acceptTLS(server *http.Server, listener net.Listener, config func() *tls.Config) net.Listener {
	next := server.Handler
	server.ConnContext = func(ctx context.Context, conn net.Conn) context.Context {
		return context.WithValue(ctx, connKey{}, conn)
	}
	server.Handler = http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
		if conn, ok := r.Context().Value(connKey{}).(*eitherConn).stream.(*tls.Conn); ok {
			r = r.WithContext(r.Context()) // a copy
			r.TLS = new(conn.ConnectionState())
		}
		next.ServeHTTP(w, r)
	})
	return eitherListener{listener, config}
}
