package cluster

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"shardproxy/proxy/backend"
	"shardproxy/topology"
	"shardproxy/topology/inspect"
	"shardproxy/wire"
)

// Dialer connects to nodes with the passwords of the users.
type Dialer struct {
	database string // the name by which clients connect
	log      *slog.Logger
	newer    sync.Map // the major versions above inspect.NewestMajor that the log has named
	means    atomic.Pointer[means]
	lookups  sync.Map // passwords of users that userQuery has found, by server user
	known    sync.Map // *reached by backend.Key
}

// reached caches facts about a node, database and role for later connections.
type reached struct {
	scram   wire.SCRAMCache
	checked atomic.Int64 // Unix time in seconds when backend.CheckSession last succeeded
	strict  atomic.Bool  // the node refuses startup parameters that it does not know, as PgBouncer does
}

// checkEvery is how long a result of backend.CheckSession is valid. After that the address may lead to another server.
const checkEvery = time.Minute

// means is what the configuration says about connecting to nodes. It is immutable.
type means struct {
	tls       *wire.ClientTLS
	timeout   time.Duration
	passwords map[string]string // server user → password
}

func meansOf(live *Live) *means {
	m := &means{tls: live.ServerTLS, timeout: live.ConnectTimeout, passwords: make(map[string]string)}
	add := func(u *User) {
		if u != nil && u.ServerPassword != "" {
			m.passwords[u.ServerUser] = u.ServerPassword
		}
	}
	add(live.UserQueryAs)
	add(live.Service)
	for _, u := range live.Users {
		add(u)
	}
	return m
}

// Found keeps the password of a user that userQuery has found. A password in the configuration goes before it: a found
// user with the same name must not take over the connections of that role.
func (d *Dialer) Found(u *User) { d.lookups.Store(u.ServerUser, u.ServerPassword) }

// knows reports whether the proxy can log in to nodes as a server user.
func (d *Dialer) knows(user string) bool {
	_, configured := d.means.Load().passwords[user]
	_, found := d.lookups.Load(user)
	return configured || found
}

func (d *Dialer) config(key backend.Key) *wire.ConnectConfig { return d.configBy(d.means.Load(), key) }

func (d *Dialer) configBy(m *means, key backend.Key) *wire.ConnectConfig {
	cfg := &wire.ConnectConfig{
		Network: "tcp", Address: key.Address, User: key.User, Database: key.Database, TLS: m.tls, Timeout: m.timeout,
		Params: map[string]string{"application_name": "shardproxy"},
	}
	if folder, port, ok := strings.Cut(key.Address, ":"); ok && strings.HasPrefix(folder, "/") {
		cfg.Network, cfg.Address = "unix", folder+"/.s.PGSQL."+port
	}
	if p, ok := m.passwords[key.User]; ok {
		cfg.Password = p
	} else if p, ok := d.lookups.Load(key.User); ok {
		cfg.Password = p.(string)
	}
	cfg.SCRAM = &d.reached(backend.Key{Address: key.Address, User: key.User}).scram // the databases of a server share their roles
	return cfg
}

func (d *Dialer) reached(key backend.Key) *reached {
	r, ok := d.known.Load(key)
	if !ok {
		r, _ = d.known.LoadOrStore(key, &reached{})
	}
	return r.(*reached)
}

// Dial connects to a node. The error is a backend.PoolerError if the address leads to a pooler, which would share our
// session with others.
func (d *Dialer) Dial(ctx context.Context, key backend.Key) (*wire.ServerConn, error) {
	cfg := d.config(key)
	r := d.reached(key)
	if key.Database != d.database && !r.strict.Load() {
		cfg.Params[topology.DatabaseSetting] = d.database
	}
	server, err := wire.Connect(ctx, cfg)
	if e := new(wire.Error); errors.As(err, &e) && e.Code == wire.CodeProtocolViolation && strings.Contains(e.Message, topology.DatabaseSetting) {
		r.strict.Store(true)
		delete(cfg.Params, topology.DatabaseSetting)
		server, err = wire.Connect(ctx, cfg)
	}
	if err != nil || time.Since(time.Unix(r.checked.Load(), 0)) < checkEvery {
		return server, err
	}
	err = backend.CheckSession(ctx, key, server, func(ctx context.Context) (*wire.ServerConn, error) { return wire.Connect(ctx, cfg) })
	if err != nil {
		_ = server.Conn.Close()
		return nil, err
	}
	r.checked.Store(time.Now().Unix())
	d.noteVersion(key, server.Params["server_version"])
	return server, nil
}

// noteVersion logs a server whose version is newer than this program, once for each major version.
func (d *Dialer) noteVersion(key backend.Key, version string) {
	var major int
	if _, err := fmt.Sscanf(version, "%d", &major); err != nil || major <= inspect.NewestMajor {
		return
	}
	if _, named := d.newer.LoadOrStore(major, true); !named {
		d.log.Warn("a server has a newer PostgreSQL than this proxy knows: upgrade shardproxy",
			"node", key.Address, "version", version, "known", inspect.NewestMajor)
	}
}

// DialWith connects to a node with further startup parameters. No pool gets such a connection.
func (d *Dialer) DialWith(ctx context.Context, key backend.Key, params map[string]string) (*wire.ServerConn, error) {
	cfg := d.config(key)
	maps.Copy(cfg.Params, params)
	return wire.Connect(ctx, cfg)
}

// Cancel asks a node to cancel what a connection of this proxy runs.
func (d *Dialer) Cancel(ctx context.Context, key backend.Key, cancel wire.CancelKey) error {
	return wire.SendCancel(ctx, d.config(key), cancel)
}
