package main

import (
	"context"
	"errors"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"shardproxy/admin"
	"shardproxy/internal/config"
	"shardproxy/proxy"
	"shardproxy/wire"
)

// process has the configuration in use, and changes it while the proxy runs. It implements admin.Process.
//
//	RELOAD, SIGHUP ── Load, Check ──┐
//	                                ├──► apply: all live keys, or nothing
//	SET ── With (one key) ──────────┘
type process struct {
	file  string
	log   *slog.Logger
	level *slog.LevelVar

	server  *proxy.Server  // set before anything runs
	console *admin.Console // set before anything runs

	mu            sync.Mutex // held during a change
	config        atomic.Pointer[config.Config]
	tls           atomic.Pointer[wire.ServerTLS] // nil: no TLS for clients
	replaced      atomic.Pointer[func()]         // called when tls has changed
	ending        chan admin.Shutdown
	shutdownAsked context.Context // ends at the first command to shut down
	askShutdown   context.CancelFunc
}

// endingsMax is how many commands to shut down can wait. Further ones are dropped, because they say nothing new.
const endingsMax = 8

// newProcess returns a process with a configuration that has passed Check.
func newProcess(file string, c *config.Config) (*process, error) {
	p := &process{file: file, level: new(slog.LevelVar), ending: make(chan admin.Shutdown, endingsMax)}
	p.shutdownAsked, p.askShutdown = context.WithCancel(context.Background())
	p.setLevel(c)
	p.log = newLogger(c.Log, p.level)
	p.config.Store(c)
	t, err := clientTLS(&c.Listen)
	p.tls.Store(t)
	return p, err
}

func (p *process) setLevel(c *config.Config) {
	var level slog.Level
	_ = level.UnmarshalText([]byte(c.Log.Level)) // the level has passed Check
	p.level.Set(level)
}

// Reload reads the file again, and applies all live keys. After an error nothing has changed. The roles in kept go on
// with their old passwords, because no shard accepts the new ones.
func (p *process) Reload() (changed, restart, kept []string, err error) {
	p.mu.Lock()
	defer p.mu.Unlock()
	next, err := config.Load(p.file)
	if err == nil {
		err = next.Validate()
	}
	if err == nil {
		next, changed, restart = config.Merge(p.config.Load(), next)
		kept, err = p.keepPasswords(next)
	}
	if err == nil {
		err = p.apply(next, changed)
	}
	if err != nil {
		p.log.Error("the configuration cannot be read again, the former stays in force", "error", err)
		return nil, nil, nil, err
	}
	if len(kept) > 0 {
		p.log.Error("no shard takes the new password of these roles, the former stays in force", "roles", strings.Join(kept, " "))
	}
	p.log.Info("configuration read again", "changed", strings.Join(changed, " "))
	if len(restart) > 0 {
		p.log.Warn("changes of the configuration need a restart", "keys", strings.Join(restart, " "))
	}
	return changed, restart, kept, nil
}

// keepPasswords restores the old passwords in next for the roles whose new passwords no shard accepts. It returns
// these roles.
func (p *process) keepPasswords(next *config.Config) (roles []string, err error) {
	live, err := liveConfig(next, nil)
	if err != nil {
		return nil, err
	}
	untaken := p.server.Untaken(p.shutdownAsked, live)
	if len(untaken) == 0 {
		return nil, nil
	}
	keep := func(role string, password *config.Secret) {
		if former, ok := untaken[role]; ok {
			*password = config.Secret(former)
		}
	}
	next.Users = slices.Clone(next.Users)
	for i := range next.Users {
		keep(next.Users[i].Role(), &next.Users[i].ServerPassword)
	}
	keep(next.Cluster.ServiceUser, &next.Cluster.ServicePassword)
	keep(next.Auth.QueryUser, &next.Auth.QueryPassword)
	return slices.Sorted(maps.Keys(untaken)), nil
}

// Set changes one key until the next Reload.
func (p *process) Set(key, value string) error {
	p.mu.Lock()
	defer p.mu.Unlock()
	next, err := p.config.Load().With(key, value)
	switch {
	case errors.Is(err, config.ErrUnknownKey):
		return admin.ErrUnknownKey
	case errors.Is(err, config.ErrFixedKey):
		return admin.ErrFixedKey
	case errors.Is(err, config.ErrListKey):
		return admin.ErrListKey
	case err != nil:
		return err
	}
	return p.apply(next, []string{key})
}

// Settings returns the configuration in use.
func (p *process) Settings() []admin.Setting {
	var list []admin.Setting
	for _, s := range p.config.Load().Settings() {
		list = append(list, admin.Setting(s))
	}
	return list
}

// apply puts next in force. changed has the keys that differ from the configuration in use. The caller holds mu.
func (p *process) apply(next *config.Config, changed []string) error {
	toClients, err := clientTLS(&next.Listen) // always read, because the certificate may have been renewed in the same file
	if err != nil {
		return err
	}
	live, err := liveConfig(next, toClients)
	if err != nil {
		return err
	}
	p.config.Store(next)
	p.setLevel(next)
	p.tls.Store(toClients)
	if tell := p.replaced.Load(); tell != nil {
		(*tell)()
	}
	p.server.Reload(live)
	p.console.SetRoles(next.Admin.Users, next.Admin.StatsUsers)
	if slices.ContainsFunc(changed, func(key string) bool { return strings.HasPrefix(key, "server_tls.") }) {
		return p.server.Reconnect("")
	}
	return nil
}

// watchCertificates reloads the certificates for clients when their files change, until ctx ends.
func (p *process) watchCertificates(ctx context.Context) error {
	for ctx.Err() == nil {
		current, stop := context.WithCancel(ctx)
		tell := func() { stop() }
		p.replaced.Store(&tell)
		if t := p.tls.Load(); t != nil {
			_ = t.Run(current, certificatesEvery, p.reportCertificates) // ends with current
		} else {
			<-current.Done()
		}
		stop()
	}
	return ctx.Err()
}

func (p *process) reportCertificates(err error) {
	if err != nil {
		p.log.Error("TLS certificate could not be read again, the former stays in use", "error", err)
		return
	}
	p.log.Info("TLS certificate read again")
}

// Shutdown begins to end the process.
func (p *process) Shutdown(how admin.Shutdown) {
	select {
	case p.ending <- how:
	default: // enough commands are waiting
	}
	p.askShutdown()
}

var _ admin.Process = (*process)(nil)
