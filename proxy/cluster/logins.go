package cluster

import (
	"sync"
	"sync/atomic"

	"shardproxy/proxy/backend"
	"shardproxy/router/deepsize"
)

// Logins caches, for one role, how a shard has interpreted the settings of startup messages. A login needs a shard only for settings that are new.
type Logins struct {
	mu    sync.Mutex // guards known
	known memo[*Login]
}

// Login is the settings of a startup message as a shard understood them, without application_name.
type Login struct {
	Settings *backend.Settings
	Reports  map[string]string

	named atomic.Pointer[backend.Settings] // cache of Settings plus the latest application_name: most clients send the same one
}

// WithName returns the settings with an application_name.
func (l *Login) WithName(name string) *backend.Settings {
	if s := l.named.Load(); s != nil {
		if v, _ := s.Get("application_name"); v == name {
			return s
		}
	}
	s := l.Settings.With("application_name", name)
	l.named.Store(s)
	return s
}

// LoginsMax is for how many roles or users the proxy remembers what it has learned at their logins.
const LoginsMax = 10_000

// Of returns how a shard has understood these settings. If that is not known yet, it calls ask.
func (g *Logins) Of(settings *backend.Settings, ask func() (*Login, error)) (*Login, error) {
	key := ""
	for _, e := range settings.All() {
		key += "\x00" + e.Name + "\x00" + e.Value
	}
	g.mu.Lock()
	l := g.known.of[key]
	g.mu.Unlock()
	if l != nil {
		return l, nil
	}
	l, err := ask()
	if err != nil {
		return nil, err
	}
	g.mu.Lock()
	defer g.mu.Unlock()
	g.known.put(key, l, deepsize.Of(l))
	return l, nil
}
