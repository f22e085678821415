package main

import (
	"context"
	"errors"
	"fmt"
	"os"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"github.com/jackc/pgx/v5"
	"golang.org/x/sync/errgroup"
)

const lightEvery = 5 * time.Millisecond // between two commits of the light load

// bench is the servers of a run, and its text so far.
type bench struct {
	options
	plain, merged, byShard way
	proxy                  process
	text                   strings.Builder
}

func (b *bench) printf(format string, args ...any) { fmt.Fprintf(&b.text, format, args...) }

func (b *bench) measure(ctx context.Context) (string, error) {
	for _, sql := range []string{schemaSQL, "CREATE PUBLICATION events FOR TABLE events"} {
		if err := b.onBoth(ctx, sql); err != nil {
			return "", err
		}
	}
	marks, err := b.marks(ctx) // first, because shards get marks from the first replication slot on
	if err != nil {
		return "", err
	}
	b.printf("| backlog, rows a second | %s | %s | %s | the proxy's CPU for a row |\n|---|---|---|---|---|\n", b.plain.name, b.merged.name, b.byShard.name)
	copied := min(copyRows, b.rows)
	for _, step := range []func() error{
		func() error { return b.backlog(ctx, "of one row", b.rows, 1, oneRow) },
		func() error { return b.backlog(ctx, "of two rows on two shards", b.rows/4, 2, twoShards) },
		func() error {
			return b.backlog(ctx, fmt.Sprintf("of %d rows on all shards", copied), 3*b.rows/copied, copied, copying(copied, noteBytes))
		},
		func() error { return b.delays(ctx) },
		func() error { return b.large(ctx) },
	} {
		if err := errors.Join(b.onBoth(ctx, "TRUNCATE events"), step()); err != nil {
			return "", err
		}
	}
	return b.text.String() + "\n" + marks, nil
}

func (b *bench) onBoth(ctx context.Context, sql string) error {
	return errors.Join(execute(ctx, b.plain.dsn, sql), execute(ctx, b.merged.dsn, sql))
}

// withSlots runs use while each way has the replication slots of so many consumers, whose names come from consumer.
func withSlots(ctx context.Context, ways []way, consumers int, use func() error) error {
	for _, w := range ways {
		for i := range consumers {
			if err := w.create(ctx, consumer(i)); err != nil {
				return err
			}
		}
	}
	err := use()
	for _, w := range ways {
		for i := 0; i < consumers && err == nil; i++ {
			err = w.drop(ctx, consumer(i))
		}
	}
	return err
}

func consumer(i int) string { return "bench" + strconv.Itoa(i) }

// backlog writes transactions of so many rows each while nobody reads, and then lets the ways read them in turn.
func (b *bench) backlog(ctx context.Context, name string, count, rowsEach int, t transaction) error {
	progress("transactions " + name)
	ways, rows := []way{b.plain, b.merged, b.byShard}, count*rowsEach
	return withSlots(ctx, ways, b.rounds, func() error {
		if err := errors.Join(write(ctx, b.plain.dsn, count, t), write(ctx, b.merged.dsn, count, t)); err != nil {
			return err
		}
		var times, cpus [3][]time.Duration
		for round := range b.rounds {
			for i, w := range ways {
				before, err1 := b.proxy.cpu()
				took, err2 := w.read(ctx, consumer(round), rows, nil)
				after, err3 := b.proxy.cpu()
				if err := errors.Join(err1, err2, err3); err != nil {
					return err
				}
				times[i], cpus[i] = append(times[i], took), append(cpus[i], after-before)
			}
		}
		rate := func(i int) float64 { return float64(rows) / quantile(times[i], 0.5).Seconds() }
		cpu := func(i int) float64 { return quantile(cpus[i], 0.5).Seconds() * 1e6 / float64(rows) }
		b.printf("| %d transactions %s | %.0f | %.0f = %.2f × | %.0f = %.2f × | %.1f µs, %.1f µs |\n",
			count, name, rate(0), rate(1), rate(1)/rate(0), rate(2), rate(2)/rate(0), cpu(1), cpu(2))
		return nil
	})
}

func (b *bench) delays(ctx context.Context) error {
	progress("delays")
	b.printf("\n| ms from the start of a write to the consumer, at %d commits a second | p50 | p99 |\n|---|---|---|\n", time.Second/lightEvery)
	for i, w := range []way{b.plain, b.merged, b.byShard} {
		err := withSlots(ctx, []way{w}, 1, func() error {
			delays, err := w.delays(ctx, int64(i)<<32, int(b.light/lightEvery))
			if err == nil {
				b.printf("| %s | %.1f | %.1f |\n", w.name, ms(quantile(delays, 0.5)), ms(quantile(delays, 0.99)))
			}
			return err
		})
		if err != nil {
			return err
		}
	}
	return nil
}

// delays writes so many rows at a steady pace, with ids from first on, and returns how long each took to its consumer.
func (w way) delays(ctx context.Context, first int64, count int) (delays []time.Duration, err error) {
	const opening = 64 // rows that do not count: once they have come, all streams run
	var mu sync.Mutex  // guards delays
	running := make(chan struct{})
	g, ctx := errgroup.WithContext(ctx)
	g.Go(func() error {
		_, err := w.read(ctx, consumer(0), opening+count, func(stamp []byte) {
			made, _ := strconv.ParseInt(string(stamp), 10, 64)
			mu.Lock()
			defer mu.Unlock()
			if delays = append(delays, time.Since(time.Unix(0, made))); len(delays) == opening {
				close(running)
			}
		})
		return err
	})
	g.Go(func() error {
		return connected(ctx, w.dsn, func(conn *pgx.Conn) (err error) {
			for i := int64(0); i < opening && err == nil; i++ {
				err = oneRow(ctx, conn, first+i)
			}
			if err != nil {
				return err
			}
			select {
			case <-running:
			case <-ctx.Done():
			}
			pace := time.NewTicker(lightEvery)
			defer pace.Stop()
			for i := 0; i < count && err == nil; i++ {
				<-pace.C
				err = oneRow(ctx, conn, first+opening+int64(i))
			}
			return err
		})
	})
	if err := g.Wait(); err != nil {
		return nil, err
	}
	return delays[opening:], nil
}

// large reads one transaction over all shards as one stream.
func (b *bench) large(ctx context.Context) error {
	progress("the large transaction")
	const size = 1000
	rows := b.mbytes * 1e6 / size
	return withSlots(ctx, []way{b.merged}, 1, func() error {
		if err := write(ctx, b.merged.dsn, 1, copying(rows, size)); err != nil {
			return err
		}
		_, err1 := b.proxy.peak()
		before, err2 := b.proxy.peak()
		took, err3 := b.merged.read(ctx, consumer(0), rows, nil)
		peak, err4 := b.proxy.peak()
		b.printf("\nThe one stream delivers a transaction of %d MB in %.1f s. The proxy's resident memory is %d MB before, and at most %d MB meanwhile.\n",
			b.mbytes, took.Seconds(), before, peak)
		return errors.Join(err1, err2, err3, err4)
	})
}

// marks times commits over two shards before and after the first replication slot. Commits of one shard have no marks, and show how the machine has changed.
func (b *bench) marks(ctx context.Context) (text string, err error) {
	progress("marks")
	text = "| median ms of an `INSERT`, one client | one shard | two shards | ratio |\n|---|---|---|---|\n"
	var id int64
	measure := func(name string) error {
		return connected(ctx, b.merged.dsn, func(conn *pgx.Conn) error {
			var times [2][]time.Duration
			for range b.rows / 40 {
				for i, t := range []transaction{oneRow, twoShards} {
					id++
					began := time.Now()
					if err := t(ctx, conn, id); err != nil {
						return err
					}
					times[i] = append(times[i], time.Since(began))
				}
			}
			one, two := ms(quantile(times[0], 0.5)), ms(quantile(times[1], 0.5))
			text += fmt.Sprintf("| %s | %.2f | %.2f | %.2f × |\n", name, one, two, two/one)
			return nil
		})
	}
	if err = measure("before the first replication slot"); err == nil {
		err = withSlots(ctx, []way{b.merged}, 1, func() error { return measure("with a replication slot") })
	}
	return text, err
}

func quantile(times []time.Duration, q float64) time.Duration {
	return slices.Sorted(slices.Values(times))[int(q*float64(len(times)))]
}

func ms(d time.Duration) float64 { return d.Seconds() * 1000 }

func progress(what string) { fmt.Fprintln(os.Stderr, time.Now().Format("15:04:05"), what) }
