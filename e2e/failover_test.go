package e2e

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"os"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"

	"shardproxy/topology"
)

const (
	failoverShard = 1                       // the one that has a replica, and all the trouble
	outage        = 1500 * time.Millisecond // of what is killed or stopped: long enough for all to meet it
)

// failoverFaults are what can become of a shard's servers.
var failoverFaults = []struct {
	name  string
	short bool                                             // also in a short run
	make  func(t *testing.T, l *ledgerTest, begins func()) // begins is called before the fault, and again when the servers have gone
}{
	{"primary killed, and started", true, func(t *testing.T, l *ledgerTest, begins func()) {
		begins()
		l.killShard(t)
		begins()
		lasts(outage)
		l.startShard(t, failoverShard)
	}},
	{"primary killed, replica promoted", true, func(t *testing.T, l *ledgerTest, begins func()) {
		begins()
		l.killShard(t)
		begins()
		l.promote(t)
	}},
	{"primary hangs", false, func(_ *testing.T, l *ledgerTest, begins func()) {
		begins()
		l.shards[failoverShard].Freeze()
		begins()
		lasts(outage)
		l.shards[failoverShard].Thaw()
	}},
	{"primary restarted", false, func(t *testing.T, l *ledgerTest, begins func()) {
		begins()
		l.startShard(t, failoverShard)
	}},
	{"switchover", true, func(t *testing.T, l *ledgerTest, begins func()) {
		begins()
		if err := l.shards[failoverShard].Stop(); err != nil { // which lets the replica have all
			t.Fatal(err)
		}
		begins()
		l.promote(t)
	}},
	{"replica promoted while the primary hangs, which comes back as a second one", true, func(t *testing.T, l *ledgerTest, begins func()) {
		begins()
		old := l.shards[failoverShard]
		old.Freeze()
		begins()
		l.promote(t)
		lasts(outage)
		old.Thaw()
		lasts(outage)
	}},
	{"replica killed, and started", false, func(t *testing.T, l *ledgerTest, begins func()) {
		begins()
		if err := l.standby[failoverShard].Kill(); err != nil {
			t.Fatal(err)
		}
		begins()
		lasts(outage) // commits wait for it: it is synchronous
		if err := l.standby[failoverShard].Restart(); err != nil {
			t.Fatal(err)
		}
	}},
	{"the whole shard killed, and started", false, func(t *testing.T, l *ledgerTest, begins func()) {
		begins()
		l.killShard(t)
		if err := l.standby[failoverShard].Kill(); err != nil {
			t.Fatal(err)
		}
		begins()
		lasts(outage)
		l.startShard(t, failoverShard)
		if err := l.standby[failoverShard].Restart(); err != nil {
			t.Fatal(err)
		}
	}},
}

// lasts lets a fault last.
func lasts(d time.Duration) { <-time.After(d) }

// TestFailover lets the servers of a shard fail in all ways while clients write and read by all proxies, in both protocols, by single statements
// and by transactions on one shard and on two, and pgbench reads. Clients wait and go on: nothing that was acknowledged is lost, nothing is done
// twice, nobody is told of anything but the documented errors, and those whose rows are elsewhere notice nothing.
//
// make soak runs all faults, for as long as it says.
func TestFailover(t *testing.T) {
	needCluster(t)
	l := newLedgerTest(t, failoverShard)
	defer l.tellStory(t)
	b := l.openBook(t)
	pgbenchAt(t, l.dsns[0], "-i", "-q")
	b.progress(t, "all write and read before anything is disturbed")
	until := time.Now()
	if os.Getenv(soakEnv) != "" {
		until = until.Add(l.duration(t))
	}
	var table []string
	for first := true; first || time.Now().Before(until); first = false {
		for _, f := range failoverFaults {
			if !f.short && os.Getenv(soakEnv) == "" {
				continue
			}
			table = append(table, l.failOver(t, b, f.name, f.make))
		}
	}
	t.Logf("%-75s    first write  longest wait  elsewhere  errors\n%s", "what happened to the shard", strings.Join(table, "\n"))
	connect(t, l.dsns[0]).must(t, "DROP TABLE pgbench_history") // which has no primary key, as the doctor says
	l.end(t, b)
}

// failOver lets one fault happen, waits until all is well again, and tells what the clients saw of it.
func (l *ledgerTest) failOver(t *testing.T, b *book, name string, fault func(*testing.T, *ledgerTest, func())) string {
	t.Helper()
	l.tell("%s", name)
	reads := make(chan error, 1)
	ctx, cancel := context.WithCancel(t.Context())
	defer cancel()
	go func() {
		for ctx.Err() == nil {
			if out, err := runPgbench(context.WithoutCancel(ctx), l.dsns[0], "-n", "-S", "-M", "prepared", "-c", "4", "-T", "1"); err != nil ||
				!strings.Contains(out, "number of failed transactions: 0 ") {
				reads <- fmt.Errorf("pgbench: %w\n%s", err, out)
				return
			}
		}
		reads <- nil
	}()
	b.progress(t, "all work")
	p := &pulse{errors: make(map[string]int)}
	fault(t, l, func() {
		p.begin()
		b.pulse.Store(p)
	})
	b.progress(t, "all go on")
	b.pulse.Store(nil)
	cancel()
	if err := <-reads; err != nil {
		t.Errorf("%s: %v", name, err)
	}
	l.restoreReplica(t)
	return p.line(t, name)
}

func (l *ledgerTest) killShard(t *testing.T) {
	t.Helper()
	if err := l.shards[failoverShard].Kill(); err != nil {
		t.Fatal(err)
	}
}

// promote makes the replica the primary, as whoever watches over the servers does. The proxies are not told.
func (l *ledgerTest) promote(t *testing.T) {
	t.Helper()
	l.standby[failoverShard].Exec(t, "postgres", "SELECT pg_promote()")
	l.shards[failoverShard], l.standby[failoverShard] = l.standby[failoverShard], l.shards[failoverShard]
}

// restoreReplica sees to it that the shard has a synchronous replica again.
func (l *ledgerTest) restoreReplica(t *testing.T) {
	t.Helper()
	primary, replica := l.shards[failoverShard], l.standby[failoverShard]
	var follows bool
	conn := primary.Connect(t, "postgres")
	defer conn.Close(t.Context())
	waitFor(t, "the replica streams, or has been left behind", func() bool {
		const sql = "SELECT EXISTS (SELECT FROM pg_stat_replication WHERE state = 'streaming'), current_setting('synchronous_standby_names') <> ''"
		var synchronous bool
		if err := conn.QueryRow(t.Context(), sql).Scan(&follows, &synchronous); err != nil {
			t.Fatal(err)
		}
		return follows || !synchronous
	})
	if !follows {
		replica.Follow(t, primary)
		primary.Synchronous(t)
	}
}

// pulse is what clients saw of one fault, by single statements that name a key.
type pulse struct {
	mu        sync.Mutex // guards the fields below
	begun     time.Time
	first     time.Duration
	longest   time.Duration // of the shard that has the fault
	elsewhere time.Duration // of all others
	errors    map[string]int
	wrong     []string
}

func (p *pulse) begin() {
	p.mu.Lock()
	defer p.mu.Unlock()
	p.begun, p.first = time.Now(), 0
}

// note takes what became of a statement. keys are all that it, or its transaction, has rows of.
func (p *pulse) note(sql string, keys []int64, begun time.Time, err error) {
	if strings.Contains(sql, ">=") || strings.Contains(sql, " seats ") { // of all keys, or with an entry on any shard
		return
	}
	now := time.Now()
	here := slices.ContainsFunc(keys, func(key int64) bool { return ownerOf(key) == failoverShard })
	p.mu.Lock()
	defer p.mu.Unlock()
	switch took := now.Sub(begun); {
	case !here:
		p.elsewhere = max(p.elsewhere, took)
		if err != nil {
			p.wrong = append(p.wrong, fmt.Sprintf("a client of another shard gets, after %v: %v", took, err))
		}
	case err == nil && p.first == 0 && begun.After(p.begun) && !strings.HasPrefix(sql, "SELECT"): // which the replica may answer
		p.first = now.Sub(p.begun)
		fallthrough
	default:
		p.longest = max(p.longest, took)
	}
	if err != nil {
		code := "lost"
		if refused := (*pgconn.PgError)(nil); errors.As(err, &refused) {
			code = refused.Code
		}
		p.errors[code]++
	}
}

// ownerOf is the shard of a key, as long as none has moved.
func ownerOf(key int64) int {
	return int(uint64(topology.HashInt(key)) / (1 << 62)) // four equal ranges
}

func (p *pulse) line(t *testing.T, name string) string {
	t.Helper()
	p.mu.Lock()
	defer p.mu.Unlock()
	for _, text := range p.wrong {
		t.Errorf("%s: %s", name, text)
	}
	var failed []string
	for _, code := range slices.Sorted(maps.Keys(p.errors)) {
		failed = append(failed, fmt.Sprintf("%d × %s", p.errors[code], code))
	}
	ms := func(d time.Duration) string { return fmt.Sprintf("%d ms", d.Milliseconds()) }
	return fmt.Sprintf("%-75s  %13s  %12s  %9s  %s", name, ms(p.first), ms(p.longest), ms(p.elsewhere), strings.Join(failed, ", "))
}
