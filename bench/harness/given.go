package main

import (
	"context"
	"errors"
	"fmt"
	"net"
	"os"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"shardproxy/internal/postgres"
	"shardproxy/internal/sleep"
)

const (
	givenTimeout  = 5 * time.Minute // a person may have to start the proxy meanwhile
	givenAttempt  = 5 * time.Second // a pooler without a server lets its client wait
	givenAccounts = 64              // keys to try; enough to reach each of a few shards
)

// given is a proxy that the user has started. The harness connects to it and reads its CPU time and
// memory; it never sends it a signal.
type given struct {
	host    string
	port    int
	pid     int    // 0 if there is a pidFile
	pidFile string // read when the proxy answers, so the proxy may start after the harness
}

// parseGiven reads the value of -target: name=host:port,pid or name=host:port,file.
func parseGiven(value string) (kind, error) {
	name, rest, _ := strings.Cut(value, "=")
	address, id, _ := strings.Cut(rest, ",")
	if name == "" || id == "" {
		return kind{}, errors.New("want name=host:port,pid")
	}
	host, port, err := net.SplitHostPort(address)
	if err != nil {
		return kind{}, err
	}
	g := &given{host: host}
	if g.port, err = strconv.Atoi(port); err != nil || host == "" || g.port < 1 || g.port > 65535 {
		return kind{}, fmt.Errorf("address %s needs a host and a port from 1 to 65535", address)
	}
	if strings.Contains(id, "/") {
		g.pidFile = id
	} else if g.pid, err = runningPID(id); err != nil {
		return kind{}, err
	}
	return kind{name: name, shards: 1, pools: true, given: g}, nil
}

// runningPID parses the id of a process whose CPU time can be read.
func runningPID(text string) (int, error) {
	pid, err := strconv.ParseInt(text, 10, 28) // the id of a CPU clock has no room for more
	if err != nil || pid < 1 {
		return 0, fmt.Errorf("%q is no process id (the path of a pid file has a slash)", text)
	}
	if _, err := (&process{id: int(pid)}).cpu(); err != nil {
		return 0, fmt.Errorf("there is no process %d on this machine", pid)
	}
	return int(pid), nil
}

// addGiven adds the targets of all -target flags.
func (o *options) addGiven(values []string) error {
	for _, value := range values {
		k, err := parseGiven(value)
		switch {
		case err != nil:
			return fmt.Errorf("-target %s: %w", value, err)
		case o.wants(k.name) || slices.ContainsFunc(kinds, func(own kind) bool { return own.name == k.name }):
			return fmt.Errorf("-target %s: another target has the name %s", value, k.name)
		case o.port == 0:
			return errors.New("-target needs -port: the port for the harness's PostgreSQL, to which that proxy connects")
		case o.replicas > 0:
			return errors.New("-replicas measures shardproxy alone: leave out -target")
		}
		o.targets = append(o.targets, k)
	}
	return nil
}

// attach waits until a given proxy answers, and checks that it finds the accounts on our server.
func (e *environment) attach(ctx context.Context, k kind) (*target, error) {
	at := endpoint{Host: k.given.host, Port: k.given.port, User: postgres.Superuser, Database: wholeDatabase}
	if err := e.waitForGiven(ctx, k, at); err != nil {
		return nil, err
	}
	if err := checkAccounts(ctx, at, e.server.Port()); err != nil {
		return nil, fmt.Errorf("%s: %w", k.name, err)
	}
	p := &process{name: k.name, id: k.given.pid}
	if k.given.pidFile != "" {
		text, err := os.ReadFile(k.given.pidFile)
		if err == nil {
			p.id, err = runningPID(strings.TrimSpace(string(text)))
		}
		if err != nil {
			return nil, fmt.Errorf("%s, pid file %s: %w", k.name, k.given.pidFile, err)
		}
	}
	return &target{kind: k, at: at, proxy: p}, nil
}

// waitForGiven returns once a query is answered. It prints what it waits for, and each new reason.
func (e *environment) waitForGiven(ctx context.Context, k kind, at endpoint) error {
	ctx, cancel := context.WithTimeout(ctx, givenTimeout)
	defer cancel()
	for reason := ""; ; {
		attempt, cancel := context.WithTimeout(ctx, givenAttempt)
		err := at.try(attempt)
		cancel()
		if err == nil {
			return nil
		}
		if k.given.pid != 0 {
			if _, err := runningPID(strconv.Itoa(k.given.pid)); err != nil {
				return fmt.Errorf("%s has ended: %w", k.name, err)
			}
		}
		if reason == "" {
			progress("waiting up to %s for %s at %s: it must let in user %s to database %s without a password, and connect to the same at %s:%d",
				givenTimeout, k.name, at.address(), at.User, at.Database, e.server.Host(), e.server.Port())
		}
		if reason != err.Error() {
			reason = err.Error()
			progress("%s: %s", k.name, reason)
		}
		if sleep.For(ctx, 500*time.Millisecond) != nil {
			return fmt.Errorf("%s does not answer at %s: %w", k.name, at.address(), err)
		}
	}
}

// checkAccounts demands one row for a point read, from the server at serverPort. pgbench does not look at rows.
func checkAccounts(ctx context.Context, at endpoint, serverPort int) error {
	ctx, cancel := context.WithTimeout(ctx, readyTimeout)
	defer cancel()
	conn, err := pgconn.Connect(ctx, fmt.Sprintf("postgres://%s@%s/%s?sslmode=disable", at.User, at.address(), at.Database))
	if err != nil {
		return err
	}
	defer conn.Close(ctx)
	for aid := 1; aid <= givenAccounts; aid++ {
		results, err := conn.Exec(ctx, fmt.Sprintf("SELECT current_setting('port') FROM pgbench_accounts WHERE aid = %d", aid)).ReadAll()
		switch {
		case err != nil:
			return fmt.Errorf("read account %d: %w", aid, err)
		case len(results) != 1 || len(results[0].Rows) != 1:
			return fmt.Errorf("the read of account %d does not give one row: each shard must be database %s, and the shard key pgbench_accounts.aid",
				aid, wholeDatabase)
		case string(results[0].Rows[0][0]) != strconv.Itoa(serverPort):
			return fmt.Errorf("it connects to a server with port %s, and the harness's has %d", results[0].Rows[0][0], serverPort)
		}
	}
	return nil
}
