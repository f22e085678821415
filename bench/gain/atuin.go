package main

import (
	"context"
	"errors"
	"fmt"
	"net/http"
	"os/exec"
	"path/filepath"

	"shardproxy/e2e/apps"
	"shardproxy/e2e/harness"
)

const (
	atuinPassword = "a long secret"
	atuinCommands = 5   // the most that a user types between two synchronisations
	atuinPage     = 100 // records of one download, as the server recommends
)

// atuin is the server of Atuin, which synchronises the shell history of a user's computers. It is used through its API, as its client does.
type atuin struct {
	server   *harness.Application
	accounts []account
}

// account is a user of Atuin with two computers.
type account struct {
	*client
	computers [2]computer
}

// computer appends its commands to a series of records, and copies the series of the user's other computer.
type computer struct {
	host            string // a UUID
	written, copied int    // records
}

func installAtuin(ctx context.Context, dir string) (startFunc, error) {
	bin, err := apps.InstallAtuin(ctx)
	if errors.Is(err, exec.ErrNotFound) {
		err = fmt.Errorf("%w: Atuin is built from source, and cargo is not in PATH", errSkipped)
	}
	return func(ctx context.Context, dsn string, users int) (workload, error) {
		server, err := harness.StartApplication(ctx, func(host, port string) []string {
			return []string{"ATUIN_CONFIG_DIR=" + dir, "ATUIN_DB_URI=" + dsn, "ATUIN_HOST=" + host, "ATUIN_PORT=" + port, "ATUIN_OPEN_REGISTRATION=true"}
		}, filepath.Join(bin, "atuin-server"), "start")
		return &atuin{server: server, accounts: make([]account, users)}, err
	}, err
}

func (a *atuin) stop() error { return a.server.Stop() }

func (a *atuin) setUp() []step {
	return []step{{inTurn: true, do: a.signUp}, {do: a.work(0)}, {do: a.work(1)}, {do: a.work(0)}}
}

func (a *atuin) mix() []request {
	return []request{
		{"synchronise the usual computer", 65, a.work(0)},
		{"synchronise the other computer", 20, a.work(1)},
		{"synchronise without new commands", 10, func(ctx context.Context, u user) error {
			return a.accounts[u.index].synchronise(ctx, u, u.IntN(2), 0)
		}},
		{"show the account", 4, func(ctx context.Context, u user) error { return a.accounts[u.index].get(ctx, "/api/v0/me") }},
		{"log in", 1, func(ctx context.Context, u user) error { return a.openSession(ctx, u, "/login") }},
	}
}

func (a *atuin) signUp(ctx context.Context, u user) error {
	a.accounts[u.index].computers = [2]computer{{host: randomUUID(u)}, {host: randomUUID(u)}}
	return a.openSession(ctx, u, "/register")
}

// openSession signs up or logs in, and keeps the token.
func (a *atuin) openSession(ctx context.Context, u user, path string) error {
	c := newClient(a.server.URL, "")
	var answer struct{ Session string }
	err := c.call(ctx, http.MethodPost, path, object{"username": fmt.Sprint("user", u.index), "email": u.email(), "password": atuinPassword}, &answer)
	c.authorization = "Token " + answer.Session
	a.accounts[u.index].client = c
	return err
}

// work returns the action in which a user types some commands on one computer, which then synchronises.
func (a *atuin) work(on int) action {
	return func(ctx context.Context, u user) error {
		return a.accounts[u.index].synchronise(ctx, u, on, 1+u.IntN(atuinCommands))
	}
}

// synchronise asks where the series end, reads one record as the client does to check its key, uploads the new
// commands, and downloads those of the other computer.
func (a *account) synchronise(ctx context.Context, u user, on, commands int) error {
	here, there := &a.computers[on], &a.computers[1-on]
	var status struct{ Hosts map[string]map[string]int } // the last index by host and tag
	if err := a.call(ctx, http.MethodGet, "/api/v0/record", nil, &status); err != nil {
		return err
	}
	for _, c := range a.computers {
		if last, ok := status.Hosts[c.host]["history"]; ok != (c.written > 0) || ok && last != c.written-1 {
			return fmt.Errorf("the series end at %v, want %d records of %s", status.Hosts, c.written, c.host)
		}
	}
	if first := &a.computers[0]; first.written > 0 {
		if err := a.download(ctx, first, 0, 1); err != nil {
			return err
		}
	}
	if err := a.upload(ctx, u, here, commands); err != nil {
		return err
	}
	for here.copied < there.written {
		if err := a.download(ctx, there, here.copied, atuinPage); err != nil {
			return err
		}
		here.copied = min(here.copied+atuinPage, there.written)
	}
	return nil
}

func (a *account) upload(ctx context.Context, u user, from *computer, commands int) error {
	if commands == 0 {
		return nil
	}
	records := make([]object, commands)
	for i := range records {
		records[i] = object{
			"id": randomUUID(u), "host": object{"id": from.host}, "tag": "history", "version": "v0",
			"idx": from.written, "timestamp": 1_770_000_000_000_000_000 + from.written,
			"data": object{"data": "an encrypted command", "content_encryption_key": "its wrapped key"},
		}
		from.written++
	}
	return a.call(ctx, http.MethodPost, "/api/v0/record", records, nil)
}

// download reads up to count records of a series, and checks their number.
func (a *account) download(ctx context.Context, of *computer, start, count int) error {
	var records []object
	err := a.call(ctx, http.MethodGet, fmt.Sprintf("/api/v0/record/next?host=%s&tag=history&start=%d&count=%d", of.host, start, count), nil, &records)
	if want := min(count, of.written-start); err == nil && len(records) != want {
		err = fmt.Errorf("%d records of %s from index %d, want %d", len(records), of.host, start, want)
	}
	return err
}

func randomUUID(u user) string {
	return fmt.Sprintf("%08x-%04x-4%03x-8%03x-%012x", u.Uint32(), u.IntN(1<<16), u.IntN(1<<12), u.IntN(1<<12), u.Uint64()>>16)
}
