package proxy

import (
	"context"
	"maps"
	"testing"
	"time"

	"shardproxy/proxy/cluster"
)

// ask sends a statement whose answer may take a while.
func (c *client) ask(sql string) chan string {
	answer := make(chan string, 1)
	go func() { answer <- c.query(sql) }()
	return answer
}

// waitsBy waits until so many clients wait because of a limit.
func (k *kit) waitsBy(by cluster.Limit, want int) {
	k.t.Helper()
	waitFor(k.t, "clients wait because of "+string(by), func() bool {
		for _, l := range k.srv.Limits() {
			if l.Setting == string(by) {
				return l.Waiting == want
			}
		}
		return false
	})
}

// relimit puts other limits in force.
func (k *kit) relimit(change func(*cluster.Live)) {
	live := *k.srv.Live()
	live.Users = maps.Clone(live.Users)
	change(&live)
	k.srv.Reload(&live)
}

// relimitUser changes the settings of a user.
func (k *kit) relimitUser(name string, change func(*cluster.User)) {
	k.relimit(func(l *cluster.Live) {
		user := *l.Users[name] // others may be reading it
		change(&user)
		l.Users[name] = &user
	})
}

// TestKeyTransactions lets one hot key take no more than its part of a shard's backends, in each protocol.
func TestKeyTransactions(t *testing.T) {
	k := newKit(t, func(c *cluster.Config) { c.Pools.Max, c.KeyTransactions = 2, 1 })
	hot, other := itoa(k.keyOn(1, 0)), itoa(k.keyOn(1, 1))
	read := func(key string) string { return "SELECT v FROM t WHERE user_id = " + key }
	const none = "T C:SELECT 0 Z:I"
	first, second, third := k.connect(), k.connect(), k.connect()
	first.want("BEGIN", "C:BEGIN Z:T")
	first.want(read(hot), "T C:SELECT 0 Z:T")
	first.want(read(hot), "T C:SELECT 0 Z:T")
	waits := second.ask(read(hot))
	k.waitsBy(cluster.LimitKey, 1)
	third.want(read(other), none)
	third.want("SELECT a.v FROM t a JOIN r ON r.id = a.user_id WHERE a.user_id = "+itoa(k.keyOn(0, 0)), none)
	third.want("SELECT count(*) FROM t", "T D:0 C:SELECT 1 Z:I")
	third.want("BEGIN", "C:BEGIN Z:T") // one that works on another shard already must be able to end
	third.want(read(itoa(k.keyOn(0, 0))), "T C:SELECT 0 Z:T")
	third.want(read(hot), "T C:SELECT 0 Z:T")
	third.want("COMMIT", "C:COMMIT Z:I")
	k.cancel(second)
	if got := <-waits; got != "E:57014 Z:I" {
		t.Errorf("a canceled wait: %s, want E:57014 Z:I", got)
	}
	waits = second.ask(read(hot))
	k.waitsBy(cluster.LimitKey, 1)
	first.want("COMMIT", "C:COMMIT Z:I")
	if got := <-waits; got != none {
		t.Errorf("its turn has come: %s, want %v", got, none)
	}
	bound := k.connect()
	bound.want("SET shardproxy.key = '"+hot+"'", "C:SET Z:I")
	bound.want("BEGIN", "C:BEGIN Z:T")
	bound.want("SELECT 1", "T D:1 C:SELECT 1 Z:T")
	k.relimit(func(l *cluster.Live) { l.Pools.Wait = 10 * time.Millisecond })
	second.wantPipe("E:53300 Z:I", join(run("SELECT v FROM t WHERE user_id = $1", hot))...)
	k.relimit(func(l *cluster.Live) { l.Pools.Wait, l.Pools.Waiting = time.Minute, 1 })
	waits = second.ask(read(hot))
	k.waitsBy(cluster.LimitKey, 1)
	third.want(read(hot), "E:53300 Z:I") // the line is full
	k.relimit(func(l *cluster.Live) { l.KeyTransactions = 0 })
	if got := <-waits; got != none {
		t.Errorf("without the limit: %s, want %v", got, none)
	}
	bound.want("ROLLBACK", "C:ROLLBACK Z:I")
	k.atRest()
	for i := range k.srv.Shares.Keys {
		if running, _ := k.srv.Shares.Keys[i].Count(); len(running) > 0 {
			t.Errorf("%d keys are still counted", len(running))
		}
	}
}

// TestUserTransactions leaves backends of a role to its other users, and of each shard by itself. A pause makes nobody give up.
func TestUserTransactions(t *testing.T) {
	k := newKit(t, func(c *cluster.Config) {
		c.Pools.Max, c.Pools.Wait, c.Pools.Waiting = 2, 100*time.Millisecond, 1
		c.Users["app"].MaxTransactions = 1
	})
	greedy, more, modest := k.connect(), k.connect(), k.connectAs("two")
	greedy.want("BEGIN", "C:BEGIN Z:T")
	greedy.want(on1+"SELECT 1", "T D:1 C:SELECT 1 Z:T")
	more.want(on1+"SELECT 1", "E:53300 Z:I")
	more.want(on2+"SELECT 1", "T D:1 C:SELECT 1 Z:I")
	modest.want(on1+"SELECT 1", "T D:1 C:SELECT 1 Z:I")

	k.relimit(func(l *cluster.Live) { l.Pools.Wait = time.Second })
	paused := make(chan error, 1)
	go func() { paused <- k.srv.Pause(context.Background(), "s1") }()
	waitFor(t, "the pause begins", func() bool { return k.srv.Paused("s1") })
	waits, waitsToo := more.ask(on1+"SELECT 2"), k.connect().ask(on1+"SELECT 2")
	k.waitsBy(cluster.LimitUser, 2) // more than may wait otherwise
	greedy.want("COMMIT", "C:COMMIT Z:I")
	if err := <-paused; err != nil {
		t.Fatal(err)
	}
	k.waitsBy(cluster.LimitUser, 1)                                       // and one at the gate
	time.Sleep(1200 * time.Millisecond)                                   // they would have given up
	k.relimitUser("app", func(u *cluster.User) { u.MaxTransactions = 0 }) // or the last has a second for its turn after the pause
	if err := k.srv.Resume("s1"); err != nil {
		t.Fatal(err)
	}
	for _, answer := range []chan string{waits, waitsToo} {
		if got := <-answer; got != "T D:2 C:SELECT 1 Z:I" {
			t.Errorf("behind the pause: %s, want T D:2 C:SELECT 1 Z:I", got)
		}
	}
	k.atRest()
}

// TestTurnOutlastsAFailover: those behind who waits for a primary wait too.
func TestTurnOutlastsAFailover(t *testing.T) {
	const wait = 2 * time.Second // enough to find out that the shard is away
	k := newKit(t, outlasting(time.Minute, 100), func(c *cluster.Config) { c.Pools.Wait, c.UserTransactions = wait, 1 })
	holder, first, last := k.connect(), k.connect(), k.connect()
	holder.want("BEGIN", "C:BEGIN Z:T")
	holder.want(on1+"SELECT 1", "T D:1 C:SELECT 1 Z:T")
	answers := []chan string{first.ask(on1 + "SELECT 1"), last.ask(on1 + "SELECT 1")}
	k.waitsBy(cluster.LimitUser, 2)
	k.away(0)
	holder.want(on1+"SELECT 1", "E:40001 Z:E")
	waitFor(t, "the shard is away", k.srv.Pools.AnyAway)
	holder.want("ROLLBACK", "C:ROLLBACK Z:I")
	time.Sleep(wait + 200*time.Millisecond)                     // the last would have given up
	k.relimit(func(l *cluster.Live) { l.UserTransactions = 0 }) // or it has no more than wait for its turn once the shard is back
	k.mid[0].refuseAll(false)
	for _, answer := range answers {
		if got := <-answer; got != "T D:1 C:SELECT 1 Z:I" {
			t.Errorf("answer = %s, want T D:1 C:SELECT 1 Z:I", got)
		}
	}
	k.atRest()
}

// TestWaitingMax refuses at once what would wait behind too many, but for what a pause has held back.
func TestWaitingMax(t *testing.T) {
	k := newKit(t, func(c *cluster.Config) { c.Pools.Max, c.Pools.Waiting = 1, 1 })
	holder, waiter, late := k.connect(), k.connect(), k.connect()
	holder.want("BEGIN", "C:BEGIN Z:T")
	holder.want(on1+"SELECT 1", "T D:1 C:SELECT 1 Z:T")
	answer := waiter.ask(on1 + "SELECT 1")
	k.waitsBy(cluster.LimitAcquire, 1)
	late.want(on1+"SELECT 1", "E:53300 Z:I")
	late.want(on2+"SELECT 1", "T D:1 C:SELECT 1 Z:I")
	holder.want("COMMIT", "C:COMMIT Z:I")
	if got := <-answer; got != "T D:1 C:SELECT 1 Z:I" {
		t.Errorf("answer = %s, want T D:1 C:SELECT 1 Z:I", got)
	}
	if err := k.srv.Pause(context.Background(), "s1"); err != nil {
		t.Fatal(err)
	}
	var answers []chan string
	for range 5 {
		answers = append(answers, k.connect().ask(on1+"SELECT 1"))
	}
	k.waitsBy(cluster.LimitAcquire, len(answers))
	if err := k.srv.Resume("s1"); err != nil {
		t.Fatal(err)
	}
	for _, answer := range answers {
		if got := <-answer; got != "T D:1 C:SELECT 1 Z:I" {
			t.Errorf("answer = %s, want T D:1 C:SELECT 1 Z:I", got)
		}
	}
	k.atRest()
}

// TestMaxRate spreads what a user begins, and refuses what would wait for too long.
func TestMaxRate(t *testing.T) {
	k := newKit(t, func(c *cluster.Config) { c.Users["app"].Rate, c.Users["app"].Burst = 20, 3 })
	c, free := k.connect(), k.connectAs("two")
	begin := time.Now()
	for range 5 { // of which three at once, and two after 50 ms each
		c.want("BEGIN", "C:BEGIN Z:T")
		c.want("SELECT 1", "T D:1 C:SELECT 1 Z:T")
		c.want(on2+"SELECT 1", "T D:1 C:SELECT 1 Z:T")
		c.want("COMMIT", "C:COMMIT Z:I")
	}
	if took := time.Since(begin); took < 100*time.Millisecond {
		t.Errorf("five transactions took %v", took)
	}
	k.relimit(func(l *cluster.Live) { l.Pools.Wait = time.Millisecond })
	k.relimitUser("app", func(u *cluster.User) { u.Rate, u.Burst = 1, 1 }) // a busy machine may not run more than 20 a second
	for range 4 {
		if got := c.query("SELECT 1"); got == "E:53300 Z:I" {
			free.want("SELECT 1", "T D:1 C:SELECT 1 Z:I")
			k.atRest()
			return
		}
	}
	t.Error("nothing was refused")
}
