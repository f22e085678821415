package backend

import (
	"context"
	"crypto/rand"
	"fmt"
	"strconv"
	"strings"
	"time"

	"shardproxy/wire"
)

// A node may be reached through something in between: a load balancer, the proxy of a hosting service, a pooler. That
// works as long as each session keeps what it has set. A pooler in transaction mode gives one server session to
// different clients in turn, a transaction each. One client would then work with the search_path, role or prepared
// statements of another.

const (
	// secondTime is how long CheckSession waits for the second connection. A pooler in session mode may have no
	// session left for it.
	secondTime = time.Second
	// poolerRounds is how often the sessions are compared. On a busy pooler another client may take a session between
	// two questions, so one comparison may miss the pooler.
	poolerRounds = 4
	// sessionTokenSetting holds a random token, by which CheckSession recognises a server session.
	sessionTokenSetting = "shardproxy.session"
)

// PoolerError says that the node is a pooler that gives one server session to several clients in turn.
type PoolerError struct{ Refusal *wire.Error }

func (e *PoolerError) Error() string { return e.Refusal.Error() + ". " + e.Refusal.Hint }
func (e *PoolerError) Unwrap() error { return e.Refusal }

// CheckSession returns a PoolerError if a new connection does not keep what its session sets.
// Where the connection leads to the server itself, the server's process ID matches the one of the login, which costs one short query.
// Otherwise CheckSession sets a token in the session and compares it with another connection, which second makes.
func CheckSession(ctx context.Context, key Key, server *wire.ServerConn, second func(context.Context) (*wire.ServerConn, error)) error {
	ctx, cancel := context.WithTimeout(ctx, proofTime)
	defer cancel()
	c := alone(server)
	defer c.Rest()
	rows, err := c.Rows(ctx, "SELECT pg_catalog.pg_backend_pid()")
	if err != nil {
		return err
	}
	if len(rows) == 1 && rows[0][0] == strconv.FormatUint(uint64(server.Key.PID), 10) {
		return nil
	}
	token := rand.Text()
	if _, err := c.Rows(ctx, "SELECT pg_catalog.set_config('"+sessionTokenSetting+"', '"+token+"', false)"); err != nil {
		return err
	}
	limited, cancel := context.WithTimeout(ctx, secondTime)
	defer cancel()
	var other *Conn
	if server, err := second(limited); err == nil {
		other = alone(server)
		defer other.close()
	}
	for range poolerRounds {
		for range 2 { // if each connection asked once per round, a pooler that hands out sessions in turn would give each its own, and stay unnoticed
			if has, err := c.hasToken(ctx, token); err != nil || !has {
				return orPooler(err, key)
			}
		}
		if other == nil || other.Broken {
			continue
		}
		if has, err := other.hasToken(limited, token); err == nil && has {
			return orPooler(nil, key)
		}
	}
	_, err = c.Rows(ctx, "SELECT pg_catalog.set_config('"+sessionTokenSetting+"', '', false)")
	return err
}

// hasToken reports whether the server session that answers has the token.
func (c *Conn) hasToken(ctx context.Context, token string) (bool, error) {
	rows, err := c.Rows(ctx, "SELECT pg_catalog.current_setting('"+sessionTokenSetting+"', true)")
	return len(rows) == 1 && rows[0][0] == token, err
}

func orPooler(err error, key Key) error {
	if err != nil {
		return err
	}
	refusal := wire.Errorf(wire.CodeObjectNotInPrerequisite,
		"%s is a pooler that shares sessions between transactions: settings of one client would be another's", key.Address)
	return &PoolerError{refusal.WithHint("%s", directly(key))}
}

// directly returns a hint how to reach the node without its pooler.
func directly(key Key) string {
	host, _, _ := strings.Cut(key.Address, ":")
	name, domain, _ := strings.Cut(host, ".")
	switch {
	case strings.HasSuffix(name, "-pooler"): // Neon
		return fmt.Sprintf("Name the node by its direct address: the host is %s.%s.", strings.TrimSuffix(name, "-pooler"), domain)
	case strings.HasSuffix(host, ".supabase.com"), strings.HasSuffix(host, ".supabase.co"):
		return "Name the node by its direct address: port 5432 of db.PROJECT.supabase.co."
	}
	return "Name the node by the address of PostgreSQL itself (of PgBouncer, that is host and port in its section [databases]), " +
		"or set pool_mode = session there."
}
