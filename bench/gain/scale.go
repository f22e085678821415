package main

import (
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"slices"
	"strings"
	"sync"
	"sync/atomic"
	"syscall"
	"time"

	"github.com/jackc/pgx/v5"

	"shardproxy/bench/usage"
	"shardproxy/e2e/harness"
	"shardproxy/internal/sleep"
)

const (
	scaleBackends = 120 // pool.max_backends
	scaleUsers    = 8
	scaleRequests = 150 // of each user
	scaleReads    = 20_000
)

// figure is one measured value.
type figure struct {
	name, unit string
	value      float64
}

// scaleRun takes the music application through the work of a DBA, on one size of cluster.
type scaleRun struct {
	*harness.Cluster
	shardctl string
	conn     *pgx.Conn
	figures  []figure

	app      workload
	requests func() error // everyday ones, of all users
}

func measureScale(ctx context.Context, binary, shardctl string, shards int, start startFunc) (_ []figure, err error) {
	r := &scaleRun{shardctl: shardctl}
	err = r.timed("create the cluster", func() (err error) {
		r.Cluster, err = harness.StartCluster(ctx, harness.Options{Binary: binary, Shards: shards, Args: []string{"--spare", "1"}})
		return err
	})
	if err != nil {
		return nil, err
	}
	defer func() {
		if slow := r.Stop(); slow != nil { // to remove a thousand databases takes long, and the figures are right all the same
			fmt.Fprintln(os.Stderr, "gain:", slow)
		}
	}()
	if r.conn, err = pgx.Connect(ctx, r.DSN()); err != nil {
		return nil, err
	}
	defer r.conn.Close(ctx)
	if err := r.console(ctx, fmt.Sprint("SET pool.max_backends = ", scaleBackends), "SET limits.waves_above = 1"); err != nil {
		return nil, err
	}
	connections, err := during(ctx, r.countConnections, func() error {
		if err := r.application(ctx, start); err != nil {
			return err
		}
		return r.operate(ctx)
	})
	if r.app != nil {
		defer func() { err = errors.Join(err, r.app.stop()) }()
	}
	_, peak, failed := usage.Memory(r.Proxies[0].PID)
	r.note("most connections to all servers", "", connections)
	r.note("most memory of the proxy", "MB", float64(peak)/1e6)
	if err = errors.Join(err, failed); err == nil {
		err = r.connected(ctx)
	}
	return r.figures, err
}

// connected measures everyday statements again, when the proxy may keep connections to all shards.
func (r *scaleRun) connected(ctx context.Context) error {
	reads := r.reads(ctx, scaleReads, scaleReads)
	return errors.Join(
		r.console(ctx, fmt.Sprint("SET pool.max_backends = ", scaleBackends+2*len(r.Shards))), reads(), r.requests(),
		r.costed("with all shards connected: a request", scaleUsers*scaleRequests, r.requests),
		r.costed("with all shards connected: a read of any user", scaleReads, reads),
	)
}

// reads returns a step of so many point reads, of so many users in turn.
func (r *scaleRun) reads(ctx context.Context, count, users int) func() error {
	return func() (err error) {
		for i := 0; i < count && err == nil; i++ {
			_, err = r.conn.Exec(ctx, "SELECT email FROM users WHERE id = $1", 1+i%users)
		}
		return err
	}
}

func (r *scaleRun) note(name, unit string, value float64) {
	r.figures = append(r.figures, figure{name, unit, value})
	fmt.Fprintf(os.Stderr, "%s: %.4g %s\n", name, value, unit)
}

func (r *scaleRun) timed(name string, step func() error) error {
	began := time.Now()
	if err := step(); err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	r.note(name, "s", time.Since(began).Seconds())
	return nil
}

// costed notes the proxy's CPU time for each of so many things that a step does.
func (r *scaleRun) costed(name string, count int, step func() error) error {
	before, err := usage.CPU(r.Proxies[0].PID)
	if err = errors.Join(err, step()); err != nil {
		return fmt.Errorf("%s: %w", name, err)
	}
	after, err := usage.CPU(r.Proxies[0].PID)
	r.note(name, "µs of the proxy", float64((after-before).Microseconds())/float64(count))
	return err
}

// application installs the application, and measures its requests, except for the two that read all shards.
func (r *scaleRun) application(ctx context.Context, start startFunc) error {
	var w workload
	if err := r.timed("the application's own migration", func() (err error) { w, err = start(ctx, r.DSN(), scaleUsers); return err }); err != nil {
		return err
	}
	r.app = w
	users := newUsers(scaleUsers)
	requests := everyday(slices.DeleteFunc(w.mix(), func(r request) bool { return r.name == "search all projects" || r.name == "charts" }), scaleRequests)
	for _, s := range append(w.setUp(), requests) {
		if err := s.run(ctx, users); err != nil {
			return fmt.Errorf("set up: %w", err)
		}
	}
	r.requests = func() error { return requests.run(ctx, users) }
	return errors.Join(
		r.costed("a request of the application", scaleUsers*scaleRequests, r.requests),
		r.costed("a read of one of 8 users", scaleReads, r.reads(ctx, scaleReads, scaleUsers)),
		r.costed("a read of any user", scaleReads/20, r.reads(ctx, scaleReads/20, scaleReads)),
		r.costed("an idle second", 10, func() error { return sleep.For(ctx, 10*time.Second) }),
	)
}

// migration has 20 statements, in one transaction.
func migration() string {
	statements := []string{"CREATE TABLE versions (version int PRIMARY KEY)", "INSERT INTO versions VALUES (1)"}
	for _, name := range []string{"notes", "samples", "presets"} {
		statements = append(statements, strings.ReplaceAll(`CREATE TABLE # (id bigserial PRIMARY KEY, user_id int NOT NULL REFERENCES users, title text);
			CREATE INDEX ON # (user_id); ALTER TABLE users ADD #_count int NOT NULL DEFAULT 0; ALTER TABLE projects ADD #_at timestamptz;
			CREATE INDEX ON projects (#_at); COMMENT ON TABLE # IS 'new'`, "#", name))
	}
	return strings.Join(statements, ";")
}

// operate does the work of a DBA. It goes on after a step that fails, so that one run shows all that do.
func (r *scaleRun) operate(ctx context.Context) error {
	sql := func(text string) func() error {
		return func() error { _, err := r.conn.Exec(ctx, text); return err }
	}
	ctl := func(args ...string) func() error {
		return func() error { _, err := r.ctl(ctx, args...); return err }
	}
	spare, err := url.Parse(r.Spares[0].DSN)
	if err != nil {
		return err
	}
	longest, err := during(ctx, r.timeWrites, func() error { return r.timed("a migration of 20 statements", sql(migration())) })
	r.note("the longest UPDATE of a client meanwhile", "ms", longest)
	return errors.Join(err,
		r.withoutServer(func() error {
			return r.timed("ADD COLUMN while a server is away", sql("ALTER TABLE users ADD late int"))
		}),
		r.timed("that server catches up", func() error { return r.awaitDone(ctx) }),
		r.timed("a write of a reference table", sql("INSERT INTO versions VALUES (2)")),
		r.timed("count(*)", func() error { return r.countUsers(ctx) }),
		r.timed("restore-point", ctl("restore-point", "scale")),
		r.timed("shard add", ctl("shard", "add", "added", spare.Host+spare.Path)),
		r.timed("doctor", ctl("doctor")),
	)
}

func (r *scaleRun) countUsers(ctx context.Context) error {
	var count int
	err := r.conn.QueryRow(ctx, "SELECT count(*) FROM users WHERE late IS NULL AND presets_count = 0").Scan(&count)
	if err == nil && count != scaleUsers {
		err = fmt.Errorf("%d users, want %d", count, scaleUsers)
	}
	return err
}

// withoutServer runs a step while the last server answers no new connection, as behind a broken network.
func (r *scaleRun) withoutServer(step func() error) error {
	pid := r.Shards[len(r.Shards)-1].Primary().PID
	return errors.Join(syscall.Kill(pid, syscall.SIGSTOP), step(), syscall.Kill(pid, syscall.SIGCONT))
}

func (r *scaleRun) awaitDone(ctx context.Context) error {
	ctx, cancel := context.WithTimeout(ctx, harness.SetUpTime)
	defer cancel()
	for range sleep.Ticks(ctx, 200*time.Millisecond) {
		if out, err := r.ctl(ctx, "schema", "changes"); err != nil || !strings.Contains(out, "catching up") {
			return err
		}
	}
	return ctx.Err()
}

func (r *scaleRun) ctl(ctx context.Context, args ...string) (string, error) {
	out, err := harness.Run(ctx, harness.SetUpTime, "", nil, r.shardctl, append([]string{"--dsn", r.Proxies[0].Admin}, args...)...)
	if err != nil {
		return "", fmt.Errorf("%w\n%s", err, out)
	}
	return out, nil
}

func (r *scaleRun) console(ctx context.Context, commands ...string) error {
	conn, err := pgx.Connect(ctx, r.Proxies[0].Admin)
	if err != nil {
		return err
	}
	defer conn.Close(ctx)
	for _, command := range commands {
		if _, err := conn.Exec(ctx, command); err != nil {
			return err
		}
	}
	return nil
}

// sampler calls report with its values until that returns false.
type sampler func(ctx context.Context, report func(float64) bool) error

// during returns the highest value that a sampler reports while a step runs.
func during(ctx context.Context, sample sampler, step func() error) (highest float64, err error) {
	var sampling sync.WaitGroup
	var ended atomic.Bool
	var failed error
	sampling.Go(func() {
		failed = sample(ctx, func(value float64) bool {
			highest = max(highest, value)
			return !ended.Load() && sleep.For(ctx, 100*time.Millisecond) == nil
		})
	})
	err = step()
	ended.Store(true)
	sampling.Wait()
	return highest, errors.Join(err, failed)
}

// timeWrites is a sampler of the milliseconds that an UPDATE takes, for one user after the other.
func (r *scaleRun) timeWrites(ctx context.Context, report func(float64) bool) error {
	conn, err := pgx.Connect(ctx, r.DSN())
	if err != nil {
		return err
	}
	defer conn.Close(ctx)
	for id := 1; ; id++ {
		began := time.Now()
		if _, err := conn.Exec(ctx, "UPDATE users SET balance = balance + 1 WHERE id = $1", id); err != nil ||
			!report(float64(time.Since(began).Milliseconds())) {
			return err
		}
	}
}

// countConnections is a sampler of the connections that the servers have, beside its own.
func (r *scaleRun) countConnections(ctx context.Context, report func(float64) bool) error {
	var conns []*pgx.Conn
	defer func() {
		for _, conn := range conns {
			_ = conn.Close(ctx)
		}
	}()
	for _, shard := range slices.CompactFunc(slices.Clone(r.Shards), func(a, b harness.Shard) bool { return a.Primary().PID == b.Primary().PID }) {
		conn, err := pgx.Connect(ctx, shard.Primary().DSN)
		if err != nil {
			return err
		}
		conns = append(conns, conn)
	}
	for more := true; more; {
		sum := 0
		for _, conn := range conns {
			var n int
			if err := conn.QueryRow(ctx, "SELECT count(*) - 1 FROM pg_stat_get_activity($1) WHERE backend_type = 'client backend'", nil).Scan(&n); err != nil {
				return err
			}
			sum += n
		}
		more = report(float64(sum))
	}
	return nil
}
