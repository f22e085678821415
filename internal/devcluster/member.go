package devcluster

import (
	"context"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strconv"
	"strings"

	"github.com/jackc/pgx/v5"

	"shardproxy/internal/postgres"
	"shardproxy/topology"
)

// member is a PostgreSQL server of the cluster.
type member struct {
	name      string // its folder below DIR, such as "server1/primary"
	role      topology.Role
	pg        *postgres.Server
	primary   *member // the server that a replica follows; nil for a primary
	slot      string  // the replication slot of a replica on its primary
	databases []login // of a primary: the databases that it must have
}

// login is a database and its owner.
type login struct{ user, password, database string }

// accessRules let the superuser connect without a password, and all other roles with one.
const accessRules = `host all postgres 127.0.0.1/32 trust
host replication postgres 127.0.0.1/32 trust
host all all 127.0.0.1/32 scram-sha-256
`

// connectionsMax returns max_connections for a server with so many databases: each proxy has a pool for each database
// of each node.
func connectionsMax(databases int) int { return min(200+30*databases, 1200) }

// start creates the member's data if it does not exist, and starts the server.
func (m *member) start(ctx context.Context) error {
	if err := m.prepare(ctx); err != nil {
		return fmt.Errorf("server %s: %w", m.name, err)
	}
	if m.pg.PID() != 0 {
		return nil // a new primary is already running
	}
	if err := m.pg.Start(ctx); err != nil {
		return fmt.Errorf("server %s: %w", m.name, err)
	}
	return nil
}

// prepare creates the data. A file next to the data folder says that the data is complete.
// Without that file, an earlier start was killed half-way, and prepare creates the data again.
func (m *member) prepare(ctx context.Context) error {
	completeFile := m.pg.Dir() + ".complete"
	if _, err := os.Stat(completeFile); err == nil {
		return nil
	}
	if err := m.pg.EndStale(ctx); err != nil {
		return err
	}
	if err := m.pg.Remove(); err != nil {
		return err
	}
	if err := os.MkdirAll(filepath.Dir(m.pg.Dir()), 0o755); err != nil { // the account of the servers must be able to enter
		return err
	}
	var err error
	if m.role == topology.Replica {
		err = m.clone(ctx)
	} else {
		err = m.create(ctx)
	}
	if err != nil {
		return err
	}
	return os.WriteFile(completeFile, nil, 0o644)
}

// create initialises the data folder with the databases of the member, and leaves the server running.
func (m *member) create(ctx context.Context) error {
	if err := m.pg.Init(ctx); err != nil {
		return err
	}
	if err := m.pg.Start(ctx); err != nil {
		return err
	}
	var roles, grants, moves, databases []string
	seen := map[string]bool{}
	for _, l := range m.databases {
		if !seen[l.user] {
			seen[l.user] = true
			grants = append(grants, "GRANT pg_read_all_stats TO "+l.user) // only roles with this right can see which primary a replica follows
			moves = append(moves, postgres.LetMoveRows(l.user))
			roles = append(roles, fmt.Sprintf("CREATE ROLE %s LOGIN REPLICATION PASSWORD '%s'", l.user, strings.ReplaceAll(l.password, "'", "''")))
		}
		// The owner of a database also owns its schema public.
		databases = append(databases, fmt.Sprintf("CREATE DATABASE %s OWNER %s", l.database, l.user))
	}
	if err := m.exec(ctx, "postgres", slices.Concat(roles, grants)...); err != nil {
		return err
	}
	if err := m.exec(ctx, "template1", moves...); err != nil {
		return err
	}
	return m.exec(ctx, "postgres", databases...)
}

// clone makes a replica. First it drops the replication slot of an attempt that was killed.
func (m *member) clone(ctx context.Context) error {
	drop := fmt.Sprintf("SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE slot_name = '%s'", m.slot)
	if err := m.primary.exec(ctx, "postgres", drop); err != nil {
		return err
	}
	return m.pg.Clone(ctx)
}

// exec runs statements in a database as the superuser, each in a transaction of its own.
func (m *member) exec(ctx context.Context, database string, statements ...string) error {
	conn, err := pgx.Connect(ctx, m.pg.DSN(database))
	if err != nil {
		return err
	}
	defer conn.Close(context.WithoutCancel(ctx))
	for _, sql := range statements {
		if _, err := conn.Exec(ctx, sql); err != nil {
			return fmt.Errorf("%s: %w", sql, err)
		}
	}
	return nil
}

// layout creates the members of a cluster: primaries in the order of their shards, their replicas, spare primaries,
// and the catalog.
type layout struct {
	bin       postgres.Binaries
	folder    *folder
	ports     map[string]int
	ephemeral bool
}

func (l layout) members(s shape) (primaries, replicas, spares []*member, catalog *member, err error) {
	for i := range s.Servers {
		p := &member{name: fmt.Sprintf("server%d/primary", i+1)}
		for shard := range s.Shards {
			if s.serverOf(shard) == i {
				p.databases = append(p.databases, login{User, Password, s.database(shard)})
			}
		}
		if err := l.attach(p, len(p.databases)); err != nil {
			return nil, nil, nil, nil, err
		}
		primaries = append(primaries, p)
		for j := range s.Replicas {
			r := &member{
				name: fmt.Sprintf("server%d/replica%d", i+1, j+1), role: topology.Replica,
				primary: p, slot: fmt.Sprintf("replica%d", j+1),
			}
			if err := l.attach(r, len(p.databases)); err != nil {
				return nil, nil, nil, nil, err
			}
			replicas = append(replicas, r)
		}
	}
	for i := range s.Spares {
		p := &member{name: fmt.Sprintf("spare%d/primary", i+1), databases: []login{{User, Password, Database}}}
		if err := l.attach(p, 1); err != nil {
			return nil, nil, nil, nil, err
		}
		spares = append(spares, p)
	}
	catalog = &member{name: "catalog/primary", databases: []login{{catalogUser, catalogPassword, catalogDatabase}}}
	return primaries, replicas, spares, catalog, l.attach(catalog, 1)
}

// attach creates the member's server, without starting it.
func (l layout) attach(m *member, databases int) error {
	cfg := postgres.Config{
		Binaries:  l.bin,
		Name:      strings.ReplaceAll(m.name, "/", "_"),
		Dir:       l.folder.path(filepath.FromSlash(m.name)),
		Log:       l.folder.path("log", strings.ReplaceAll(m.name, "/", "-")+".log"),
		Port:      l.ports[m.name],
		Settings:  map[string]string{"max_connections": strconv.Itoa(connectionsMax(databases)), "max_prepared_transactions": strconv.Itoa(199 + databases)},
		HBA:       accessRules,
		Ephemeral: l.ephemeral,
		Slot:      m.slot,
	}
	if m.primary != nil {
		cfg.Primary = m.primary.pg
	}
	var err error
	m.pg, err = postgres.New(cfg)
	return err
}
