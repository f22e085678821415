package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"shardproxy/e2e/harness"
	"shardproxy/internal/postgres"
)

// cluster is one shard and a proxy.
type cluster struct {
	dir              string
	primary, replica *postgres.Server
	proxy            *harness.Proxy
	copies           int // replicas made, which have names of their own
}

func start(ctx context.Context) (*cluster, error) {
	dir, err := harness.TempDir()
	if err != nil {
		return nil, err
	}
	c := &cluster{dir: dir}
	binaries, err := postgres.Find()
	if err != nil {
		return c, err
	}
	server := func(name string, primary *postgres.Server) (*postgres.Server, error) {
		return postgres.New(postgres.Config{
			Binaries: binaries, Name: name, Slot: name, Dir: filepath.Join(dir, name), Log: filepath.Join(dir, name+".log"), Ephemeral: true,
			Settings: map[string]string{"synchronous_commit": "on"}, Primary: primary,
		})
	}
	if c.primary, err = server("a", nil); err != nil {
		return c, err
	}
	if err := errors.Join(c.primary.Init(ctx), c.primary.Start(ctx)); err != nil {
		return c, err
	}
	for _, sql := range []string{"CREATE ROLE app LOGIN PASSWORD 'app'", "CREATE DATABASE app OWNER app"} {
		if err := exec(ctx, c.primary.DSN("postgres"), sql); err != nil {
			return c, err
		}
	}
	if c.replica, err = server("b", c.primary); err != nil {
		return c, err
	}
	if err := errors.Join(c.replica.Clone(ctx), c.replica.Start(ctx)); err != nil {
		return c, err
	}
	binary, err := harness.Build(ctx, dir)
	if err != nil {
		return c, err
	}
	at, err := harness.FreeAddresses()
	if err != nil {
		return c, err
	}
	config := "[[users]]\nname = \"app\"\nsecret = \"app\"\n[[shards]]\nname = \"s1\"\n"
	for _, n := range []struct {
		server *postgres.Server
		role   string
	}{{c.primary, "primary"}, {c.replica, "replica"}} {
		config += fmt.Sprintf("[[shards.nodes]]\nhost = %q\nport = %d\nrole = %q\n", n.server.Host(), n.server.Port(), n.role)
	}
	if c.proxy, err = harness.Serve(ctx, binary, at, config); err != nil {
		return c, err
	}
	if err := c.proxy.AwaitReady(ctx); err != nil {
		return c, err
	}
	return c, exec(ctx, c.proxy.DSN, "CREATE TABLE counters (user_id bigint PRIMARY KEY, n bigint)")
}

func exec(ctx context.Context, dsn, sql string) error {
	conn, err := pgconn.Connect(ctx, dsn)
	if err != nil {
		return err
	}
	defer conn.Close(context.WithoutCancel(ctx))
	_, err = conn.Exec(ctx, sql).ReadAll()
	return err
}

func (c *cluster) stop() (err error) {
	if c.proxy != nil {
		err = c.proxy.Stop()
	}
	for _, s := range []*postgres.Server{c.primary, c.replica} {
		if s != nil {
			err = errors.Join(err, s.StopImmediately())
		}
	}
	return errors.Join(err, os.RemoveAll(c.dir))
}

// restart starts the killed primary again.
func (c *cluster) restart(ctx context.Context) error { return c.primary.Start(ctx) }

// promote makes the replica the primary.
func (c *cluster) promote(ctx context.Context) error {
	c.primary, c.replica = c.replica, c.primary
	return exec(ctx, c.primary.DSN("postgres"), "SELECT pg_promote(false)")
}

// measure kills the primary, lets something be done about it, and waits until all works again.
func (c *cluster) measure(ctx context.Context, w *writers, then func(context.Context) error) (s sample, err error) {
	if err := await(ctx, w.next()); err != nil {
		return s, err
	}
	old, killed := c.primary, time.Now()
	if err := old.Kill(); err != nil {
		return s, err
	}
	seen := w.next()
	if err := then(ctx); err != nil {
		return s, err
	}
	conn, err := pgx.Connect(ctx, c.primary.DSN("postgres"))
	if err != nil {
		return s, err
	}
	defer conn.Close(context.WithoutCancel(ctx))
	for replica := true; replica; {
		if err := conn.QueryRow(ctx, "SELECT pg_is_in_recovery()").Scan(&replica); err != nil {
			return s, err
		}
	}
	s.server = time.Since(killed)
	if err := await(ctx, seen); err != nil {
		return s, err
	}
	s.client = w.first.Sub(killed)
	if old == c.primary {
		return s, nil
	}
	c.copies++
	return s, errors.Join(old.Follow(ctx, c.primary, fmt.Sprintf("copy%d", c.copies)), old.Start(ctx))
}
