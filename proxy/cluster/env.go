package cluster

import (
	"strconv"
	"strings"
	"sync"
	"sync/atomic"

	"shardproxy/proxy/backend"
	"shardproxy/router"
	"shardproxy/router/deepsize"
	"shardproxy/topology"
)

// Defaults is what new sessions of a role begin with.
type Defaults struct {
	Params     map[string]string // values that the server has reported
	searchPath string
	Origin     *backend.Origin
	Logins     Logins
	Modules    atomic.Pointer[Modules]
}

// Envs makes the router's Envs. Equal settings get the same Env, so that their sessions share plans.
type Envs struct {
	mu        sync.Mutex // guards the fields below
	byID      memo[*router.Env]
	temporary memo[*router.Env] // of sessions with temporary objects
	last      uint64
}

// Of returns what the router needs to know of a session with these settings. bound says that the session is bound to one shard.
func (e *Envs) Of(d *Defaults, settings *backend.Settings, user string, bound bool) *router.Env {
	path, ok := settings.Get("search_path")
	if !ok {
		path = d.searchPath
	}
	standard, ok := settings.Get("standard_conforming_strings")
	if !ok {
		standard = d.Params["standard_conforming_strings"]
	}
	for _, name := range []string{"session_authorization", "role"} { // CURRENT_USER
		if as, ok := settings.Get(name); ok && as != "none" {
			user = as
		}
	}
	restricted, _ := settings.Get("restrict_nonsystem_relation_kind")
	views := !strings.Contains(restricted, "view")
	key := path + "\x00" + user + "\x00" + standard + "\x00" + strconv.FormatBool(bound) + strconv.FormatBool(views)
	return e.keep(key, func() router.Env {
		return router.Env{SearchPath: splitPath(path, user), StdStrings: standard != "off", Bound: bound, NoViews: !views}
	})
}

// Asking returns a copy of like in which a search by a unique value goes to all shards, without a look-up.
func (e *Envs) Asking(like *router.Env) *router.Env {
	return e.keep("asks "+strconv.FormatUint(like.ID, 10), func() router.Env {
		env := *like
		env.Asks = true
		return env
	})
}

// Blind is Asking for a statement that also asks all shards for a shard key that it compares with a parameter.
func (e *Envs) Blind(like *router.Env) *router.Env {
	return e.keep("blind "+strconv.FormatUint(like.ID, 10), func() router.Env {
		env := *like
		env.Asks, env.Blind = true, true
		return env
	})
}

// Holding returns a copy of like for a session with these temporary objects.
func (e *Envs) Holding(like *router.Env, t *topology.Temporaries) *router.Env {
	key := strconv.FormatUint(like.ID, 10) + " " + t.Text
	e.mu.Lock()
	defer e.mu.Unlock()
	if env, ok := e.temporary.of[key]; ok {
		return env
	}
	e.last++
	env := *like
	env.ID, env.Temporaries = e.last, t
	e.temporary.put(key, &env, deepsize.Of(&env))
	return &env
}

func (e *Envs) forgetTemporary() {
	e.mu.Lock()
	defer e.mu.Unlock()
	e.temporary = memo[*router.Env]{}
}

// keep returns the cached Env with this key, and calls made if there is none.
func (e *Envs) keep(key string, made func() router.Env) *router.Env {
	e.mu.Lock()
	defer e.mu.Unlock()
	if env, ok := e.byID.of[key]; ok {
		return env
	}
	e.last++
	fresh := made()
	fresh.ID = e.last
	env := &fresh
	e.byID.put(key, env, deepsize.Of(env))
	return env
}

// splitPath reads a search_path as SHOW prints it: names with commas between them, in quotes if necessary. user
// replaces $user.
func splitPath(path, user string) []string {
	var schemas []string
	for len(path) > 0 {
		path = strings.TrimLeft(path, " ,\t\n")
		if path == "" {
			break
		}
		var name string
		if path[0] == '"' {
			var b strings.Builder
			i := 1
			for i < len(path) {
				if path[i] == '"' {
					if i+1 < len(path) && path[i+1] == '"' {
						i++
					} else {
						break
					}
				}
				b.WriteByte(path[i])
				i++
			}
			name, path = b.String(), path[min(i+1, len(path)):]
		} else {
			i := strings.IndexByte(path, ',')
			if i < 0 {
				i = len(path)
			}
			name, path = strings.ToLower(strings.TrimSpace(path[:i])), path[i:]
		}
		if name == "$user" {
			name = user
		}
		if name != "" {
			schemas = append(schemas, name)
		}
	}
	return schemas
}
