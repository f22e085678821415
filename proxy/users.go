package proxy

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/cluster"
	"shardproxy/wire"
)

// authCacheFor is how long the result of an auth query is used again, so that a burst of logins needs only one.
const authCacheFor = 5 * time.Second

// userQuery finds users that are not in the configuration. It runs on the first shard: sql gets the user's name as $1,
// and returns the name and the secret. Such a user has a role of the same name on the shards. If the secret is a
// password, the proxy uses it there, too.
type userQuery struct {
	sql     string
	as      *cluster.User
	pooling cluster.PoolMode

	mu    sync.Mutex // guards known
	known map[string]foundUser
}

// foundUser is the result for one name. user is nil if there is no such user.
type foundUser struct {
	user *cluster.User
	at   time.Time
}

// find gives the user with a name. It is false if there is none.
func (q *userQuery) find(ctx context.Context, s *Server, name string) (*cluster.User, bool, error) {
	q.mu.Lock()
	f, ok := q.known[name]
	q.mu.Unlock()
	if ok && time.Since(f.at) < authCacheFor {
		return f.user, f.user != nil, nil
	}
	f = foundUser{at: time.Now()}
	var waiter backend.Waiter
	pool := func() *backend.Pool { return s.Service.Pool(q.as.ServerUser, &s.Snapshot().Shards[0]) }
	c, err := pool().Acquire(ctx, &waiter)
	if c, err = s.Pools.Outlast(ctx, &waiter, c, err, pool); err != nil {
		return nil, false, err
	}
	f.user, err = q.ask(ctx, c, name)
	c.Pool().Release(c)
	if err != nil {
		return nil, false, err
	}
	q.mu.Lock()
	defer q.mu.Unlock()
	if q.known == nil || len(q.known) >= cluster.LoginsMax {
		q.known = make(map[string]foundUser)
	}
	q.known[name] = f
	return f.user, f.user != nil, nil
}

func (q *userQuery) ask(ctx context.Context, c *backend.Conn, name string) (*cluster.User, error) {
	rows, err := c.Rows(ctx, q.sql, name)
	switch {
	case err != nil:
		return nil, fmt.Errorf("auth query: %w", err)
	case len(rows) == 0:
		return nil, nil
	case len(rows) > 1 || len(rows[0]) != 2:
		return nil, errors.New("auth query: one row of two columns, name and secret, is needed")
	case rows[0][0] != name || rows[0][1] == "":
		return nil, nil
	}
	secret := rows[0][1]
	return &cluster.User{Name: name, Secret: wire.Secret(secret), ServerUser: name, ServerPassword: secret, Pooling: q.pooling}, nil
}
