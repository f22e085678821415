package advice

import (
	"math"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"shardproxy/internal/pgtest"
	"shardproxy/topology"
	"shardproxy/topology/inspect"
)

// forge has no foreign keys, and user_id only says who acted. Of its three tenants, each has a third of the pages.
const forge = `
	CREATE TABLE users (id serial PRIMARY KEY, name text);
	CREATE TABLE boxes (id serial PRIMARY KEY, size int);
	CREATE TABLE notes (id serial PRIMARY KEY, box int, user_id int, body text);
	CREATE TABLE marks (id serial PRIMARY KEY, box int, user_id int);
	CREATE TABLE visits (token uuid PRIMARY KEY, hits int);
	CREATE TABLE colours (code text PRIMARY KEY, user_id int);
	CREATE TABLE pages (id int PRIMARY KEY, tenant_id int NOT NULL);
	CREATE TABLE tickets (id int PRIMARY KEY, state text);
	CREATE TABLE rooms (id int PRIMARY KEY, during int4range, EXCLUDE USING gist (during WITH &&));
	INSERT INTO users SELECT FROM generate_series(1, 3000);
	INSERT INTO boxes SELECT FROM generate_series(1, 3000);
	INSERT INTO notes (box, user_id) SELECT n % 3000 + 1, n * 7 % 2999 + 1 FROM generate_series(1, 9000) n;
	INSERT INTO marks (box, user_id) SELECT box, user_id FROM notes;
	INSERT INTO visits SELECT md5(n::text)::uuid FROM generate_series(1, 3000) n;
	INSERT INTO colours SELECT n, n FROM generate_series(1, 20) n;
	INSERT INTO pages SELECT n, n % 3 FROM generate_series(1, 3000) n;
	INSERT INTO tickets SELECT n FROM generate_series(1, 3000) n;
	ANALYZE`

// social has likes, whose user_id says who acted, and pins, whose user_id says whose they are.
const social = `
	CREATE TABLE users (id int PRIMARY KEY);
	CREATE TABLE posts (id int PRIMARY KEY, user_id int NOT NULL REFERENCES users);
	CREATE TABLE likes (user_id int, post_id int NOT NULL REFERENCES posts ON DELETE CASCADE, PRIMARY KEY (user_id, post_id));
	CREATE TABLE pins (user_id int, post_id int NOT NULL REFERENCES posts ON DELETE CASCADE, PRIMARY KEY (user_id, post_id));
	INSERT INTO users SELECT generate_series(1, 3000);
	INSERT INTO posts SELECT 3001 - id, id FROM users;
	INSERT INTO likes SELECT user_id % 3000 + 1, id FROM posts;
	INSERT INTO pins SELECT user_id, id FROM posts;
	ANALYZE`

func propose(t *testing.T, schema string) *Plan {
	t.Helper()
	db, err := Read(t.Context(), inspect.Over(pgtest.Database(t, schema).PgConn()))
	if err != nil {
		t.Fatal(err)
	}
	p, err := db.Propose(Choice{})
	if err != nil {
		t.Fatal(err)
	}
	return p
}

func advise(t *testing.T, p *Plan, calls map[string]int64) *Advice {
	t.Helper()
	r := Request{Shards: 4}
	for sql, n := range calls {
		r.Statements = append(r.Statements, Statement{SQL: sql, Calls: n})
	}
	a, err := p.Advise(t.Context(), r)
	if err != nil {
		t.Fatal(err)
	}
	return a
}

func TestAdvise(t *testing.T) {
	plans := map[string]*Plan{forge: propose(t, forge), social: propose(t, social)}
	for _, test := range []struct {
		name, schema string
		calls        map[string]int64
		want         string // the steps, sorted
	}{
		{"nothing to gain", forge, map[string]int64{"SELECT * FROM users WHERE id = $1": 1000, "SELECT * FROM boxes WHERE id = $1": 1000, "COMMIT": 1000}, ""},
		{"a busy table without an owner", forge, map[string]int64{"UPDATE visits SET hits = hits + 1 WHERE token = $1": 1000}, "visits: key token"},
		{"a table that nobody writes", forge, map[string]int64{"SELECT * FROM colours ORDER BY code": 1000}, "colours: reference"},
		{
			"ids that nobody reads", forge,
			map[string]int64{"INSERT INTO notes (user_id) VALUES ($1)": 1000, "SELECT * FROM notes WHERE user_id = $1": 1000},
			"notes: id_entries = off",
		},
		{"ids that are read", forge, map[string]int64{
			"INSERT INTO notes (user_id) VALUES ($1)": 1000, "SELECT * FROM notes WHERE user_id = $1": 1000, "SELECT * FROM notes WHERE id = $1": 1,
		}, ""},
		{"tables that only pay together", forge, map[string]int64{
			"SELECT * FROM notes n JOIN marks m ON m.box = n.box JOIN boxes b ON b.id = n.box WHERE b.id = $1": 1000,
			"INSERT INTO notes (box, user_id) VALUES ($1, $2)":                                                 100,
			"INSERT INTO marks (box, user_id) VALUES ($1, $2)":                                                 100,
			"UPDATE boxes SET size = size + 1 WHERE id = $1":                                                   100,
		}, "boxes: key id; marks: id_entries = off; marks: key box; notes: id_entries = off; notes: key box"},
		{"few distinct keys", forge, map[string]int64{"DELETE FROM pages WHERE tenant_id = $1 AND id = $2": 1000}, "pages: key id"},
		{"a key for a table whose writes cost most", forge, map[string]int64{"UPDATE tickets SET state = $1 WHERE id = $2": 1000}, "tickets: key id"},
		{"but not if a statement became refused", forge, map[string]int64{
			"UPDATE tickets SET state = $1 WHERE id = $2": 1000, "SELECT id FROM tickets ORDER BY id LIMIT 1 FOR UPDATE NOWAIT": 1,
		}, ""},
		{"an exclusion constraint", forge, map[string]int64{"UPDATE rooms SET during = $1 WHERE id = $2": 1000}, ""},
		{"who acted, and whose it is", social, map[string]int64{
			"INSERT INTO likes VALUES ($1, $2)": 1000, "INSERT INTO pins VALUES ($1, $2)": 1000,
			"INSERT INTO posts VALUES ($1, $2)": 1000, "SELECT * FROM posts WHERE user_id = $1": 5000,
		}, "likes: parent post_id"},
	} {
		a := advise(t, plans[test.schema], test.calls)
		var got []string
		for _, s := range a.Steps {
			got = append(got, Short(s.Table)+": "+s.Change())
		}
		slices.Sort(got)
		if diff := cmp.Diff(test.want, strings.Join(got, "; ")); diff != "" || a.After().OnTarget < a.Now.OnTarget {
			t.Errorf("%s: gain %v, then %v; steps (-want +got):\n%s", test.name, a.Now, a.After(), diff)
		}
	}
}

// TestCosts compares the model with what `go run ./bench/gain -flat -top 20` counts, without BEGIN and COMMIT.
func TestCosts(t *testing.T) {
	p := propose(t, social+"; CREATE TABLE plans (code text PRIMARY KEY); CREATE TABLE files (id serial PRIMARY KEY, user_id int); "+
		"INSERT INTO files (user_id) SELECT id FROM users; ANALYZE")
	for sql, want := range map[string]float64{
		"SELECT * FROM posts WHERE user_id = $1":  1,
		"SELECT * FROM posts WHERE id = $1":       2,
		"INSERT INTO files (user_id) VALUES ($1)": 4,
		"DELETE FROM files WHERE id = $1":         3,
		"INSERT INTO pins VALUES ($1, $2)":        1,
		"INSERT INTO likes VALUES ($1, $2)":       12,
		"SELECT * FROM likes WHERE post_id = $1":  4,
		"SELECT count(*) FROM posts":              258,
		"INSERT INTO plans VALUES ($1)":           3 * 256,
	} {
		m := newModel(p, []Statement{{SQL: sql}}, [2]int{256, 256})
		m.addOptions(&Request{})
		if err := m.readSamples(t.Context()); err != nil {
			t.Fatal(err)
		}
		st := m.stateOf(make(layout, len(m.tables)))
		call := m.estimate(m.shapes[0], st.footprint(m.shapes[0], st.layout), st.layout, m.sizes[0], byCount())
		if got := call.total(m.sizes[0]); math.Abs(got-want) > want/4 {
			t.Errorf("%s costs %.1f statements, want %v", sql, got, want)
		}
	}
}

// On each of 4 shards, a write of a reference table costs 2 reads, and its two phases 3.
func TestGainIsWeighted(t *testing.T) {
	a := advise(t, propose(t, "CREATE TABLE plans (code text PRIMARY KEY)"), map[string]int64{"SELECT * FROM plans": 800, "INSERT INTO plans VALUES ($1)": 100})
	if want := (800 + 100*2.0) / (800/4 + 100*(2+3)); math.Abs(a.Now.OnShards-want) > 0.01 {
		t.Errorf("the gain is %.2f, want %.2f", a.Now.OnShards, want)
	}
}

// TestExcess compares the share of the busiest shard with that of real hashes.
func TestExcess(t *testing.T) {
	const shards, trials = 16, 200
	for _, keys := range []int{3, 128, 2000} {
		sum := 0.0
		for trial := range trials {
			var counts [shards]int
			for key := range keys {
				counts[uint64(topology.HashInt(int64(trial*keys+key)))>>60]++
			}
			sum += float64(slices.Max(counts[:])) / float64(keys) / trials
		}
		if got := 1.0/shards + sizeOf(shards).excess(values{collisions: 1 / float64(keys)}); math.Abs(got-sum) > sum/5 {
			t.Errorf("%d keys: the busiest shard has a share of %.3f, want %.3f", keys, got, sum)
		}
	}
}

// TestImprove checks that the places of adopt follow the load, and stay when the command is repeated.
func TestImprove(t *testing.T) {
	p := propose(t, forge)
	visits := topology.TableName{Schema: "public", Name: "visits"}
	for calls, want := range map[int64]string{callsLeast - 1: "", callsLeast: "token"} {
		improved, _, err := p.Improve(t.Context(), []Statement{{SQL: "UPDATE visits SET hits = 1 WHERE token = $1", Calls: calls}}, 3)
		if err != nil {
			t.Fatal(err)
		}
		again, err := p.db.Resume(improved.Schema.Rules, Choice{})
		if err != nil {
			t.Fatal(err)
		}
		if got := again.Schema.Tables[visits].KeyColumn(); got != want || !again.Schema.Rules.Same(improved.Schema.Rules) {
			t.Errorf("with %d calls, the key is %q, want %q; rules %v, then %v", calls, got, want, improved.Schema.Rules, again.Schema.Rules)
		}
	}
}
