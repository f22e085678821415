package main

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/url"
	"os"
	"os/user"
	"path/filepath"
	"slices"
	"strings"
	"time"

	"shardproxy/bench/usage"
	"shardproxy/e2e/apps"
	"shardproxy/e2e/harness"
)

const migrationsBegin = "<!-- written by bench/schema -migrations: begin -->"

// migrationPatience is how long an application may take to migrate, on a busy machine with many shards.
const migrationPatience = 20 * time.Minute

// migration is the command by which an application makes its schema in an empty database.
type migration struct {
	name    string
	install func(context.Context) (string, error)
	run     func(ctx context.Context, installed, dsn string) error
}

var migrations = []migration{
	{"Miniflux", apps.InstallMiniflux, func(ctx context.Context, dir, dsn string) error {
		_, err := harness.Run(ctx, migrationPatience, dir, []string{"DATABASE_URL=" + dsn}, filepath.Join(dir, "miniflux"), "-migrate")
		return err
	}},
	{"Django", apps.InstallDjango, func(ctx context.Context, python, dsn string) error {
		_, err := harness.Run(ctx, migrationPatience, "", []string{"DATABASE_URL=" + dsn}, python, "-m", "django",
			"migrate", "--run-syncdb", "--settings=guardian.testapp.testsettings")
		return err
	}},
	{"Gitea", apps.InstallGitea, migrateGitea},
}

const giteaSettings = `RUN_USER = %s
I_AM_BEING_UNSAFE_RUNNING_AS_ROOT = true
[security]
INSTALL_LOCK = true
[database]
DB_TYPE = postgres
HOST = %s
NAME = %s
USER = %s
PASSWD = %s
`

func migrateGitea(ctx context.Context, bin, dsn string) error {
	db, err := url.Parse(dsn)
	if err != nil {
		return err
	}
	me, err := user.Current()
	if err != nil {
		return err
	}
	dir, err := harness.TempDir()
	if err != nil {
		return err
	}
	defer os.RemoveAll(dir)
	password, _ := db.User.Password()
	file := filepath.Join(dir, "app.ini")
	if err := os.WriteFile(file, fmt.Appendf(nil, giteaSettings, me.Username, db.Host, strings.TrimPrefix(db.Path, "/"), db.User.Username(), password),
		0o600); err != nil {
		return err
	}
	env := []string{"PATH=" + bin + string(filepath.ListSeparator) + os.Getenv("PATH"), "HOME=" + dir, "USER=" + me.Username}
	if out, err := harness.Run(ctx, migrationPatience, dir, env, filepath.Join(bin, "gitea"), "migrate", "--config", file, "--work-path", dir); err != nil {
		return fmt.Errorf("%w\n%s", err, out)
	}
	return nil
}

// migrationsNamed returns the migrations of a list of names, separated by commas.
func migrationsNamed(names string) (list []migration, err error) {
	for name := range strings.SplitSeq(names, ",") {
		at := slices.IndexFunc(migrations, func(m migration) bool { return strings.EqualFold(m.name, name) })
		if at < 0 {
			return nil, fmt.Errorf("-migrations: %q is none of miniflux, django and gitea", name)
		}
		list = append(list, migrations[at])
	}
	return list, nil
}

// migrationCost is the CPU time of one run of a migration.
type migrationCost struct {
	plain   time.Duration
	cluster usage.Spent
}

func (c migrationCost) ratio() float64 { return float64(c.cluster.Total()) / float64(c.plain) }

// measureMigrations returns the table of the figures. A row has the run with the median ratio.
func measureMigrations(ctx context.Context, list []migration, o options) (string, error) {
	if o.binary == "" {
		dir, err := harness.TempDir()
		if err != nil {
			return "", err
		}
		defer os.RemoveAll(dir)
		if o.binary, err = harness.Build(ctx, dir); err != nil {
			return "", err
		}
	}
	table := fmt.Sprintf("| CPU time, ms | one PostgreSQL | proxy | catalog | first shard | each other shard | all, on %d shards | for each shard |\n"+
		"|---|---|---|---|---|---|---|---|\n", o.shards)
	for _, m := range list {
		installed, err := m.install(ctx)
		if err != nil {
			return "", err
		}
		migrate := func(dsn string) error { return m.run(ctx, installed, dsn) }
		costs := make([]migrationCost, o.runs)
		for i := range costs {
			if costs[i].plain, err = costOnPlain(ctx, migrate); err != nil {
				return "", fmt.Errorf("%s on one PostgreSQL: %w", m.name, err)
			}
			if costs[i].cluster, err = costOnCluster(ctx, migrate, o); err != nil {
				return "", fmt.Errorf("%s on %d shards: %w", m.name, o.shards, err)
			}
			fmt.Fprintf(os.Stderr, "%s: %.0f ms on one PostgreSQL, %.1f times that on the cluster\n", m.name, ms(costs[i].plain), costs[i].ratio())
		}
		slices.SortFunc(costs, func(a, b migrationCost) int { return cmp.Compare(a.ratio(), b.ratio()) })
		c := costs[len(costs)/2]
		table += fmt.Sprintf("| %s | %.0f | %.0f | %.0f | %.0f | %.0f | %.0f = %.1f × | %.1f × |\n",
			m.name, ms(c.plain), ms(c.cluster.Proxy), ms(c.cluster.Catalog),
			ms(c.cluster.Shards[0]), ms(c.cluster.EachOther()), ms(c.cluster.Total()), c.ratio(), c.ratio()/float64(o.shards))
	}
	return table, nil
}

// costOnPlain migrates a new PostgreSQL.
func costOnPlain(ctx context.Context, migrate func(dsn string) error) (used time.Duration, err error) {
	plain, err := harness.StartPlain(ctx)
	if err != nil {
		return 0, err
	}
	defer func() { err = errors.Join(err, plain.Stop()) }()
	all, err := usage.ReadProcesses()
	if err != nil {
		return 0, err
	}
	before := all.Server(plain.PID())
	if err := migrate(plain.DSN()); err != nil {
		return 0, err
	}
	// The backends of the application are ending. One that ends between the two steps of a look would not count at all, so the larger look is right.
	for range 2 {
		if all, err = usage.ReadProcesses(); err != nil {
			return 0, err
		}
		used = max(used, all.Server(plain.PID())-before)
	}
	return used, nil
}

// costOnCluster migrates a new cluster, which has no rule for the tables.
func costOnCluster(ctx context.Context, migrate func(dsn string) error, o options) (used usage.Spent, err error) {
	c, err := harness.StartCluster(ctx, harness.Options{Binary: o.binary, Shards: o.shards})
	if err != nil {
		return used, err
	}
	defer func() { err = errors.Join(err, c.Stop()) }()
	before, err := usage.SpentBy(c.Dev)
	if err != nil {
		return used, err
	}
	if err := migrate(c.DSN()); err != nil {
		return used, err
	}
	after, err := usage.SpentBy(c.Dev)
	if err != nil {
		return used, err
	}
	return after.Since(before), nil
}
