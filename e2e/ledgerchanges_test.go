package e2e

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"golang.org/x/sync/errgroup"

	"shardproxy/internal/pgtest"
	"shardproxy/wire/wal"
)

// follower is a consumer that keeps a mirror of the ledger's tables by their streams, through any proxy. It hangs up at random, confirms late, and sometimes
// stops reading. When a failover has lost a replication slot, it copies everything again.
type follower struct {
	*ledgerTest
	name   string
	shards []string // whose streams it reads; "" is the one stream
	tables []string
	random *rand.Rand

	mirror atomic.Pointer[mirror]
	faults []string // of earlier mirrors
	copies int
	stop   func()
}

// follow starts a consumer of the one stream, and one of a stream for each shard. Those have no order for rows that change their shard key.
func (l *ledgerTest) follow(t *testing.T) []*follower {
	t.Helper()
	keyed := []string{"users", "projects", "settings", "seats"}
	all := []*follower{
		{name: "one", shards: []string{""}, tables: append([]string{"topics", "votes", "reports", "replies"}, keyed...)},
		{name: "each", shards: []string{"s1", "s2", "s3", "s4"}, tables: keyed},
	}
	for _, f := range all {
		connect(t, l.dsns[0]).mustf(t, "CREATE PUBLICATION %s FOR TABLE %s", f.name, strings.Join(f.tables, ", "))
		ctx, cancel := context.WithCancel(t.Context())
		var running sync.WaitGroup
		f.ledgerTest, f.random, f.stop = l, pgtest.Random(t), func() {
			cancel()
			running.Wait()
		}
		running.Go(func() { f.run(ctx) })
		t.Cleanup(f.stop)
		waitFor(t, "a consumer has its first copy", func() bool { return f.mirror.Load() != nil })
	}
	return all
}

func (f *follower) slot(shard string) string { return strings.TrimSuffix(f.name+"_"+shard, "_") }

// on runs do with a connection to some proxy, for some time at most.
func (f *follower) on(ctx context.Context, shard string, most time.Duration, do func(context.Context, *changeReader) error) error {
	ctx, cancel := context.WithTimeout(ctx, most)
	defer cancel()
	r, err := dialChanges(ctx, shardDSN(f.dsns[f.random.IntN(len(f.dsns))], shard))
	if err != nil {
		return err
	}
	defer r.close()
	return do(ctx, r)
}

func (f *follower) run(ctx context.Context) {
	for ; ctx.Err() == nil; <-time.After(200 * time.Millisecond) {
		failovers := f.failovers.Load()
		m, err := f.copyAll(ctx)
		if err != nil {
			f.tell("consumer %s cannot copy: %v", f.name, err)
			continue
		}
		f.copies++
		f.mirror.Store(m)
		readers, reading := errgroup.WithContext(ctx)
		for _, shard := range f.shards {
			readers.Go(func() error { return f.read(reading, shard, m) })
		}
		err = readers.Wait()
		f.tell("consumer %s has applied %d changes: %v", f.name, m.count, err)
		// When a shard has lost its replication slot, the streams of other shards do not wait for it.
		if disturbed := failovers%2 == 1 || f.failovers.Load() != failovers; !disturbed || len(f.shards) == 1 {
			f.faults = append(f.faults, m.faults...)
			if !disturbed && ctx.Err() == nil {
				f.faults = append(f.faults, fmt.Sprintf("without a failover: %v", err))
			}
		}
	}
}

func (f *follower) dropAll(ctx context.Context) error {
	for _, shard := range f.shards {
		err := f.on(ctx, shard, 10*time.Second, func(ctx context.Context, r *changeReader) error {
			_, err := r.rows(ctx, "DROP_REPLICATION_SLOT "+f.slot(shard)+" WAIT")
			return err
		})
		if err != nil && sqlState(err) != "42704" {
			return err
		}
	}
	return nil
}

// copyAll makes the replication slots anew, and copies the tables under their snapshots.
func (f *follower) copyAll(ctx context.Context) (*mirror, error) {
	if err := f.dropAll(ctx); err != nil {
		return nil, err
	}
	before, err := f.journal.Load(ctx)
	m := &mirror{tables: make(map[string]map[string]string)}
	for i := 0; i < len(f.shards) && err == nil; i++ {
		err = f.on(ctx, f.shards[i], 10*time.Second, func(ctx context.Context, r *changeReader) error { return f.copy(ctx, r, f.slot(f.shards[i]), m) })
	}
	if err != nil {
		return nil, err
	}
	if after, err := f.journal.Load(ctx); err != nil || after.Epoch != before.Epoch {
		return nil, errors.Join(err, errors.New("key ranges may have moved between the copies"))
	}
	return m, nil
}

// ledgerKeyColumns has the places of the columns of each table's primary key, if that is not the first two.
var ledgerKeyColumns = map[string][2]int{"users": {0, 1}, "topics": {1, 2}}

func (f *follower) copy(ctx context.Context, r *changeReader, slot string, m *mirror) error {
	for _, sql := range []string{"BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY", "CREATE_REPLICATION_SLOT " + slot + " LOGICAL pgoutput USE_SNAPSHOT"} {
		if _, err := r.rows(ctx, sql); err != nil {
			return err
		}
	}
	for _, table := range f.tables {
		rows, err := r.rows(ctx, "SELECT * FROM "+table)
		if err != nil {
			return err
		}
		columns, special := ledgerKeyColumns[table]
		if !special {
			columns = [2]int{0, 2}
		}
		if m.tables[table] == nil {
			m.tables[table] = make(map[string]string)
		}
		for _, row := range rows {
			key := strings.Join(row[columns[0]:columns[1]], "|")
			if _, twice := m.tables[table][key]; twice {
				return fmt.Errorf("row %s of %s has changed its shard between two snapshots", key, table)
			}
			m.tables[table][key] = strings.Join(row, "|")
		}
	}
	return nil
}

// read applies a stream until its replication slot is lost. A transaction that comes again must be the same, at the same position.
func (f *follower) read(ctx context.Context, shard string, m *mirror) error {
	var applied, confirmed wal.LSN
	unconfirmed := make(map[wal.LSN]string)
	take := func(tx changeTx) {
		switch text := fmt.Sprint(tx.end, tx.changes); {
		case len(tx.changes) == 0:
		case tx.commit < confirmed:
			m.fault("%v comes at %s, before the confirmed position %s", text, tx.commit, confirmed)
		case tx.commit >= applied:
			m.apply(tx.changes)
			unconfirmed[tx.commit] = text
		case unconfirmed[tx.commit] != text:
			m.fault("position %s has %.300s, and had %.300s", tx.commit, text, unconfirmed[tx.commit])
		}
		applied = max(applied, tx.commit, tx.end)
	}
	for ; ctx.Err() == nil; <-time.After(100 * time.Millisecond) {
		err := f.on(ctx, shard, time.Second+time.Duration(f.random.Int64N(int64(8*time.Second))), func(ctx context.Context, r *changeReader) error {
			err := r.start(ctx, f.slot(shard), f.name, confirmed)
			if f.random.IntN(8) == 0 {
				<-ctx.Done() // it does not read
			}
			for err == nil {
				var tx changeTx
				if tx, err = r.next(ctx); err != nil {
					break
				}
				if take(tx); len(tx.changes) == 0 && f.random.IntN(4) == 0 || f.random.IntN(200) == 0 {
					confirmed = max(confirmed, tx.commit, tx.end)
					err = r.confirm(confirmed)
				}
			}
			return err
		})
		if code := sqlState(err); code == "55000" || code == "42704" {
			return err
		}
	}
	return ctx.Err()
}

// check waits until the mirror has the rows of the cluster, and then drops the replication slots.
func (f *follower) check(t *testing.T) {
	t.Helper()
	for _, table := range f.tables {
		awaitRows(t.Context(), t, f.dsns[0], table, func() []string { return f.mirror.Load().rows(table) })
	}
	f.stop()
	t.Logf("consumer %s: %d copies, %d changes since the last", f.name, f.copies, f.mirror.Load().count)
	if len(f.faults) > 0 {
		t.Errorf("consumer %s has %d faults:\n%s", f.name, len(f.faults), strings.Join(f.faults[:min(len(f.faults), 10)], "\n"))
	}
	waitFor(t, "the replication slots are dropped", func() bool { return f.dropAll(t.Context()) == nil })
	connect(t, f.dsns[0]).mustf(t, "DROP PUBLICATION %s", f.name)
}
