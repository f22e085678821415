package main

import (
	"context"
	"errors"
	"math/rand/v2"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"
	"golang.org/x/sync/errgroup"

	"shardproxy/bench/usage"
	"shardproxy/e2e/harness"
)

const (
	accounts       = 1000
	writers        = 4
	readsPerSecond = 20
)

// bank is a cluster with accounts whose total is 0.
type bank struct {
	cluster     *harness.Cluster
	conns       [1 + writers]*pgx.Conn
	sums, wrong int // beside transfers
}

func openBank(ctx context.Context, binary string, shards int) (b *bank, err error) {
	b = new(bank)
	if b.cluster, err = harness.StartCluster(ctx, harness.Options{Binary: binary, Shards: shards}); err != nil {
		return nil, err
	}
	for i := 0; i < len(b.conns) && err == nil; i++ {
		b.conns[i], err = pgx.Connect(ctx, b.cluster.DSN())
	}
	if err == nil {
		_, err = b.conns[0].Exec(ctx, "CREATE TABLE accounts (user_id int PRIMARY KEY, n bigint NOT NULL)")
	}
	if err == nil {
		_, err = b.conns[0].Exec(ctx, "INSERT INTO accounts SELECT g, 0 FROM generate_series(1, $1::int) g", accounts)
	}
	if err != nil {
		return nil, errors.Join(err, b.cluster.Stop())
	}
	return b, nil
}

// call is one statement or transaction.
type call func(context.Context, *pgx.Conn) error

var measurements = []struct {
	name    string
	measure func(context.Context, *bank, options) (float64, error)
}{
	{"read by key, µs", cpuOf(readByKey)},
	{"the same in a `REPEATABLE READ` transaction, µs", cpuOf(repeatable)},
	{"sum over all shards, µs", cpuOf(sum)},
	{"a few rows of all shards, µs", cpuOf(fewRows)},
	{"transfer, µs", cpuOf(transfer)},
	{"transfer and then the sum, µs", cpuOf(transfer, sum)},
	{"transfers a second, beside 20 sums", func(ctx context.Context, b *bank, o options) (float64, error) { return b.transferRate(ctx, o.load) }},
}

func readByKey(ctx context.Context, c *pgx.Conn) error {
	return c.QueryRow(ctx, "SELECT n FROM accounts WHERE user_id = $1", 1+rand.IntN(accounts)).Scan(new(int64))
}

func repeatable(ctx context.Context, c *pgx.Conn) error {
	return pgx.BeginTxFunc(ctx, c, pgx.TxOptions{IsoLevel: pgx.RepeatableRead}, func(pgx.Tx) error { return readByKey(ctx, c) })
}

func total(ctx context.Context, c *pgx.Conn) (n int64, err error) {
	err = c.QueryRow(ctx, "SELECT sum(n)::bigint FROM accounts").Scan(&n)
	return n, err
}

func sum(ctx context.Context, c *pgx.Conn) error {
	_, err := total(ctx, c)
	return err
}

func fewRows(ctx context.Context, c *pgx.Conn) error {
	_, err := c.Exec(ctx, "SELECT n FROM accounts WHERE user_id <= $1", 10)
	return err
}

func transfer(ctx context.Context, c *pgx.Conn) error {
	from := 1 + rand.IntN(accounts-1)
	to := from + 1 + rand.IntN(accounts-from) // in this order no deadlock arises
	return pgx.BeginFunc(ctx, c, func(tx pgx.Tx) error {
		const add = "UPDATE accounts SET n = n + $1 WHERE user_id = $2"
		_, err := tx.Exec(ctx, add, -3, from)
		if err == nil {
			_, err = tx.Exec(ctx, add, 3, to)
		}
		return err
	})
}

// cpuOf measures the CPU time that the proxy and all servers use for some calls, in microseconds.
func cpuOf(calls ...call) func(context.Context, *bank, options) (float64, error) {
	return func(ctx context.Context, b *bank, o options) (float64, error) {
		before, err := usage.SpentBy(b.cluster.Dev)
		for i := 0; i < o.calls*len(calls) && err == nil; i++ {
			err = calls[i%len(calls)](ctx, b.conns[0])
		}
		if err != nil {
			return 0, err
		}
		after, err := usage.SpentBy(b.cluster.Dev)
		if err != nil {
			return 0, err
		}
		return float64(after.Since(before).Total().Microseconds()) / float64(o.calls), nil
	}
}

// transferRate has the writers transfer as fast as they can, while another client reads the total.
func (b *bank) transferRate(ctx context.Context, duration time.Duration) (float64, error) {
	var done atomic.Int64
	var group errgroup.Group
	end := time.Now().Add(duration)
	for _, c := range b.conns[1:] {
		group.Go(func() (err error) {
			for ; err == nil && time.Now().Before(end); done.Add(1) {
				err = transfer(ctx, c)
			}
			return err
		})
	}
	group.Go(func() error {
		ticker := time.NewTicker(time.Second / readsPerSecond)
		defer ticker.Stop()
		for (<-ticker.C).Before(end) {
			n, err := total(ctx, b.conns[0])
			if err != nil {
				return err
			}
			if b.sums++; n != 0 {
				b.wrong++
			}
		}
		return nil
	})
	err := group.Wait()
	return float64(done.Load()) / duration.Seconds(), err
}
