package proxy

import (
	"errors"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"shardproxy/proxy/backend"
	"shardproxy/proxy/cluster"
)

// TestGoesOnSeeing: what a session has been shown it goes on seeing, whoever answers: the primary, a replica that follows closely, or one that
// is far behind; also when the first is restarted, and when it takes over from the primary. A moment does not count, as the primary is ahead of both.
func TestGoesOnSeeing(t *testing.T) {
	r := newReplicated(t, 0, 3*time.Second)
	const (
		sessions = 6
		aMoment  = 2500 * time.Millisecond // looks are a second apart, and may be late
	)
	var keys, rows [kitShards]string
	for i := range keys {
		keys[i] = itoa(r.keyOn(i, 0))
		rows[i] = "(" + keys[i] + ", '0')"
	}
	writer := r.beside(func(*cluster.Config) {}).connect() // of what others write by its own proxy, a session sees all
	writer.query("INSERT INTO t VALUES " + strings.Join(rows[:], ", "))
	r.settled(r.connect(), "SELECT count(*) FROM t")

	var wg sync.WaitGroup
	var over atomic.Bool
	var written sync.Map // when each value was
	wg.Go(func() {
		for v := 1; !over.Load(); v++ {
			written.Store(v, time.Now())
			writer.query("UPDATE t SET v = '" + strconv.Itoa(v) + "' WHERE user_id = " + keys[v%kitShards])
			time.Sleep(time.Millisecond)
		}
	})
	for n := range sessions {
		c := r.connect()
		wg.Go(func() {
			random := rand.New(rand.NewPCG(7, uint64(n)))
			last := make(map[string]int)
			for !over.Load() {
				one := "SELECT user_id, v FROM t WHERE user_id = " + keys[random.IntN(kitShards)]
				script := []string{one}
				switch random.IntN(12) {
				case 0:
					script = []string{"BEGIN READ ONLY", one, "COMMIT"}
				case 1:
					script = []string{"BEGIN", one, "COMMIT"}
				case 2:
					script = []string{"/* shardproxy: read=primary */ " + one}
				case 3, 4:
					script = []string{"SELECT user_id, v FROM t"}
				case 5:
					script = []string{"SELECT user_id, max(v::int) FROM t GROUP BY user_id"}
				case 6:
					time.Sleep(time.Duration(random.IntN(50)) * time.Millisecond)
				}
				for _, sql := range script {
					protocol := [...]string{"simple", "extended"}[random.IntN(2)]
					for _, m := range strings.Fields(c.roundTrip(byAllProtocols(sql)[protocol]...)) {
						if row, ok := strings.CutPrefix(m, "D:"); ok {
							key, value, _ := strings.Cut(row, ",")
							v, _ := strconv.Atoi(value)
							then, _ := written.Load(max(v, 1))
							if now, ok := written.Load(last[key]); ok && now.(time.Time).Sub(then.(time.Time)) > aMoment {
								t.Errorf("session %d, %s, %s: row %s is back at %d from %d", n, protocol, sql, key, v, last[key])
							} else {
								last[key] = v
							}
						}
					}
				}
			}
		})
	}
	for _, one := range []struct {
		what   string
		change func() error
	}{
		{"at peace", func() error { return nil }},
		{"a replica is restarted", func() error { return errors.Join(r.replica.Kill(), r.replica.Restart()) }},
		{"it takes over, and the other one follows it", func() error {
			err := r.pg.Stop()
			r.onReplica("SELECT pg_promote()::text")
			r.more[0].Follow(t, r.replica)
			return err
		}},
	} {
		replica, all := r.reads()
		if err := one.change(); err != nil {
			t.Error(one.what, err)
		}
		time.Sleep(time.Second)
		replica2, all2 := r.reads()
		t.Logf("%s: %d of %d reads by replicas", one.what, replica2-replica, all2-all)
	}
	if replica, _ := r.reads(); replica == 0 {
		t.Error("replicas gave no answer: that proves nothing")
	}
	over.Store(true)
	wg.Wait()
	r.atRest()
	if err := r.pg.Restart(); err != nil { // the kit ends what is prepared
		t.Fatal(err)
	}
}

// TestLeavesTheSlow: who reads without a pause stays with one replica, but not with one that has become slow.
func TestLeavesTheSlow(t *testing.T) {
	r := newReplicated(t, 0, 0)
	key := itoa(r.keyOn(0, 0))
	one := "SELECT v FROM t WHERE user_id = " + key
	r.connect().want("INSERT INTO t VALUES ("+key+", 'a')", "C:INSERT 0 1 Z:I")
	r.replicasHave(1)
	const slow = 200 * time.Millisecond
	waited := make([]int, 12)     // how often each client was kept waiting
	for slices.Max(waited) == 0 { // until some have come to that replica before it becomes slow
		r.mid[0].slow(0)
		clients := make([]*client, len(waited))
		for i := range clients {
			clients[i] = r.connect()
			r.settled(clients[i], one)
		}
		r.mid[0].slow(slow)
		var wg sync.WaitGroup
		for i, c := range clients {
			wg.Go(func() {
				for range 60 {
					asked, began := r.mid[0].asked.Load(), time.Now()
					c.want(one, "T D:a C:SELECT 1 Z:I")
					if time.Since(began) >= slow && r.mid[0].asked.Load() > asked { // else a busy machine was slow by itself
						waited[i]++
					}
				}
			})
		}
		wg.Wait()
	}
	if slices.Max(waited) > 10 { // who stays has 60
		t.Errorf("of 60 reads of each client, so many were slow: %d", waited)
	}
}

// TestStaysBesideTheDelayed: a replica that is too far behind to be read from has nothing to do. That is no reason to leave another one.
func TestStaysBesideTheDelayed(t *testing.T) {
	r := newReplicated(t, 0, 3*time.Second)
	key := itoa(r.keyOn(0, 0))
	one := "SELECT v FROM t WHERE user_id = " + key
	writer, reader := r.beside(func(*cluster.Config) {}).connect(), r.connect()
	writer.want("INSERT INTO t VALUES ("+key+", 'a')", "C:INSERT 0 1 Z:I")
	r.replicasHave(1)
	var wg sync.WaitGroup
	var over atomic.Bool
	wg.Go(func() {
		for !over.Load() {
			writer.query("UPDATE t SET v = 'a' WHERE user_id = " + key)
			time.Sleep(20 * time.Millisecond)
		}
	})
	defer wg.Wait()
	defer over.Store(true)
	shard := r.srv.Watch.Shard(&r.srv.Snapshot().Shards[0])
	r.settled(reader, one)
	waitFor(t, "one replica is behind", func() bool {
		return slices.ContainsFunc(shard.View().Replicas, func(n *backend.Node) bool { return n.Lag() > cluster.NotFar })
	})
	r.mid[0].slow(5 * time.Millisecond)
	waitFor(t, "replicas answer three of four reads", func() bool { // not at once, where a busy machine has held up the other one as well
		replica, all := r.reads()
		for range 200 {
			reader.want(one, "T D:a C:SELECT 1 Z:I")
		}
		replica2, all2 := r.reads()
		return replica2-replica >= (all2-all)*3/4
	})
}
