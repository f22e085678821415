package harness

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"os"
	"path/filepath"

	"github.com/jackc/pgx/v5/pgconn"

	"shardproxy/internal/postgres"
)

const plainLog = "plain.log"

// Plain is one PostgreSQL server with the user and the database that the dev cluster has: app.
type Plain struct {
	dir    string
	kept   bool
	server *postgres.Server
}

// StartPlain makes and starts a server that ends with this process.
func StartPlain(ctx context.Context) (*Plain, error) { return StartPlainIn(ctx, "") }

// StartPlainIn is StartPlain with a folder like Options.Keep. A server in such a folder outlasts a killed process, until the next start there.
func StartPlainIn(ctx context.Context, keep string) (*Plain, error) {
	binaries, err := postgres.Find()
	if err != nil {
		return nil, err
	}
	dir, err := TempDir()
	if err != nil {
		return nil, err
	}
	server, err := postgres.New(postgres.Config{
		Binaries: binaries, Name: "plain",
		Dir: cmp.Or(keep, filepath.Join(dir, "plain")), Log: filepath.Join(dir, plainLog), Ephemeral: keep == "",
	})
	if err != nil {
		return nil, errors.Join(err, os.RemoveAll(dir))
	}
	p := &Plain{dir: dir, kept: keep != "", server: server}
	if err := p.init(ctx); err != nil {
		return nil, errors.Join(err, p.Stop())
	}
	return p, nil
}

func (p *Plain) init(ctx context.Context) error {
	if p.server.Initialized() {
		return p.server.Start(ctx)
	}
	if err := p.server.Init(ctx); err != nil {
		return err
	}
	if err := p.server.Start(ctx); err != nil {
		return err
	}
	conn, err := pgconn.Connect(ctx, postgres.DSN(postgres.Superuser, "", p.server.Host(), p.server.Port(), "postgres"))
	if err != nil {
		return err
	}
	defer conn.Close(ctx)
	for _, sql := range []string{"CREATE ROLE app LOGIN PASSWORD 'app'", "CREATE DATABASE app OWNER app"} {
		if _, err := conn.Exec(ctx, sql).ReadAll(); err != nil {
			return fmt.Errorf("%s: %w", sql, err)
		}
	}
	return nil
}

// DSN of the user and database app.
func (p *Plain) DSN() string {
	return postgres.DSN("app", "app", p.server.Host(), p.server.Port(), "app")
}

// PID returns that of the postmaster.
func (p *Plain) PID() int { return p.server.PID() }

// Stop ends the server and removes its data, unless they are kept.
func (p *Plain) Stop() error {
	if p.kept {
		return errors.Join(p.server.Stop(), os.RemoveAll(p.dir))
	}
	return errors.Join(p.server.StopImmediately(), os.RemoveAll(p.dir))
}
