package proxy

import (
	"math/rand/v2"
	"strconv"
	"strings"
	"sync"
	"testing"
	"time"

	"shardproxy/proxy/cluster"
	"shardproxy/topology"
)

// long makes a statement that reads from replicas in mode exact: it takes some milliseconds.
const long = "pg_sleep(0.012)"

// exactly has a proxy beside that of r, of the default mode.
func (r *replicated) exactly() *replicated {
	other := *r
	other.kit = r.beside(func(c *cluster.Config) { c.Reads.Mode = topology.ReadMode{From: topology.ReadExact} })
	return &other
}

// TestExact: what is written by one proxy another one reads at once, in every way in which it reads, though one replica is behind and both
// answer whenever they can.
func TestExact(t *testing.T) {
	r := newReplicated(t, 30*time.Millisecond, 0)
	here, there := r.exactly(), r.exactly()
	const sessions, rounds = 12, 100
	var wg sync.WaitGroup
	for n := range sessions {
		keys := [2]string{itoa(r.keyOn(n%kitShards, n)), itoa(r.keyOn((n+1)%kitShards, n+sessions))}
		writer, reader := here.connect(), there.connect()
		if n%3 > 0 { // else it is told of commits that the log does not have on disk yet, and so no replica has
			writer.want("SET synchronous_commit = on", "C:SET Z:I")
		}
		writer.want("INSERT INTO t VALUES ("+keys[0]+", '0'), ("+keys[1]+", '0')", "C:INSERT 0 2 Z:I")
		wg.Go(func() {
			random := rand.New(rand.NewPCG(3, uint64(n)))
			for round := 1; round <= rounds; round++ {
				v := strconv.Itoa(round)
				for _, key := range keys {
					writer.want("UPDATE t SET v = '"+v+"' WHERE user_id = "+key, "C:UPDATE 1 Z:I")
				}
				one := "SELECT v, " + long + " FROM t WHERE user_id = " + keys[round%2]
				script := []string{one}
				switch random.IntN(8) {
				case 0:
					script = []string{"SELECT v FROM t WHERE user_id = " + keys[0]}
				case 1:
					script = []string{"SELECT min(v::int), count(" + long + ") FROM t WHERE user_id IN (" + keys[0] + ", " + keys[1] + ")"}
				case 2:
					script = []string{"SELECT v, " + long + " FROM t WHERE user_id IN (" + keys[0] + ", " + keys[1] + ") ORDER BY v::int"}
				case 3:
					script = []string{"BEGIN READ ONLY", one, "SELECT v FROM t WHERE user_id = " + keys[0], one, "COMMIT"}
				case 4:
					script = []string{"BEGIN ISOLATION LEVEL REPEATABLE READ READ ONLY", one, "SELECT v FROM t WHERE user_id = " + keys[round%2], "COMMIT"}
				}
				for _, sql := range script {
					got := reader.roundTrip(byAllProtocols(sql)[[...]string{"simple", "extended"}[random.IntN(2)]]...)
					if strings.HasPrefix(sql, "SELECT") && !strings.Contains(got, "D:"+v) || strings.Contains(got, "E:") {
						t.Errorf("session %d, %s of %q: %s, not %s", n, sql, script, got, v)
						return
					}
				}
			}
		})
	}
	wg.Wait()
	replica, all := there.reads()
	t.Logf("%d of %d long reads by replicas", replica, all)
	if replica == 0 {
		t.Error("replicas gave no answer: that proves nothing")
	}
	there.atRest()
}
