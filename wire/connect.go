package wire

import (
	"context"
	"crypto/tls"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"time"

	"github.com/jackc/pgx/v5/pgproto3"
)

const (
	defaultConnectTimeout = 10 * time.Second
	serverMessageMax      = 65_536 // in bytes; libpq accepts 30,000 from a server that is not authenticated yet
	noticesMax            = 1_000  // the most messages before ReadyForQuery
)

// ConnectConfig says how to connect to a node. Connect does not change it, so connections may share it.
type ConnectConfig struct {
	Network  string // "tcp" or "unix"
	Address  string // host:port, or the path of the socket
	Host     string // the name that the certificate must have; empty: the host of Address
	User     string
	Database string
	Password string
	Params   map[string]string // further parameters of the StartupMessage
	TLS      *ClientTLS        // nil: no TLS; a unix socket never uses TLS, as in libpq
	Timeout  time.Duration     // from the dial to ReadyForQuery; 0: 10 s

	// SCRAM saves a millisecond of key derivation on each further connection. It is optional.
	SCRAM *SCRAMCache
}

// ServerConn is a connection to a node, ready for a query.
type ServerConn struct {
	Conn   net.Conn          // TCP, unix or *tls.Conn; no deadline is set and nothing is read ahead
	Params map[string]string // the values of ParameterStatus
	Key    CancelKey         // zero if the server sent none
}

// Connect dials a node, logs in, and returns after the first ReadyForQuery. If the server refuses, the returned error
// wraps its *Error.
func Connect(ctx context.Context, cfg *ConnectConfig) (*ServerConn, error) {
	ctx, cancel := context.WithTimeout(ctx, cfg.timeout())
	defer cancel()
	var server *ServerConn
	err := cfg.attempt(ctx, func(conn net.Conn) (err error) {
		server, err = LogIn(conn, cfg)
		return err
	}, func(conn net.Conn) { server.Conn = conn })
	if err != nil {
		return nil, fmt.Errorf("connect to %s as %s: %w", cfg.Address, cfg.User, err)
	}
	return server, nil
}

// SendCancel asks the node to cancel the running statement of the session with this key. It returns when the node has
// handled the request. That does not mean that a statement was cancelled.
func SendCancel(ctx context.Context, cfg *ConnectConfig, key CancelKey) error {
	ctx, cancel := context.WithTimeout(ctx, cfg.timeout())
	defer cancel()
	err := cfg.attempt(ctx, func(conn net.Conn) error {
		request := &pgproto3.CancelRequest{ProcessID: key.PID, SecretKey: []byte(key.Secret)}
		if err := writeHandshake(conn, request); err != nil {
			return err
		}
		// The server sends no answer. It closes the connection after it has sent the signal.
		_, err := conn.Read(make([]byte, 1))
		if err == nil {
			return errors.New("unexpected answer to a cancel request")
		}
		if ctx.Err() != nil {
			return err
		}
		return nil // an end or a reset of the connection is what we wait for
	}, func(conn net.Conn) { _ = conn.Close() })
	if err != nil {
		return fmt.Errorf("cancel on %s: %w", cfg.Address, err)
	}
	return nil
}

func (cfg *ConnectConfig) timeout() time.Duration {
	if cfg.Timeout > 0 {
		return cfg.Timeout
	}
	return defaultConnectTimeout
}

func (cfg *ConnectConfig) mode() SSLMode {
	if cfg.Network == "unix" {
		return SSLDisable
	}
	return cfg.TLS.Mode()
}

// tlsError wraps a failure to start TLS.
type tlsError struct{ err error }

func (e *tlsError) Error() string { return "TLS: " + e.err.Error() }
func (e *tlsError) Unwrap() error { return e.err }

// attempt opens a connection as the sslmode says, and runs do on it. Some modes allow a second try: "allow" with TLS
// after the server has refused plain text, "prefer" without TLS after TLS failed or was refused. After success, keep
// gets the connection. After an error it is closed.
func (cfg *ConnectConfig) attempt(ctx context.Context, do func(net.Conn) error, keep func(net.Conn)) error {
	mode := cfg.mode()
	secure, err := cfg.once(ctx, mode != SSLDisable && mode != SSLAllow, do, keep)
	if err == nil || ctx.Err() != nil {
		return err
	}
	refusal, _ := errors.AsType[*Error](err)
	refused := refusal != nil && refusal.Code == CodeInvalidAuthorization // no pg_hba.conf entry
	_, tlsFailed := errors.AsType[*tlsError](err)
	var again error
	switch {
	case mode == SSLAllow && refused:
		_, again = cfg.once(ctx, true, do, keep)
	case mode == SSLPrefer && (tlsFailed || secure && refused):
		_, again = cfg.once(ctx, false, do, keep)
	default:
		return err
	}
	if again != nil {
		return fmt.Errorf("%w (then, by sslmode=%s: %w)", err, mode, again)
	}
	return nil
}

// once opens one connection and runs do on it. secure says whether do ran over TLS.
func (cfg *ConnectConfig) once(ctx context.Context, wantTLS bool, do func(net.Conn) error, keep func(net.Conn)) (secure bool, err error) {
	dialled, err := new(net.Dialer).DialContext(ctx, cfg.Network, cfg.Address)
	if err != nil {
		return false, err
	}
	raw := &socket{Conn: dialled}
	g, err := guardConn(ctx, raw, 0)
	if err != nil {
		_ = raw.Close()
		return false, err
	}
	conn := net.Conn(raw)
	if wantTLS {
		conn, err = cfg.startTLS(raw)
		secure = conn != raw
	}
	if err == nil {
		err = do(conn)
	}
	if err := g.release(err); err != nil {
		_ = raw.Close()
		return secure, err
	}
	keep(conn)
	return secure, nil
}

// startTLS sends an SSLRequest and starts TLS. It returns raw itself if the server has no TLS and the mode does not
// require it. It reads only the one byte of the answer in plain text. Bytes that an attacker has put after that byte
// break the TLS handshake (CVE-2021-23222).
func (cfg *ConnectConfig) startTLS(raw net.Conn) (net.Conn, error) {
	if err := writeHandshake(raw, &pgproto3.SSLRequest{}); err != nil {
		return raw, err
	}
	var answer [1]byte
	if _, err := io.ReadFull(raw, answer[:]); err != nil {
		return raw, &tlsError{noEOF(err)}
	}
	switch answer[0] {
	case 'S':
	case 'N':
		if cfg.TLS.mode == SSLPrefer {
			return raw, nil
		}
		return raw, &tlsError{fmt.Errorf("server does not support it, but sslmode=%s", cfg.TLS.mode)}
	default:
		// An ErrorResponse here is not authenticated, so its text must not be shown (CVE-2024-10977).
		return raw, &tlsError{fmt.Errorf("server answered %q to SSLRequest", answer[0])}
	}
	host := cfg.Host
	if host == "" {
		var err error
		if host, _, err = net.SplitHostPort(cfg.Address); err != nil {
			return raw, err
		}
	}
	secure := tls.Client(raw, cfg.TLS.configFor(host))
	if err := secure.Handshake(); err != nil {
		return raw, &tlsError{err}
	}
	return secure, nil
}

// LogIn sends the StartupMessage, authenticates, and reads up to ReadyForQuery.
func LogIn(conn net.Conn, cfg *ConnectConfig) (*ServerConn, error) {
	params := map[string]string{"user": cfg.User}
	if cfg.Database != "" {
		params["database"] = cfg.Database
	}
	for name, value := range cfg.Params {
		if name == "" || name == "user" || name == "database" {
			return nil, fmt.Errorf("parameter %q does not belong in Params", name)
		}
		params[name] = value
	}
	// Version 3.0, although there are newer ones: older servers and poolers fail on minor versions, and the proxy
	// needs nothing of 3.2 from a node.
	err := writeHandshake(conn, &pgproto3.StartupMessage{ProtocolVersion: pgproto3.ProtocolVersion30, Parameters: params})
	if err != nil {
		return nil, err
	}
	if err := proveIdentity(conn, cfg); err != nil {
		return nil, err
	}
	return readSession(conn)
}

// readSession reads the messages after AuthenticationOk up to ReadyForQuery.
func readSession(conn net.Conn) (*ServerConn, error) {
	server := &ServerConn{Params: make(map[string]string)}
	for range noticesMax {
		messageType, body, err := readServerMessage(conn)
		if err != nil {
			return nil, err
		}
		switch messageType {
		case 'S':
			var status pgproto3.ParameterStatus
			if err := status.Decode(body); err != nil {
				return nil, fmt.Errorf("malformed ParameterStatus: %w", err)
			}
			server.Params[status.Name] = status.Value
		case 'K':
			if len(body) < 4+cancelSecretMin || len(body) > 4+cancelSecretMax {
				return nil, fmt.Errorf("malformed BackendKeyData of %d bytes", len(body))
			}
			server.Key = CancelKey{PID: binary.BigEndian.Uint32(body), Secret: string(body[4:])}
		case 'Z':
			if len(body) != 1 || body[0] != 'I' {
				return nil, errors.New("malformed ReadyForQuery at the start of a session")
			}
			return server, nil
		default:
			return nil, fmt.Errorf("unexpected message %q at the start of a session", messageType)
		}
	}
	return nil, fmt.Errorf("no ReadyForQuery within %d messages", noticesMax)
}

// readServerMessage returns the next message that is not a notice. An ErrorResponse is returned as an *Error.
func readServerMessage(conn net.Conn) (messageType byte, body []byte, err error) {
	for range noticesMax {
		messageType, body, err := readHandshakeMessage(conn, serverMessageMax)
		if violation, ok := errors.AsType[*Error](err); ok {
			// The node broke the protocol. An *Error would look like an error that the node has sent.
			return 0, nil, errors.New(violation.Message)
		}
		if err != nil {
			return 0, nil, noEOF(err)
		}
		switch messageType {
		case 'N':
			continue
		case 'E':
			refusal, err := DecodeError(body)
			if err != nil {
				return 0, nil, err
			}
			return 0, nil, refusal
		}
		return messageType, body, nil
	}
	return 0, nil, fmt.Errorf("more than %d notices", noticesMax)
}
