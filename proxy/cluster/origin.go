package cluster

import (
	"context"
	"log/slog"
	"maps"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"shardproxy/proxy/backend"
	"shardproxy/topology"
)

// A session keeps the settings that it has logged in with (decision 5): ALTER ROLE … SET and similar changes concern later sessions only.
// So a session knows the defaults that it began with, its backend.Origin. On a backend that began with other defaults, the session sets the difference.

// originsAge is how long logins use what a shard has said about a role's settings.
const originsAge = 5 * time.Second

const originsMax = 20 // how many are kept for one role; further ones are read again each time

// Origins knows the settings with which connections of each role begin.
type Origins struct {
	service *backend.Service
	watch   *backend.Watch
	log     *slog.Logger

	mu     sync.Mutex                            // guards the fields below
	known  map[string]map[string]*backend.Origin // by role, and by the settings that were made for the role or the database
	byRole map[string]*roleOrigin
}

// roleOrigin is what new sessions of a role begin with.
type roleOrigin struct {
	current atomic.Pointer[Defaults]

	mu    sync.Mutex // held while a shard is asked; guards the fields below
	asked time.Time  // when a shard was last asked
	said  string     // its answer
}

// originRows is the query for settings that were made for a role (an SQL expression) in this database, or for all roles
// or databases.
func originRows(role string) string {
	return "SELECT setdatabase <> 0, setrole <> 0, setconfig::pg_catalog.text FROM pg_catalog.pg_db_role_setting" +
		" WHERE setdatabase IN (0, (SELECT oid FROM pg_catalog.pg_database WHERE datname = pg_catalog.current_database()))" +
		" AND setrole IN (0, (SELECT oid FROM pg_catalog.pg_roles WHERE rolname = " + role + ")) ORDER BY 1, 2"
}

// originValues is the query for the values with which the connection has begun, of all parameters that any role may set.
// The first column says whether a value was set for the role or the database. The system catalog cannot tell that:
// the connection may be older than its entries. Custom parameters that no extension defines are the exception: only pg_db_role_setting lists them.
func originValues(which string) string {
	return `SELECT ` + setForRole + `, pg_catalog.lower(name), pg_catalog.current_setting(name)` +
		` FROM pg_catalog.pg_settings WHERE context = 'user' AND name <> 'application_name' AND ` + which + `
	UNION ALL SELECT DISTINCT true, name, pg_catalog.current_setting(name, true)` +
		` FROM pg_catalog.pg_db_role_setting, pg_catalog.unnest(setconfig) c, pg_catalog.lower(pg_catalog.split_part(c, '=', 1)) name
	WHERE setdatabase IN (0, (SELECT oid FROM pg_catalog.pg_database WHERE datname = pg_catalog.current_database()))
	AND setrole IN (0, (SELECT oid FROM pg_catalog.pg_roles WHERE rolname = session_user))
	AND name LIKE '%.%' AND name NOT IN (SELECT pg_catalog.lower(s.name) FROM pg_catalog.pg_settings s) ORDER BY 2`
}

const setForRole = "source IN ('global', 'database', 'user', 'database user')"

// Read finds the origin of a connection by queries on it. The connection must not have changed any settings yet.
func (o *Origins) Read(role string, query func(sql string) ([][]string, error)) (*backend.Origin, error) {
	rows, err := query(originValues(setForRole))
	if err != nil {
		return nil, err
	}
	set := said(rows)
	o.mu.Lock()
	known := o.known[role][set]
	o.mu.Unlock()
	if known != nil {
		return known, nil
	}
	if rows, err = query(originValues("true")); err != nil {
		return nil, err
	}
	origin := &backend.Origin{Values: make(map[string]string, len(rows))}
	for _, row := range rows {
		origin.Values[row[1]] = row[2]
		if row[0] == "t" {
			origin.Names = append(origin.Names, row[1])
		}
	}
	o.mu.Lock()
	defer o.mu.Unlock()
	if known := o.known[role][set]; known != nil {
		return known, nil
	}
	if o.known == nil || len(o.known) >= LoginsMax {
		o.known = make(map[string]map[string]*backend.Origin)
	}
	if o.known[role] == nil {
		o.known[role] = make(map[string]*backend.Origin)
	}
	for old := range o.known[role] {
		if len(o.known[role]) < originsMax {
			break
		}
		delete(o.known[role], old)
	}
	o.known[role][set] = origin
	return origin, nil
}

// said joins rows into one string, so that answers can be compared.
func said(rows [][]string) string {
	var b strings.Builder
	for _, row := range rows {
		b.WriteString(strings.Join(row, "\x00") + "\x00")
	}
	return b.String()
}

// Outdate makes the next login of each role read its settings from a shard again.
func (o *Origins) Outdate() {
	o.mu.Lock()
	roles := slices.Collect(maps.Values(o.byRole))
	o.mu.Unlock()
	for _, r := range roles {
		r.mu.Lock()
		r.asked = time.Time{}
		r.mu.Unlock()
	}
}

// Of gives what a new session of the user begins with. It asks a shard if the last answer is older than originsAge. If
// no shard answers, the last answer stays valid.
func (o *Origins) Of(ctx context.Context, snap *topology.Snapshot, role string, fresh *Defaults) *Defaults {
	o.mu.Lock()
	r := o.byRole[role]
	if r == nil {
		if o.byRole == nil || len(o.byRole) >= LoginsMax {
			o.byRole = make(map[string]*roleOrigin)
		}
		r = &roleOrigin{}
		o.byRole[role] = r
	}
	o.mu.Unlock()
	if r.current.Load() == nil {
		r.mu.Lock()
	} else if !r.mu.TryLock() { // another login is asking
		return r.current.Load()
	}
	defer r.mu.Unlock()
	if d := r.current.Load(); d != nil && time.Since(r.asked) < originsAge {
		return d
	}
	ctx, cancel := context.WithTimeout(ctx, originTime)
	defer cancel()
	if err := o.ask(ctx, snap, r, role); err != nil {
		o.log.Warn("no shard says what sessions of a role begin with", "role", role, "error", err)
		if r.current.Load() == nil { // the settings of the service role do not apply to the client, whose backends keep their own defaults
			r.current.Store(&Defaults{Params: fresh.Params, searchPath: fresh.searchPath, Origin: &backend.Origin{}})
		}
	}
	r.asked = time.Now()
	return r.current.Load()
}

// originTime is how long a login waits for a shard's answer.
const originTime = 2 * time.Second

// ask asks the first shard whose primary is up.
func (o *Origins) ask(ctx context.Context, snap *topology.Snapshot, r *roleOrigin, role string) error {
	shard := &snap.Shards[0]
	for id := range snap.Shards {
		if o.watch.Shard(&snap.Shards[id]).View().Primary.Up() {
			shard = &snap.Shards[id]
			break
		}
	}
	var now string
	err := o.service.On(ctx, shard, func(c *backend.Conn) error {
		rows, err := c.Rows(ctx, originRows(backend.Literal(role)))
		if err != nil {
			return err
		}
		now = said(rows)
		rows, err = c.Rows(ctx, "SELECT pg_catalog.pg_conf_load_time(), pg_catalog.pg_postmaster_start_time()")
		now += said(rows)
		return err
	})
	if err != nil || now == r.said {
		return err
	}
	return o.service.OnNodeAs(ctx, role, o.watch.Primary(shard), func(c *backend.Conn) error {
		d, err := o.readDefaults(ctx, c, role)
		if err == nil {
			r.said = now
			r.current.Store(d)
		}
		return err
	})
}

// readDefaults reads what a connection of a role began with. The connection must not have changed any settings yet.
func (o *Origins) readDefaults(ctx context.Context, c *backend.Conn, role string) (*Defaults, error) {
	origin, err := o.Read(role, func(sql string) ([][]string, error) { return c.Rows(ctx, sql) })
	if err != nil {
		return nil, err
	}
	d := &Defaults{Params: maps.Clone(c.Params), searchPath: origin.Values["search_path"], Origin: origin}
	if _, reported := d.Params["in_hot_standby"]; reported {
		d.Params["in_hot_standby"] = "off" // sessions see a primary, even if the node of the map has just become a standby
	}
	return d, nil
}

// Changed reports whether connections of a role may have begun with different settings.
func (o *Origins) Changed(role string) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return len(o.known[role]) > 1
}

// logins counts the startup messages whose result is kept.
func (o *Origins) logins() (n int) {
	o.mu.Lock()
	roles := slices.Collect(maps.Values(o.byRole))
	o.mu.Unlock()
	for _, r := range roles {
		if d := r.current.Load(); d != nil {
			d.Logins.mu.Lock()
			n += len(d.Logins.known.of)
			d.Logins.mu.Unlock()
		}
	}
	return n
}
