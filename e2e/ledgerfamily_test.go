package e2e

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"sync"
	"testing"

	"github.com/jackc/pgx/v5/pgconn"

	"shardproxy/topology"
)

const (
	familyClients   = 4
	familyTopicsMax = 8 // of one client at a time
)

// families are topics of users, and rows of any users that refer to them by foreign keys: votes go with their topic, a report keeps it,
// and replies live with it. A topic belongs to one client, who makes it, changes its key and deletes it. All clients refer to all topics.
type families struct {
	*book

	mu     sync.Mutex // guards the fields below, and what they lead to
	last   int64      // number given to a topic, a key, or a row that refers to a topic
	topics []*topic
	living []*topic // that others may refer to
	rows   map[int64]*referring
}

// topic is known by a name that never changes.
type topic struct {
	name, user, key int64
	is              presence
	touched         bool    // its client has tried to change its key, or to delete it
	votes           []int64 // that are certain to be there as long as the topic
	reported        bool    // somebody has tried to report it
}

// referring is a vote, a report or a reply.
type referring struct {
	to *topic
	is presence
}

// familyClient writes one thing after the other.
type familyClient struct {
	bookClient
	of     *families
	random *rand.Rand
	own    []*topic
}

// openFamilies lets further clients write, who use foreign keys.
func (b *book) openFamilies(t *testing.T) *families {
	t.Helper()
	s := connect(t, b.dsns[0])
	s.must(t, "CREATE TABLE topics (user_id bigint NOT NULL, id bigserial PRIMARY KEY, name bigint NOT NULL UNIQUE)")
	s.must(t, "CREATE TABLE votes (user_id bigint, id bigint, topic bigint NOT NULL REFERENCES topics "+
		"ON DELETE CASCADE ON UPDATE CASCADE, PRIMARY KEY (user_id, id))")
	s.must(t, "CREATE TABLE reports (user_id bigint, id bigint, topic bigint NOT NULL REFERENCES topics "+
		"ON DELETE RESTRICT ON UPDATE CASCADE, PRIMARY KEY (user_id, id))")
	s.must(t, "CREATE TABLE replies (id bigint, name bigint NOT NULL REFERENCES topics (name) ON DELETE CASCADE, PRIMARY KEY (name, id))")
	f := &families{book: b, rows: make(map[int64]*referring)}
	ctx, cancel := context.WithCancel(context.WithoutCancel(t.Context()))
	all := b.cancel
	b.cancel = func() {
		all()
		cancel()
	}
	b.clients += familyClients
	for i := range familyClients {
		c := &familyClient{
			bookClient: bookClient{book: b, name: fmt.Sprintf("family %d", i), proxy: i % len(b.dsns), extended: i%2 == 0},
			of:         f, random: rand.New(rand.NewPCG(b.seed, 200+uint64(i))),
		}
		b.wg.Go(func() { c.work(ctx, c.write) })
	}
	return f
}

func (f *families) number() int64 {
	f.mu.Lock()
	defer f.mu.Unlock()
	f.last++
	return f.last
}

// write does one thing, by itself or in a transaction.
func (c *familyClient) write(ctx context.Context) {
	user := 1 + c.random.Int64N(bookAccounts)
	switch dice := c.random.IntN(13); {
	case len(c.own) == 0 || dice < 2 && len(c.own) < familyTopicsMax:
		c.makeTopic(ctx, user)
	case dice < 4:
		c.refer(ctx, "replies", user)
	case dice < 6:
		c.refer(ctx, "votes", user)
	case dice < 7:
		c.refer(ctx, "reports", user)
	case dice < 9:
		c.removeTopic(ctx, c.random.IntN(len(c.own)))
	case dice < 10:
		c.changeKey(ctx, c.random.IntN(len(c.own)))
	default:
		c.find(ctx, c.own[c.random.IntN(len(c.own))])
	}
}

// change runs a statement that changes or gives one row. refused says that a foreign key has refused it.
func (c *familyClient) change(ctx context.Context, what, sql string, args ...int64) (o outcome, refused bool) {
	begin := [...]string{"", "", "BEGIN", "BEGIN ISOLATION LEVEL REPEATABLE READ"}[c.random.IntN(4)]
	what += " (" + begin + ")"
	var err error
	if begin != "" {
		if _, _, err = c.do(ctx, begin); err == nil {
			_, _, err = c.do(ctx, "SELECT count(*) FROM topics") // which takes the snapshots
		}
	}
	var affected int64
	if err == nil {
		_, affected, err = c.do(ctx, sql, args...)
	}
	within := begin != ""
	if err == nil && within {
		_, _, err = c.do(ctx, "COMMIT")
		within = false
	}
	var e *pgconn.PgError
	switch {
	case errors.As(err, &e) && (e.Code == "23503" || e.Code == "40P01"):
		o, refused = undone, e.Code == "23503"
	default:
		o = c.outcome(what, err)
	}
	if err != nil && begin != "" && !c.conn.IsClosed() {
		_, _, _ = c.do(ctx, "ROLLBACK")
	}
	switch {
	case within && err != nil:
		o = undone
	case o == done && affected != 1:
		c.wrong("%s, through proxy %s: %s has %d rows", c.name, c.proxies[c.proxy].name, what, affected)
	}
	if o == done {
		c.did(c.name)
	}
	return o, refused
}

func (c *familyClient) makeTopic(ctx context.Context, user int64) {
	at := &topic{name: c.of.number(), user: user, key: c.of.number()}
	o, refused := c.change(ctx, fmt.Sprintf("topic %d", at.name), "INSERT INTO topics VALUES ($1, $2, $3)", at.user, at.key, at.name)
	if refused {
		c.wrong("%s: topic %d is refused by a foreign key", c.name, at.name)
	}
	c.of.mu.Lock()
	defer c.of.mu.Unlock()
	at.is = became(o, absent, present)
	if c.of.topics = append(c.of.topics, at); o == done {
		c.own, c.of.living = append(c.own, at), append(c.of.living, at)
	}
}

// became gives the presence of a row after something that would change it from was to will.
func became(o outcome, was, will presence) presence {
	switch o {
	case done:
		return will
	case undone:
		return was
	}
	return either
}

// refer adds a row that refers to any topic.
func (c *familyClient) refer(ctx context.Context, table string, user int64) {
	c.of.mu.Lock()
	if len(c.of.living) == 0 {
		c.of.mu.Unlock()
		return
	}
	at := c.of.living[c.random.IntN(len(c.of.living))]
	if table == "reports" {
		if at.name%4 != 0 { // the others can always be deleted
			table = "votes"
		} else {
			at.reported = true
		}
	}
	key := at.key
	c.of.mu.Unlock()
	id := c.of.number()
	values, args := "($1, $2, $3)", []int64{user, id, key}
	if table == "replies" {
		values, args = "($1, $2)", []int64{id, at.name}
	}
	o, refused := c.change(ctx, fmt.Sprintf("%s: row %d for topic %d", table, id, at.name), "INSERT INTO "+table+" VALUES "+values, args...)
	c.of.mu.Lock()
	defer c.of.mu.Unlock()
	if refused && !at.touched {
		c.wrong("%s, through proxy %s: topic %d is there, but a row of %s that refers to it is refused", c.name, c.proxies[c.proxy].name, at.name, table)
	}
	c.of.rows[id] = &referring{at, became(o, absent, present)}
	if table == "votes" && o == done {
		at.votes = append(at.votes, id)
	}
}

// findings find a topic by its key $1, or also its vote $2. None has a shard key.
var findings = []string{
	"SELECT name FROM topics WHERE id = $1",
	"UPDATE topics SET name = name WHERE id IN ($1, -1)",
	"SELECT user_id FROM votes WHERE topic = $1 AND id = $2",
	"UPDATE votes SET id = id WHERE topic = $1 AND id = $2",
	"SELECT v.user_id FROM topics t JOIN votes v ON v.topic = t.id WHERE t.id = $1 AND v.id = $2",
}

// find looks for a topic of the client, or for one of its votes. Nobody else removes either.
func (c *familyClient) find(ctx context.Context, at *topic) {
	sql := findings[c.random.IntN(len(findings))]
	c.of.mu.Lock()
	args := []int64{at.key}
	if strings.Contains(sql, "$2") && len(at.votes) > 0 {
		args = append(args, at.votes[c.random.IntN(len(at.votes))])
	} else if strings.Contains(sql, "$2") {
		sql = findings[0]
	}
	c.of.mu.Unlock()
	c.change(ctx, fmt.Sprintf("%s, with %v", sql, args), sql, args...)
}

// touch takes a topic of the client for a change, of which others may know before the client does.
func (c *familyClient) touch(i int) *topic {
	c.of.mu.Lock()
	defer c.of.mu.Unlock()
	c.own[i].touched = true
	return c.own[i]
}

// leave is called for a topic that is gone, or of which the client was not told what became of it.
func (c *familyClient) leave(i int) {
	at := c.own[i]
	c.own = slices.Delete(c.own, i, i+1)
	c.of.living = slices.DeleteFunc(c.of.living, func(o *topic) bool { return o == at })
}

func (c *familyClient) removeTopic(ctx context.Context, i int) {
	at := c.touch(i)
	o, refused := c.change(ctx, fmt.Sprintf("delete of topic %d", at.name), "DELETE FROM topics WHERE id = $1", at.key)
	c.of.mu.Lock()
	defer c.of.mu.Unlock()
	if refused && !at.reported {
		c.wrong("%s, through proxy %s: topic %d, which nobody has reported, cannot be deleted", c.name, c.proxies[c.proxy].name, at.name)
	}
	at.is = became(o, present, absent)
	if o != undone {
		c.leave(i)
	}
}

func (c *familyClient) changeKey(ctx context.Context, i int) {
	at, next := c.touch(i), c.of.number()
	o, refused := c.change(ctx, fmt.Sprintf("change of the key of topic %d", at.name), "UPDATE topics SET id = $2 WHERE id = $1", at.key, next)
	c.of.mu.Lock()
	defer c.of.mu.Unlock()
	if refused {
		c.wrong("%s, through proxy %s: the key of topic %d cannot change", c.name, c.proxies[c.proxy].name, at.name)
	}
	switch o {
	case done:
		at.key = next
	case unknown:
		at.key = 0 // is one of the two
		c.leave(i)
	}
}

// familyRow is a row as it is stored: a topic by its name, with its key, or one that refers to a topic by its key.
type familyRow struct{ id, key int64 }

// check compares the rows of all shards with what the clients were told.
func (f *families) check(t *testing.T) {
	t.Helper()
	snap, err := f.journal.Load(t.Context())
	if err != nil {
		t.Fatal(err)
	}
	var topics, rows []familyRow
	for _, table := range []struct {
		sql string
		to  *[]familyRow
	}{
		{"SELECT user_id, name, id FROM topics", &topics},
		{"SELECT user_id, id, topic FROM votes UNION ALL SELECT user_id, id, topic FROM reports", &rows},
		{"SELECT coalesce(t.user_id, 0), r.id, coalesce(t.id, 0) FROM replies r LEFT JOIN topics t USING (name)", &rows},
	} {
		for i, shard := range f.harnessShards().Shards {
			for _, row := range onShard(t, shard, table.sql) {
				if owner := int(snap.Owner(topology.HashInt(int64(number(t, row[0]))))); owner != i {
					t.Errorf("%s: row %v is on shard s%d, its owner is s%d", table.sql, row, i+1, owner+1)
				}
				*table.to = append(*table.to, familyRow{int64(number(t, row[1])), int64(number(t, row[2]))})
			}
		}
	}
	f.mu.Lock()
	defer f.mu.Unlock()
	for _, fault := range f.faults(topics, rows) {
		t.Error(fault)
	}
	t.Logf("%d topics of %d are left, with %d rows of %d that refer to them", len(topics), len(f.topics), len(rows), len(f.rows))
}

// faults lists all that is not as the clients were told: a row that refers to a topic is there as long as the topic.
func (f *families) faults(topics, rows []familyRow) (faults []string) {
	fault := func(format string, args ...any) { faults = append(faults, fmt.Sprintf(format, args...)) }
	keys, named := make(map[int64]int64), make(map[int64]int64) // of the topics that are there, by their keys and by their names
	for _, r := range topics {
		if keys[r.key] != 0 || named[r.id] != 0 {
			fault("topic %d is there twice, or its key %d", r.id, r.key)
		}
		keys[r.key], named[r.id] = r.id, r.key
	}
	for _, at := range f.topics {
		key, there := named[at.name]
		if there != (at.is == present) && at.is != either || there && at.is == present && at.key != 0 && key != at.key {
			fault("topic %d is there: %v, with key %d; want %+v", at.name, there, key, *at)
		}
		delete(named, at.name)
	}
	for name := range named {
		fault("topic %d is there, which nobody has made", name)
	}
	stored := make(map[int64]bool)
	for _, r := range rows {
		name, there := keys[r.key]
		at := f.rows[r.id]
		switch {
		case stored[r.id]:
			fault("row %d is there twice", r.id)
		case !there:
			fault("row %d refers to topic key %d, which no topic has", r.id, r.key)
		case at == nil || at.is == absent || at.to.name != name:
			fault("row %d refers to topic %d, want %+v", r.id, name, at)
		}
		stored[r.id] = true
	}
	there := make(map[int64]bool)
	for _, name := range keys {
		there[name] = true
	}
	for id, at := range f.rows {
		if at.is == present && there[at.to.name] && !stored[id] {
			fault("row %d is gone, but topic %d, to which it refers, is there", id, at.to.name)
		}
	}
	return faults
}

// TestFamiliesSee holds that the clients' book sees each way in which rows with foreign keys can be wrong.
func TestFamiliesSee(t *testing.T) {
	kept, gone, unsure := &topic{name: 1, key: 11, is: present}, &topic{name: 2, key: 12, is: absent}, &topic{name: 3, key: 13, is: either}
	f := &families{topics: []*topic{kept, gone, unsure}, rows: map[int64]*referring{
		21: {kept, present}, 22: {gone, present}, 23: {unsure, present}, 24: {kept, absent}, 25: {kept, either},
	}}
	for name, test := range map[string]struct {
		topics, rows []familyRow
		want         string // "": nothing is wrong
	}{
		"nothing":                        {[]familyRow{{1, 11}}, []familyRow{{21, 11}}, ""},
		"what nobody was told":           {[]familyRow{{1, 11}, {3, 13}}, []familyRow{{21, 11}, {23, 13}, {25, 11}}, ""},
		"a topic is lost":                {nil, nil, "topic 1 is there: false"},
		"a topic has come back":          {[]familyRow{{1, 11}, {2, 12}}, []familyRow{{21, 11}, {22, 12}}, "topic 2 is there: true"},
		"a topic that nobody made":       {[]familyRow{{1, 11}, {9, 19}}, []familyRow{{21, 11}}, "topic 9 is there, which nobody"},
		"a topic has another key":        {[]familyRow{{1, 10}}, []familyRow{{21, 10}}, "topic 1 is there: true, with key 10"},
		"an orphan":                      {[]familyRow{{1, 11}}, []familyRow{{21, 11}, {22, 12}}, "row 22 refers to topic key 12, which no topic has"},
		"a row went without its topic":   {[]familyRow{{1, 11}}, nil, "row 21 is gone, but topic 1"},
		"a row that was refused":         {[]familyRow{{1, 11}}, []familyRow{{21, 11}, {24, 11}}, "row 24 refers to topic 1, want"},
		"a row refers to another topic":  {[]familyRow{{1, 11}, {3, 13}}, []familyRow{{21, 13}, {23, 13}}, "row 21 refers to topic 3, want"},
		"a row on two shards":            {[]familyRow{{1, 11}}, []familyRow{{21, 11}, {21, 11}}, "row 21 is there twice"},
		"half of a topic that may be so": {[]familyRow{{1, 11}, {3, 13}}, []familyRow{{21, 11}}, "row 23 is gone, but topic 3"},
	} {
		got := strings.Join(f.faults(test.topics, test.rows), "\n")
		if (got == "") != (test.want == "") || !strings.Contains(got, test.want) {
			t.Errorf("%s: the book sees %q, want %q", name, got, test.want)
		}
	}
}
