package proxy

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"testing"
	"time"

	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"shardproxy/internal/pgtest"
	"shardproxy/proxy/backend"
	"shardproxy/proxy/cluster"
	"shardproxy/topology"
)

// replicated is a kit whose shards have replicas, those of all shards on one server.
type replicated struct {
	*kit
	replica *pgtest.Server   // the first, with a middleman before each database
	more    []*pgtest.Server // the others
}

// newReplicated gives each shard a replica for each delay, by which that is behind.
func newReplicated(t *testing.T, delay time.Duration, more ...time.Duration) *replicated {
	t.Helper()
	k := &kit{t: t, pg: pgtest.Start(t)}
	parsed, err := pgconn.ParseConfig(k.pg.DSN("postgres"))
	if err != nil {
		t.Fatal(err)
	}
	k.super = parsed.User
	prepareShards(t, k.pg)
	behind := func(delay time.Duration) *pgtest.Server {
		return k.pg.Replica(t, pgtest.Options{Settings: map[string]string{"recovery_min_apply_delay": fmt.Sprint(delay.Milliseconds())}})
	}
	r := &replicated{kit: k, replica: behind(delay)}
	for _, delay := range more {
		r.more = append(r.more, behind(delay))
	}
	shards := make([]topology.Shard, kitShards)
	for i, db := range shardDatabases() {
		m := newMiddleman(t, fmt.Sprintf("%s:%d", r.replica.Host, r.replica.Port))
		k.mid = append(k.mid, m)
		shards[i] = topology.Shard{Name: fmt.Sprintf("s%d", i+1), Nodes: []topology.Node{
			{Host: k.pg.Host, Port: k.pg.Port, Database: db}, {Host: "127.0.0.1", Port: m.port(), Database: db, Role: topology.Replica},
		}}
		for _, pg := range r.more {
			shards[i].Nodes = append(shards[i].Nodes, topology.Node{Host: pg.Host, Port: pg.Port, Database: db, Role: topology.Replica})
		}
	}
	cfg := kitConfig(t, k.super, shards)
	cfg.Reads = cluster.Reads{Mode: topology.ReadMode{From: topology.ReadSession}, LagMax: time.Hour}
	k.run(cfg)
	return r
}

// onReplica runs a statement on the replica itself.
func (r *replicated) onReplica(sql string) string {
	r.t.Helper()
	var answer string
	if err := r.replica.Connect(r.t, "postgres").QueryRow(r.t.Context(), sql).Scan(&answer); err != nil {
		r.t.Fatalf("%s: %v", sql, err)
	}
	return answer
}

func (r *replicated) pauseReplay() { r.onReplica("SELECT pg_wal_replay_pause()::text") }

func (r *replicated) resumeReplay() { r.onReplica("SELECT pg_wal_replay_resume()::text") }

// database connects to a database of its own on the primary.
func (r *replicated) database(schema string) *client {
	r.t.Helper()
	name := r.pg.CreateDatabase(r.t)
	r.pg.Exec(r.t, name, schema)
	beside := *r.kit
	beside.addr = fmt.Sprintf("%s:%d", r.pg.Host, r.pg.Port)
	c, greeting := beside.dial(r.super, "database", name)
	if greeting != "R Z:I" {
		r.t.Fatalf("login: %s", greeting)
	}
	return c
}

// replicasHave waits until so many rows are on all replicas of the first shard.
func (r *replicated) replicasHave(rows int64) {
	r.t.Helper()
	for _, pg := range append(r.more, r.replica) {
		conn := pg.Connect(r.t, shardDatabases()[0])
		waitFor(r.t, fmt.Sprintf("the replicas have %d rows", rows), func() bool {
			n, err := conn.Exec(r.t.Context(), "SELECT FROM t")
			return err == nil && n.RowsAffected() == rows
		})
	}
}

// settled waits until sql is answered by replicas only, which have all that the client has seen. Without that a replica that stands still would
// never answer the client.
func (r *replicated) settled(c *client, sql string) {
	r.t.Helper()
	c.query(sql) // has the shards looked at
	waitFor(r.t, "replicas answer", func() bool {
		replica, all := r.reads()
		c.query(sql)
		replica2, all2 := r.reads()
		return replica2 > replica && all2-all == replica2-replica
	})
	now, shards := time.Now(), r.srv.Snapshot().Shards
	waitFor(r.t, "replicas have all that was seen", func() bool {
		for i := range shards {
			shard := r.srv.Watch.Shard(&shards[i])
			if !slices.ContainsFunc(shard.View().Replicas, func(n *backend.Node) bool { return n.Fresh().After(now) }) {
				shard.Look()
				return false
			}
		}
		return true
	})
}

// On a busy machine a replica may seem to be down for a moment, and the primary answers instead. Tests that need the answer of a replica that
// stands still ask again: see stillReads and untilOld.

// stillReads asks until the answer contains want. The client is one of mode session: what the primary has shown it keeps it from the replica, so
// another one takes its place.
func (r *replicated) stillReads(c *client, want string, messages ...pgproto3.FrontendMessage) *client {
	r.t.Helper()
	waitFor(r.t, "a replica answers with "+want, func() bool {
		if strings.Contains(c.roundTrip(messages...), want) {
			return true
		}
		c = r.connect()
		return false
	})
	return c
}

// untilOld runs try again while its answer differs from want only by having "new" for "old".
func untilOld(want string, try func() string) (got string) {
	newest := strings.ReplaceAll(want, "old", "new")
	for end := time.Now().Add(patience); time.Now().Before(end); {
		if got = try(); got == want || len(got) != len(want) {
			return got
		}
		for i := range got {
			if got[i] != want[i] && got[i] != newest[i] {
				return got
			}
		}
	}
	return got
}

// reads counts the backends of replicas that were read from, and all that were asked for.
func (r *replicated) reads() (replica, all int64) {
	for i := range r.srv.Stats.Reads {
		n := r.srv.Stats.Reads[i].Load()
		all += n
		if i == cluster.ReadReplica {
			replica = n
		}
	}
	return replica, all
}

// byAllProtocols gives the messages of a statement in each protocol.
func byAllProtocols(sql string) map[string][]pgproto3.FrontendMessage {
	return map[string][]pgproto3.FrontendMessage{
		"simple":   {&pgproto3.Query{String: sql}},
		"extended": {&pgproto3.Parse{Query: sql}, &pgproto3.Bind{}, &pgproto3.Describe{ObjectType: 'P'}, &pgproto3.Execute{}, &pgproto3.Sync{}},
	}
}

// TestReadModes: a replica that stands still shows who answers, by each mode.
func TestReadModes(t *testing.T) {
	r := newReplicated(t, 0)
	k0, k1 := itoa(r.keyOn(0, 0)), itoa(r.keyOn(1, 0))
	other := &replicated{kit: r.beside(func(*cluster.Config) {})}
	writer, c, far := r.connect(), r.connect(), other.connect()
	writer.want("INSERT INTO t VALUES ("+k0+", 'old'), ("+k1+", 'old')", "C:INSERT 0 2 Z:I")
	reads := []string{
		"SELECT v FROM t WHERE user_id = " + k0,
		"SELECT v FROM t WHERE user_id IN (" + k0 + ", " + k1 + ")",
		"SELECT v FROM t ORDER BY v LIMIT 1",
		"SELECT max(v) FROM t",
	}
	for _, sql := range reads {
		r.settled(c, sql)
		other.settled(far, sql)
	}
	r.pauseReplay()
	defer r.resumeReplay()
	writer.want("UPDATE t SET v = 'new'", "C:UPDATE 2 Z:I")
	for _, sql := range reads {
		for _, messages := range byAllProtocols(sql) {
			far = other.stillReads(far, "D:old", messages...)
		}
	}
	for _, test := range []struct {
		client *client
		set    string
		want   string
	}{
		{c, "", "new"},
		{c, "SET shardproxy.read = 'replica'", "old"},
		{c, "SET shardproxy.read = 'bounded(3600000)'", "old"},
		{c, "SET shardproxy.read = 'bounded(0)'", "new"},
		{c, "SET shardproxy.read = 'primary'", "new"},
		{writer, "", "new"},
		{writer, "SET shardproxy.read = replica", "old"},
		{writer, "RESET ALL", "new"},
		{r.connect("options", "-c shardproxy.read=replica"), "", "old"},
		{r.connect("options", "-c shardproxy.read=primary"), "", "new"},
	} {
		if test.set != "" {
			test.client.query(test.set)
		}
		for _, sql := range reads {
			for protocol, messages := range byAllProtocols(sql) {
				got := test.client.roundTrip(messages...)
				for end := time.Now().Add(patience); test.want == "old" && !strings.Contains(got, "D:old") && time.Now().Before(end); {
					got = test.client.roundTrip(messages...)
				}
				if !strings.Contains(got, "D:"+test.want) || strings.Contains(got, "E:") {
					t.Errorf("%q, %s, %s: %s, not %s", test.set, protocol, sql, got, test.want)
				}
			}
		}
	}
	for mode, want := range map[string]string{"primary": "T D:new C:SELECT 1 Z:I", "replica": "T D:old C:SELECT 1 Z:I"} {
		if got := untilOld(want, func() string { return c.query("/* shardproxy: read=" + mode + " */ " + reads[0]) }); got != want {
			t.Errorf("read=%s: %s, want %s", mode, got, want)
		}
	}
	r.atRest()
}

// TestReplicaFails: whatever a replica does instead of answering, the primary answers, and the client does not notice.
func TestReplicaFails(t *testing.T) {
	r := newReplicated(t, 0)
	k0, k1 := itoa(r.keyOn(0, 0)), itoa(r.keyOn(1, 0))
	r.connect().want("INSERT INTO t VALUES ("+k0+", 'a'), ("+k1+", 'b')", "C:INSERT 0 2 Z:I")
	c := r.connect()
	c.query("SET shardproxy.read = 'replica'")
	r.settled(c, "SELECT count(*) FROM t") // else the primary counts
	waitFor(t, "the rows come to the replica", func() bool { return strings.Contains(c.query("SELECT count(*) FROM t"), "D:2 ") })
	for _, sql := range []string{
		"SELECT v FROM t WHERE user_id = " + k0,
		"SELECT v FROM t WHERE user_id IN (" + k0 + ", " + k1 + ")",
		"SELECT v FROM t ORDER BY v",
		"SELECT string_agg(v, ',' ORDER BY v) FROM t",
	} {
		for protocol, messages := range byAllProtocols(sql) {
			r.settled(c, sql)
			want := c.roundTrip(messages...)
			for name, harm := range map[string]func(*middleman){
				"cut before it": func(m *middleman) { m.on("SELECT", cutBefore) },
				"cut behind it": func(m *middleman) { m.on("SELECT", cutAfter) },
				"refused":       func(m *middleman) { m.refuseAll(true); m.cut() },
			} {
				r.settled(c, sql)
				harm(r.mid[0])
				if got := c.roundTrip(messages...); got != want {
					t.Errorf("%s, %s, %s\n got: %s\nwant: %s", sql, protocol, name, got, want)
				}
				r.mid[0].refuseAll(false)
			}
		}
	}
	// What the replica does not have yet, made behind the proxy's back.
	r.settled(c, "SELECT v FROM t WHERE user_id = "+k0)
	r.pauseReplay()
	defer r.resumeReplay()
	r.pg.Exec(t, shardDatabases()[0], "ALTER TABLE t ADD COLUMN w int DEFAULT 7")
	for protocol, messages := range byAllProtocols("SELECT w FROM t WHERE user_id = " + k0) {
		if got := c.roundTrip(messages...); !strings.Contains(got, "D:7 C:SELECT 1 Z:I") {
			t.Errorf("%s: a column that the replica lacks: %s, want an answer that contains D:7 C:SELECT 1 Z:I", protocol, got)
		}
	}
	for protocol, messages := range byAllProtocols("SELECT 1 / (user_id - " + k0 + ") FROM t WHERE user_id = " + k0) {
		if got := c.roundTrip(messages...); !strings.HasSuffix(got, "E:22012 Z:I") {
			t.Errorf("%s: the client's own fault: %s, want an answer that ends in E:22012 Z:I", protocol, got)
		}
	}
	r.atRest()
}

// TestReadYourWrites: whoever has written reads that, by every protocol, over any number of shards and by any of its connections, though
// replicas are behind and answer much of it.
func TestReadYourWrites(t *testing.T) {
	r := newReplicated(t, 20*time.Millisecond)
	const sessions, rounds = 8, 30
	var wg sync.WaitGroup
	for n := range sessions {
		keys := [2]string{itoa(r.keyOn(n%kitShards, n)), itoa(r.keyOn((n+1)%kitShards, n+sessions))}
		c := r.connect()
		pool := []*client{c, r.connect()}[:1+n%2]
		c.want("INSERT INTO t VALUES ("+keys[0]+", '0'), ("+keys[1]+", '0')", "C:INSERT 0 2 Z:I")
		wg.Go(func() {
			random := rand.New(rand.NewPCG(1, uint64(n)))
			for round := 1; round <= rounds; round++ {
				c := pool[random.IntN(len(pool))]
				v := strconv.Itoa(round)
				one := "UPDATE t SET v = '" + v + "' WHERE user_id = "
				switch random.IntN(4) {
				case 0:
					c.query(one + keys[0])
					c.roundTrip(join(run(one + keys[1]))...)
				case 1:
					c.query("UPDATE t SET v = '" + v + "' WHERE user_id IN (" + keys[0] + ", " + keys[1] + ")")
				case 2:
					c.query("BEGIN; " + one + keys[0] + "; " + one + keys[1] + "; COMMIT")
				case 3:
					c.query("BEGIN")
					c.query(one + keys[0])
					c.query(one + keys[1])
					c.query("COMMIT")
				}
				for range random.IntN(8) {
					time.Sleep(time.Duration(random.IntN(20)) * time.Millisecond) // so that some replicas are fresh enough, and some not
					sql := "SELECT v FROM t WHERE user_id = " + keys[random.IntN(2)]
					if random.IntN(2) == 0 {
						sql = "SELECT min(v::int) FROM t WHERE user_id IN (" + keys[0] + ", " + keys[1] + ")"
					}
					for protocol, messages := range byAllProtocols(sql) {
						if got := pool[random.IntN(len(pool))].roundTrip(messages...); !strings.Contains(got, "D:"+v+" ") {
							t.Errorf("session %d, %s, %s: %s, not %s", n, protocol, sql, got, v)
							return
						}
					}
				}
			}
		})
	}
	wg.Wait()
	replica, all := r.reads()
	t.Logf("%d of %d reads by replicas", replica, all)
	if replica == 0 || replica == all {
		t.Errorf("replicas gave %d of %d answers: that proves nothing", replica, all)
	}
	r.atRest()
}

// TestReadOnlyTransactions: they read from replicas from their first query to their end, and a client sees no other difference.
func TestReadOnlyTransactions(t *testing.T) {
	r := newReplicated(t, 0)
	k0, k1 := itoa(r.keyOn(0, 0)), itoa(r.keyOn(1, 0))
	writer, c := r.connect(), r.connect("options", "-c shardproxy.read=replica")
	writer.want("INSERT INTO t VALUES ("+k0+", 'old'), ("+k1+", 'old')", "C:INSERT 0 2 Z:I")
	plain := r.database("CREATE TABLE t AS SELECT " + k0 + "::bigint AS user_id, 'old' AS v UNION ALL SELECT " + k1 + ", 'old'")
	waitFor(t, "the rows come to the replica", func() bool { return strings.Contains(c.query("SELECT count(*) FROM t"), "D:2 ") })
	r.settled(c, "SELECT count(*) FROM t")
	r.pauseReplay()
	defer r.resumeReplay()
	writer.want("UPDATE t SET v = 'new'", "C:UPDATE 2 Z:I")

	one, all := "SELECT v FROM t WHERE user_id = "+k0, "SELECT string_agg(v, ',') FROM t"
	for _, script := range []string{
		"BEGIN READ ONLY;" + one + ";" + all + ";SELECT 1;SHOW transaction_read_only;" + one + ";COMMIT",
		"START TRANSACTION READ ONLY, ISOLATION LEVEL REPEATABLE READ;" + one + ";" + all + ";COMMIT",
		"BEGIN READ ONLY;SAVEPOINT a;" + one + ";SELECT 1/0;SELECT 1;ROLLBACK TO a;" + all + ";SET LOCAL work_mem = '1MB';SHOW work_mem;ROLLBACK",
		"BEGIN READ ONLY;" + one + ";DELETE FROM t WHERE user_id = " + k0 + ";COMMIT",
		"BEGIN READ ONLY;DECLARE c CURSOR FOR " + one + ";FETCH c;FETCH c;SELECT 1;MOVE BACKWARD ALL c;FETCH c;CLOSE c;" + one + ";COMMIT",
		"BEGIN READ ONLY;" + one + ";SET TRANSACTION READ WRITE;ROLLBACK",
		"SET default_transaction_read_only = on;BEGIN;" + one + ";COMMIT;RESET default_transaction_read_only",
	} {
		for _, protocol := range []string{"simple", "extended"} {
			answers := func(c *client) string {
				var list []string
				for _, sql := range strings.Split(script, ";") {
					list = append(list, c.roundTrip(byAllProtocols(sql)[protocol]...))
				}
				return strings.Join(list, "\n")
			}
			want := answers(plain)
			if got := untilOld(want, func() string { return answers(c) }); got != want {
				t.Errorf("%s, %s\n got: %s\nwant: %s", protocol, script, got, want)
			}
		}
	}
	for script, want := range map[string]string{
		"BEGIN;" + one + ";COMMIT":                                                                                "new",
		"BEGIN READ WRITE;" + one + ";COMMIT":                                                                     "new",
		"BEGIN READ ONLY, ISOLATION LEVEL SERIALIZABLE;" + one + ";COMMIT":                                        "new",
		"BEGIN READ ONLY;" + one + ";SELECT pg_is_in_recovery();" + one + ";COMMIT":                               "old f new",
		"BEGIN READ ONLY;SELECT pg_is_in_recovery();" + one + ";COMMIT":                                           "f old",
		"BEGIN READ ONLY ISOLATION LEVEL REPEATABLE READ;" + one + ";SELECT version() IS NULL;" + one + ";COMMIT": "old f old",
		"BEGIN READ ONLY;SET LOCAL shardproxy.read = 'primary';" + one + ";COMMIT;" + one:                         "new old",
	} {
		got := untilOld(want, func() string {
			var values []string
			for _, sql := range strings.Split(script, ";") {
				if _, value, ok := strings.Cut(c.query(sql), "D:"); ok {
					values = append(values, strings.Fields(value)[0])
				}
			}
			return strings.Join(values, " ")
		})
		if got != want {
			t.Errorf("%s: %s, not %s", script, got, want)
		}
	}
	r.atRest()
}

// TestReplicasDuringAMove: keys are read where they are by the map in force, though replicas show them elsewhere, and a proxy that has not heard of
// the move does not take a replica's word for it.
func TestReplicasDuringAMove(t *testing.T) {
	r := newReplicated(t, 0)
	key := itoa(r.keyOn(0, 0))
	one, all := "SELECT v FROM t WHERE user_id = "+key, "SELECT count(*) FROM t"
	r.connect().want("INSERT INTO t VALUES ("+key+", 'here')", "C:INSERT 0 1 Z:I")
	r.fences(r.srv.Snapshot())
	var told atomic.Uint64
	other := &replicated{r.beside(func(c *cluster.Config) { c.Behind = func(e topology.Epoch) { told.Store(uint64(e)) } }), r.replica, nil}
	c, late := r.connect("options", "-c shardproxy.read=replica"), other.connect("options", "-c shardproxy.read=replica")
	check := func(c *client, when string) {
		t.Helper()
		for sql, want := range map[string]string{one: "D:here", all: "D:1"} {
			for protocol, messages := range byAllProtocols(sql) {
				if got := c.roundTrip(messages...); !strings.Contains(got, want+" C:SELECT 1 Z:I") {
					t.Errorf("%s, %s, %s: %s, want an answer that contains %v", when, protocol, sql, got, want+" C:SELECT 1 Z:I")
				}
			}
		}
	}
	for _, sql := range []string{one, all} {
		waitFor(t, "the row comes to the replica", func() bool {
			return strings.Contains(c.query(sql), "C:SELECT 1") && strings.Contains(late.query(sql), "C:SELECT 1")
		})
		r.settled(c, sql)
		other.settled(late, sql)
	}
	r.pauseReplay()
	r.srv.Publish(r.apply(topology.SetMoving{Moving: topology.Moving{ID: 1, Source: "s1", Target: "s2", Ranges: r.srv.Snapshot().Ranges()[:1]}}))
	next := r.apply(r.moveOf(0, 1))
	r.ask(1, "SET session_replication_role = replica; INSERT INTO t VALUES ("+key+", 'here') RETURNING v")
	r.fence(0, next)
	r.fence(1, next)
	r.srv.Publish(next)
	check(c, "the replicas know nothing of the move")
	c.query("BEGIN READ ONLY")
	c.want(one, "T D:here C:SELECT 1 Z:T")
	c.query("COMMIT")
	r.ask(0, "SET session_replication_role = replica; DELETE FROM t RETURNING v")
	next = r.apply(topology.EndMoving{ID: 1})
	r.srv.Publish(next)
	check(c, "the move is over, the replicas have not seen it begin")
	r.resumeReplay()
	r.replicasHave(0)
	other.expire()
	late.send(&pgproto3.Query{String: one})
	waitFor(t, "the proxy that was not told asks for the map", func() bool { return told.Load() > 1 })
	other.srv.Publish(next)
	if got := late.answer("Z"); got != "T D:here C:SELECT 1 Z:I" {
		t.Errorf("by a proxy that was not told: %s, want T D:here C:SELECT 1 Z:I", got)
	}
	for _, sql := range []string{one, all} {
		r.settled(c, sql)
		other.settled(late, sql)
	}
	check(c, "the replicas have all of it")
	check(late, "the replicas have all of it")
	r.atRest()
}

// TestToken: who is given a token by another session, through another proxy, reads what that one has written.
func TestToken(t *testing.T) {
	r := newReplicated(t, 0)
	asked := make(chan topology.Epoch, 100)
	other := &replicated{r.beside(func(c *cluster.Config) { c.Behind = func(e topology.Epoch) { asked <- e } }), r.replica, nil}
	k0, k1 := itoa(r.keyOn(0, 0)), itoa(r.keyOn(1, 0))
	writer, reader := r.connect(), other.connect()
	writer.want("SHOW shardproxy.token", "T D:1 C:SHOW Z:I")
	writer.want("INSERT INTO t VALUES ("+k0+", 'old'), ("+k1+", 'old')", "C:INSERT 0 2 Z:I")
	sql := "SELECT string_agg(v, ',') FROM t"
	waitFor(t, "the rows come to the replica", func() bool { return strings.Contains(reader.query(sql), "old,old") })
	other.settled(reader, sql)
	r.pauseReplay()
	defer r.resumeReplay()
	writer.want("UPDATE t SET v = 'new' WHERE user_id = "+k0, "C:UPDATE 1 Z:I")
	reader = other.stillReads(reader, "D:old,old", simpleQuery(sql))
	token := writer.value("SHOW shardproxy.token")
	reader.want("SET shardproxy.token = '"+token+"'", "C:SET Z:I")
	reader.wantPipe("1 2 C:SET Z:I", join(run("SET shardproxy.token = '"+token+"'"))...)
	if got := reader.value(sql); !strings.Contains(got, "new") {
		t.Errorf("with token %s: %s, want an answer that contains new", token, got)
	}
	if again := reader.value("SHOW shardproxy.token"); again != token+"/s3" { // which it has read itself
		t.Errorf("the token is handed on as %s, not %s/s3", again, token)
	}
	for _, bad := range []string{"", "x", "s1", "-1/s1"} {
		if got := reader.query("SET shardproxy.token = '" + bad + "'"); bad != "" && got != "E:22023 Z:I" {
			t.Errorf("token %q: %s", bad, got)
		}
	}
	reader = other.connect()
	reader.want("SET shardproxy.token = '1/unknown'", "C:SET Z:I")
	reader.want("SHOW shardproxy.token", "T D:1/s1/s2/s3 C:SHOW Z:I")

	next := r.apply(r.moveOf(2, 1))
	reader.send(&pgproto3.Query{String: "SET shardproxy.token = '2/s2'"})
	if e := <-asked; e != next.Epoch {
		t.Errorf("epoch %d is asked for, not %d", e, next.Epoch)
	}
	other.srv.Publish(next)
	if got := reader.answer("Z"); got != "C:SET Z:I" {
		t.Errorf(`answer("Z") = %s, want C:SET Z:I`, got)
	}
	if epoch := other.srv.Snapshot().Epoch; epoch != next.Epoch {
		t.Errorf("the token of epoch %d is taken at epoch %d", next.Epoch, epoch)
	}
	r.atRest()
}

// TestReadsWithoutPrimary: replicas go on answering while their primary is away, but not for a map that they know to be over.
func TestReadsWithoutPrimary(t *testing.T) {
	r := newReplicated(t, 0)
	key := itoa(r.keyOn(0, 0))
	one := "SELECT v FROM t WHERE user_id = " + key
	r.connect().want("INSERT INTO t VALUES ("+key+", 'here')", "C:INSERT 0 1 Z:I")
	snap := r.srv.Snapshot()
	r.fences(snap)
	c, fresh := r.connect(), r.connect() // c may have been answered by the primary last, and a slow replica cannot show that it has what that one has shown
	waitFor(t, "the row comes to the replica", func() bool { return strings.Contains(c.query(one), "here") })
	r.settled(c, one)
	r.relimit(func(l *cluster.Live) { l.Pools.Failover = time.Second }) // for which a read waits that no replica may answer
	if err := r.pg.Stop(); err != nil {
		t.Fatal(err)
	}
	primary := r.srv.Watch.Shard(&snap.Shards[0])
	waitFor(t, "the primary is found to be down", func() bool { c.query(one); return !primary.View().Primary.Up() })
	r.expire()
	for protocol, messages := range byAllProtocols(one) {
		if got := fresh.roundTrip(messages...); !strings.Contains(got, "D:here C:SELECT 1 Z:I") {
			t.Errorf("%s: %s, want an answer that contains D:here C:SELECT 1 Z:I", protocol, got)
		}
	}
	if err := r.pg.Restart(); err != nil {
		t.Fatal(err)
	}
	next := r.apply(r.moveOf(0, 1))
	r.fence(0, next)
	waitFor(t, "the fence comes to the replica", func() bool {
		var epoch int
		err := r.replica.Connect(t, shardDatabases()[0]).QueryRow(t.Context(), "SELECT epoch FROM shardproxy.fence").Scan(&epoch)
		return err == nil && epoch == int(next.Epoch)
	})
	r.settled(c, "SELECT v FROM t WHERE user_id = "+itoa(r.keyOn(2, 0))) // by the shard whose map is the same
	if err := r.pg.Stop(); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = r.pg.Restart() }() // the kit ends what is prepared
	r.expire()
	waitFor(t, "the primary is found to be down again", func() bool { c.query(one); return !primary.View().Primary.Up() })
	for protocol, messages := range byAllProtocols(one) {
		if got := c.roundTrip(messages...); strings.Contains(got, "D:") || !strings.Contains(got, "E:") {
			t.Errorf("by a map that is over, %s: %s, want an error and no row", protocol, got)
		}
	}
	if r.srv.Stats.Reads[cluster.ReadFailed].Load() == 0 {
		t.Error("no answer was taken back")
	}
}

// TestReadOnlyTransactionsFollow: within one, what a session holds keeps it at the primaries, and a replica that falls behind is left.
func TestReadOnlyTransactionsFollow(t *testing.T) {
	r := newReplicated(t, 0)
	k0 := itoa(r.keyOn(0, 0))
	writer, locker, c := r.connect(), r.connect("options", "-c shardproxy.read=replica"), r.connect("options", "-c shardproxy.read=bounded(1500)")
	writer.want("INSERT INTO t VALUES ("+k0+", 'old')", "C:INSERT 0 1 Z:I")
	one := "SELECT v FROM t WHERE user_id = " + k0
	r.settled(locker, one)
	waitFor(t, "the row comes to the replica", func() bool { return strings.Contains(locker.query(one), "old") })
	r.pauseReplay()
	defer r.resumeReplay()
	writer.want("UPDATE t SET v = 'new'", "C:UPDATE 1 Z:I")
	const begun = "C:BEGIN Z:T T D:old C:SELECT 1 Z:T"
	if got := untilOld(begun, func() string {
		locker.query("ROLLBACK") // what an earlier try has begun
		return locker.query("BEGIN READ ONLY") + " " + locker.query(one)
	}); got != begun {
		t.Errorf("%s, want %s", got, begun)
	}
	locker.want(on2+"SELECT pg_advisory_xact_lock(43)", "T D: C:SELECT 1 Z:T")
	locker.want(one, "T D:new C:SELECT 1 Z:T")
	locker.want("COMMIT", "C:COMMIT Z:I")

	r.resumeReplay()
	r.settled(c, one)
	waitFor(t, "the row is new there too", func() bool { return strings.Contains(c.query(one), "new") })
	r.settled(c, one)
	r.pauseReplay()
	c.want("BEGIN READ ONLY", "C:BEGIN Z:T")
	c.want(one, "T D:new C:SELECT 1 Z:T")
	writer.want("UPDATE t SET v = 'newer'", "C:UPDATE 1 Z:I")
	waitFor(t, "the replica is too old", func() bool { return c.query(one) == "T D:newer C:SELECT 1 Z:T" })
}

// TestReplicaHangs with a read in its hands: once that is known, the primary answers.
func TestReplicaHangs(t *testing.T) {
	r := newReplicated(t, 0)
	one := "SELECT v FROM t WHERE user_id = " + itoa(r.keyOn(0, 0))
	c := r.connect("options", "-c shardproxy.read=replica")
	r.settled(c, one)
	r.mid[0].stall()
	defer r.mid[0].resume()
	c.send(simpleQuery(one))
	if got := c.answer("Z"); got != "T C:SELECT 0 Z:I" {
		t.Errorf("%s, want T C:SELECT 0 Z:I", got)
	}
}

// TestReplicaThatReadsNothing: a replica of weight 0 answers nobody, and takes over from the primary all the same.
func TestReplicaThatReadsNothing(t *testing.T) {
	r := newReplicated(t, 0)
	other := &replicated{r.beside(func(c *cluster.Config) { c.Reads.Weight = func(string) int { return 0 } }), r.replica, nil}
	key := itoa(r.keyOn(0, 0))
	one := "SELECT v FROM t WHERE user_id = " + key
	c, spared := r.connect(), other.connect()
	c.want("INSERT INTO t VALUES ("+key+", 'a')", "C:INSERT 0 1 Z:I")
	r.settled(c, one) // it could answer
	for range 20 {
		spared.want(one, "T D:a C:SELECT 1 Z:I")
	}
	if replica, _ := other.reads(); replica > 0 {
		t.Errorf("it has answered %d times", replica)
	}
	if err := r.pg.Stop(); err != nil {
		t.Fatal(err)
	}
	defer func() { _ = r.pg.Restart() }() // the kit ends what is prepared
	r.onReplica("SELECT pg_promote()::text")
	waitFor(t, "it takes over", func() bool { return spared.query("UPDATE t SET v = 'b' WHERE user_id = "+key) == "C:UPDATE 1 Z:I" })
}
