package e2e

import (
	"context"
	"fmt"
	"math/rand/v2"
	"os/exec"
	"path/filepath"
	"regexp"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"shardproxy/e2e/harness"
	"shardproxy/internal/pgtest"
)

const shopWallets = 30

// shop is a schema whose writers keep rules that span shards: the wallets add up to 0, each order has its delivery, and there is one baton.
type shop struct {
	commits [3]atomic.Int64 // of each writer
	stop    func()
}

// openShop creates the schema, and starts its writers.
func openShop(t *testing.T, dsn string) *shop {
	t.Helper()
	admin := connect(t, dsn)
	admin.must(t, "CREATE SCHEMA shop")
	t.Cleanup(func() { admin.must(t, "DROP SCHEMA shop CASCADE") })
	admin.must(t, "CREATE TABLE shop.wallets (user_id bigint PRIMARY KEY, balance bigint NOT NULL)")
	admin.must(t, "CREATE TABLE shop.orders (id bigint PRIMARY KEY, user_id bigint NOT NULL)")
	admin.must(t, "CREATE TABLE shop.deliveries (order_id bigint PRIMARY KEY REFERENCES shop.orders, user_id bigint NOT NULL)")
	admin.must(t, "CREATE TABLE shop.batons (id bigint PRIMARY KEY, user_id bigint NOT NULL)")
	admin.mustf(t, "INSERT INTO shop.wallets SELECT g, 0 FROM generate_series(1, %d) g", shopWallets)
	admin.must(t, "INSERT INTO shop.batons VALUES (1, 1)")

	ctx, cancel := context.WithCancel(t.Context())
	var writers sync.WaitGroup
	s := &shop{stop: func() {
		cancel()
		writers.Wait()
	}}
	t.Cleanup(s.stop)
	seed := pgtest.Seed(t)
	for i := range s.commits {
		conn, err := pgconn.Connect(ctx, dsn)
		if err != nil {
			t.Fatal(err)
		}
		random := rand.New(rand.NewPCG(seed, uint64(i)))
		writers.Go(func() {
			defer conn.Close(context.WithoutCancel(ctx))
			for ; ctx.Err() == nil; <-time.After(2 * time.Millisecond) {
				sql := shopWrite(i, s.commits[i].Add(1), random)
				if _, err := conn.Exec(context.WithoutCancel(ctx), sql).ReadAll(); err != nil {
					t.Errorf("%s: %v", sql, err)
					return
				}
			}
		})
	}
	return s
}

// shopWrite returns the n-th transaction of a writer. Writers 0 and 1 have wallets of their own, so they cannot deadlock.
func shopWrite(writer int, n int64, random *rand.Rand) string {
	users := random.Perm(shopWallets / 2)
	from, to := 1+2*users[0]+writer%2, 1+2*users[1]+writer%2
	switch writer {
	case 0:
		return fmt.Sprintf("UPDATE shop.wallets SET balance = balance + CASE user_id WHEN %[1]d THEN -%[3]d ELSE %[3]d END WHERE user_id IN (%[1]d, %[2]d)",
			from, to, n)
	case 1:
		return fmt.Sprintf(`BEGIN;
			UPDATE shop.wallets SET balance = balance - %[3]d WHERE user_id = %[1]d; INSERT INTO shop.orders VALUES (%[3]d, %[1]d);
			UPDATE shop.wallets SET balance = balance + %[3]d WHERE user_id = %[2]d; INSERT INTO shop.deliveries VALUES (%[3]d, %[2]d);
			COMMIT`, from, to, n)
	}
	return fmt.Sprintf("UPDATE shop.batons SET user_id = %d", to)
}

// progress waits until each writer has committed once more.
func (s *shop) progress(t *testing.T) {
	t.Helper()
	for i := range s.commits {
		before := s.commits[i].Load()
		waitFor(t, "a writer goes on", func() bool { return s.commits[i].Load() > before+1 || t.Failed() })
	}
}

// TestDumpsUnderWrites restores dumps that were taken through the proxy while the shop was open. Each must keep the shop's rules.
func TestDumpsUnderWrites(t *testing.T) {
	pgtest.NeedPgDump(t)
	harness.Need(t, "pg_dump", "pg_restore", "psql")
	run := func(program string, args ...string) {
		t.Helper()
		if out, err := exec.CommandContext(t.Context(), program, args...).CombinedOutput(); err != nil || len(out) > 0 {
			t.Fatalf("%s %q = %v, want success without a message:\n%s", program, args, err, out)
		}
	}
	s, plain := openShop(t, proxyDSN), connect(t, plainDSN)
	t.Cleanup(func() { plain.must(t, "DROP SCHEMA IF EXISTS shop CASCADE") })
	dumps := 12
	if testing.Short() {
		dumps = 2
	}
	for i := range dumps {
		s.progress(t)
		dump, parallel := filepath.Join(t.TempDir(), "dump"), i%2 == 1
		if parallel {
			run("pg_dump", "-d", proxyDSN, "-n", "shop", "--no-sync", "-f", dump, "-Fd", "-j", "2")
			run("pg_restore", "-d", plainDSN, "--exit-on-error", dump)
		} else {
			run("pg_dump", "-d", proxyDSN, "-n", "shop", "--no-sync", "-f", dump)
			run("psql", "-d", plainDSN, "-Xq", "-v", "ON_ERROR_STOP=1", "-o", dump+".out", "-f", dump)
		}
		rows, err := rowsAt(t.Context(), plainDSN, `SELECT count(*), sum(balance), (SELECT count(*) FROM shop.batons),
			(SELECT count(*) FROM shop.orders) - (SELECT count(*) FROM shop.deliveries), EXISTS (SELECT FROM shop.orders) FROM shop.wallets`)
		if got, want := fmt.Sprint(rows), fmt.Sprintf("[[%d 0 1 0 t]]", shopWallets); err != nil || got != want {
			t.Errorf("dump %d (parallel: %v): wallets, total, batons, undelivered orders, any order = %s, %v; want %s", i, parallel, got, err, want)
		}
		plain.must(t, "DROP SCHEMA shop CASCADE")
	}
	t.Logf("%d dumps under %d transfers, %d orders and %d moves of the baton", dumps, s.commits[0].Load(), s.commits[1].Load(), s.commits[2].Load())
}

// TestLongReadsUnderWrites reads the total in read mode exact, so slowly that replicas may answer. They do once the writers have ended.
func TestLongReadsUnderWrites(t *testing.T) {
	needCluster(t)
	c := clusterFor(t, harness.Options{Binary: proxyBin, Shards: 2, Args: []string{"--servers", "1", "--replicas", "1"}})
	s := openShop(t, c.DSN())
	const sql = "SELECT sum(balance), count(pg_sleep(0.002)) FROM shop.wallets"
	read := func() {
		t.Helper()
		if rows, err := rowsAt(t.Context(), c.DSN(), sql); err != nil || len(rows) != 1 || rows[0][0] != "0" {
			t.Fatalf("%s = %v, %v; want a total of 0", sql, rows, err)
		}
	}
	counted := func(result string) int {
		t.Helper()
		match := regexp.MustCompile(`shardproxy_replica_reads_total\{\w+="` + result + `"\} (\d+)`).FindStringSubmatch(get(t, c.Proxies[0].HTTP+"/metrics"))
		if match == nil {
			t.Fatalf("no metric counts the reads with the result %q", result)
		}
		return number(t, match[1])
	}
	s.progress(t)
	for range 20 {
		read()
	}
	later := connect(t, c.DSN())
	for range 10 { // a later statement of a transaction cannot begin again on the primaries
		later.must(t, "BEGIN READ ONLY")
		later.must(t, "SELECT balance FROM shop.wallets WHERE user_id = 1")
		if got := firstColumn(later.must(t, sql)); got != "0" {
			t.Errorf("in a READ ONLY transaction, %s = %s, want a total of 0", sql, got)
		}
		later.must(t, "COMMIT")
	}
	s.stop()
	t.Logf("under %d transfers, replicas were asked %d times, and primaries stood in %d times",
		s.commits[0].Load()+s.commits[1].Load(), counted("replica"), counted("failed"))
	waitFor(t, "replicas answer on all shards", func() bool {
		asked, failed := counted("replica"), counted("failed")
		read()
		return counted("replica") == asked+len(c.Shards) && counted("failed") == failed
	})
}
