package mover

import (
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"
	"github.com/jackc/pgx/v5"

	"shardproxy/internal/pgtest"
	"shardproxy/topology"
)

const tokensSchema = `CREATE TABLE tokens (id int PRIMARY KEY, user_id int NOT NULL, token int UNIQUE, body text);
ALTER TABLE tokens ALTER body SET STORAGE EXTERNAL;`

func tokens() Table { return table1("public", "tokens", "user_id", topology.KeyInt) }

// hands is a table of rows with unique tokens, on both sides. At most one row of both sides together may have a token.
// The source begins with the rows of the ranges, and each side has rows of other ranges.
type hands struct {
	*world
	random          *rand.Rand
	conn            [2]*pgx.Conn
	inside, outside []int
	rows            [2]map[int]int // by Side and id: the token, or -1
	next            int            // id
	refused         int            // writes that were refused because of a row that does not count
}

const tokensMax = 12

func newHands(w *world, seed uint64) *hands {
	h := &hands{world: w, random: rand.New(rand.NewPCG(seed, 1)), rows: [2]map[int]int{{}, {}}}
	for side := range h.conn {
		h.conn[side] = w.server[side].Connect(w.t, w.db[side])
	}
	for k := 1; len(h.inside) < 5 || len(h.outside) < 5; k++ {
		if w.m.ranges.contain(topology.HashInt(int64(k))) {
			h.inside = append(h.inside, k)
		} else {
			h.outside = append(h.outside, k)
		}
	}
	return h
}

func (h *hands) free(token int) bool {
	for _, rows := range h.rows {
		for _, t := range rows {
			if t == token {
				return false
			}
		}
	}
	return true
}

// owner is the side that owns the ranges.
func (h *hands) step(owner Side) {
	h.t.Helper()
	side := Side(h.random.IntN(2))
	keys := h.outside
	if side == owner && h.random.IntN(4) > 0 {
		keys = h.inside
	}
	key := keys[h.random.IntN(len(keys))]
	token := h.random.IntN(tokensMax)
	if !h.free(token) {
		token = -1
	}
	var ids []int
	for id := range h.rows[side] {
		ids = append(ids, id)
	}
	slices.Sort(ids)
	id, action := 0, 0
	if len(ids) > 0 {
		id, action = ids[h.random.IntN(len(ids))], h.random.IntN(6)
	}
	after := id
	var sql string
	switch action {
	case 0:
		h.next++
		after = h.next
		sql = fmt.Sprintf("INSERT INTO tokens VALUES (%d, %d, nullif(%d, -1), repeat('%[1]d ', 1000))", after, key, token)
	case 1:
		sql = fmt.Sprintf("DELETE FROM tokens WHERE id = %d", id)
	case 2:
		h.next++
		after = h.next
		sql = fmt.Sprintf("UPDATE tokens SET id = %d, token = nullif(%d, -1) WHERE id = %d", after, token, id)
	case 3:
		if side != owner { // this side must not write rows of the ranges
			return
		}
		sql = fmt.Sprintf("UPDATE tokens SET user_id = %d, token = nullif(%d, -1) WHERE id = %d", key, token, id)
	default:
		sql = fmt.Sprintf("UPDATE tokens SET token = nullif(%d, -1) WHERE id = %d", token, id)
	}
	_, err := h.conn[side].Exec(h.t.Context(), sql)
	if pgCode(err) == "23505" {
		h.refused++
		return
	}
	if err != nil {
		h.t.Fatalf("%s: %v", sql, err)
	}
	if action > 0 {
		delete(h.rows[side], id)
	}
	if action != 1 {
		h.rows[side][after] = token
	}
}

// check compares the rows that count on each side with what was written. It also compares the rows of the ranges on both sides with each other.
func (h *hands) check(owner Side) {
	h.t.Helper()
	inside := h.world.inside(tokens())
	const columns = "SELECT concat_ws(' ', id, user_id, coalesce(token, -1), body) FROM tokens WHERE "
	want, got := h.world.rows(owner, columns+inside+" ORDER BY id"), h.world.rows(1-owner, columns+inside+" ORDER BY id")
	if diff := cmp.Diff(want, got); diff != "" {
		h.t.Fatalf("the rows of the ranges differ:\n%.3000s", diff)
	}
	for side := range Side(2) {
		where := "true"
		if side != owner {
			where = "NOT " + inside
		}
		var want []string
		for id, token := range h.rows[side] {
			want = append(want, fmt.Sprint(id, " ", token))
		}
		slices.Sort(want)
		got := h.world.rows(side, "SELECT concat(id, ' ', coalesce(token, -1)) FROM tokens WHERE "+where)
		slices.Sort(got)
		if diff := cmp.Diff(want, got); diff != "" {
			h.t.Fatalf("the %v has other rows than were written:\n%s", side, diff)
		}
	}
}

// TestUniqueValuesChangeHands moves rows. Meanwhile unique values go from these rows to rows of the other side, and back: during the copy, while the stream is
// behind, and on the way back.
func TestUniqueValuesChangeHands(t *testing.T) {
	left := int64(0)
	for seed := range uint64(2) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			w := newWorld(t, replicaRole, tokensSchema, tokens())
			h := newHands(w, seed)
			for range 60 {
				h.step(Source)
			}
			w.exec(Target, "CREATE TABLE own AS SELECT * FROM tokens; TRUNCATE tokens") // the target may have no rows of the ranges before the copy
			w.exec(Target, "INSERT INTO tokens SELECT * FROM own; DROP TABLE own")
			snapshot, err := w.m.Prepare(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			defer snapshot.Close()
			for range 60 {
				h.step(Source)
			}
			if err := w.m.Copy(t.Context(), snapshot, CopyOptions{Workers: 2}); err != nil {
				t.Fatal(err)
			}
			back := w.m.Reverse()
			if _, err := back.PrepareStream(t.Context()); err != nil {
				t.Fatal(err)
			}
			left += h.stream(w.m, Source)
			lsn, err := back.SourceLSN(t.Context())
			if err != nil {
				t.Fatal(err)
			}
			h.flip()
			if err := back.StartAt(t.Context(), lsn); err != nil {
				t.Fatal(err)
			}
			left += h.stream(back, Target)
			t.Logf("%d statements met a copy that does not count", h.refused)
		})
	}
	if left == 0 {
		t.Error("no stream has met a value of another row: the test does not test what it should")
	}
}

// stream runs the stream several times. Each time there are changes that it first has to catch up with. It returns how many rows were left out.
func (h *hands) stream(m *Mover, owner Side) (left int64) {
	h.t.Helper()
	for range 4 {
		for range 40 {
			h.step(owner)
		}
		s := start(h.t, m, StreamOptions{})
		for range 20 {
			h.step(owner)
		}
		s.catchUp()
		h.check(owner)
		left += s.Status().LeftOut
		if err := s.stop(); err != nil {
			h.t.Fatal(err)
		}
	}
	return left
}

// flip makes the target the owner of the ranges.
func (h *hands) flip() {
	for _, row := range h.world.rows(Source, "SELECT id FROM tokens WHERE "+h.world.inside(tokens())) {
		var id int
		_, _ = fmt.Sscan(row, &id)
		h.rows[Target][id] = h.rows[Source][id]
		delete(h.rows[Source], id)
	}
}

// TestUniqueValueOfTwoRows has the same value in a row on the source and in one on the target. The stream must wait until the target's row has given it up.
func TestUniqueValueOfTwoRows(t *testing.T) {
	w := newWorld(t, replicaRole, tokensSchema, tokens())
	h := newHands(w, 0)
	w.copy(CopyOptions{})
	w.exec(Target, fmt.Sprintf("INSERT INTO tokens VALUES (1, %d, 7)", h.outside[0]))
	w.exec(Source, fmt.Sprintf("INSERT INTO tokens VALUES (2, %d, 7)", h.inside[0]))
	s := start(t, w.m, StreamOptions{})
	time.AfterFunc(300*time.Millisecond, func() { w.exec(Target, "DELETE FROM tokens WHERE id = 1") })
	s.catchUp()
	w.same()
}

// TestUniqueValueGivenUpBehindTheEnd stops a stream at a position before a row gives up its value. This stream leaves
// the row out, and the next one must insert it.
func TestUniqueValueGivenUpBehindTheEnd(t *testing.T) {
	w := newWorld(t, replicaRole, tokensSchema, tokens())
	h := newHands(w, 0)
	w.copy(CopyOptions{})
	end := func() StreamOptions {
		t.Helper()
		lsn, err := w.m.SourceLSN(t.Context())
		if err != nil {
			t.Fatal(err)
		}
		return StreamOptions{StopAt: lsn}
	}
	w.exec(Source, fmt.Sprintf("INSERT INTO tokens VALUES (1, %d, 6), (2, %[1]d, 7)", h.inside[0]))
	first := end()
	w.exec(Source, "UPDATE tokens SET token = 8 WHERE id = 2")
	w.exec(Target, fmt.Sprintf("INSERT INTO tokens VALUES (3, %d, 7)", h.outside[0]))
	for _, run := range []struct {
		options StreamOptions
		want    string
	}{{first, "1 6"}, {end(), "1 6, 2 8"}} {
		if err := w.m.NewStream(run.options).Run(t.Context()); err != nil {
			t.Fatal(err)
		}
		if got := w.one(Target, "SELECT string_agg(id || ' ' || token, ', ' ORDER BY id) FROM tokens WHERE "+w.inside(tokens())); got != run.want {
			t.Errorf("the target has %s, want %s", got, run.want)
		}
	}
}

// TestUniqueValueOfHiddenRow has a transaction in the stream that other sessions do not see yet, because it waits for a
// synchronous replica. So although a query on the source does not find the row, the stream must not leave it out.
func TestUniqueValueOfHiddenRow(t *testing.T) {
	source := pgtest.Start(t)
	w := newWorldOn(t, [2]*pgtest.Server{source, pgtest.Shared(t)}, replicaRole, tokensSchema, tokens())
	h := newHands(w, 0)
	w.copy(CopyOptions{})
	w.exec(Target, fmt.Sprintf("INSERT INTO tokens VALUES (1, %d, 7)", h.outside[0]))
	waitFor := func(replicas string) {
		source.Exec(t, "postgres", "ALTER SYSTEM SET synchronous_standby_names = "+literal(replicas))
		source.Exec(t, "postgres", "SELECT pg_reload_conf()")
	}
	waitFor("nobody")
	inserted := make(chan error, 1)
	insert := func() {
		_, err := h.conn[Source].Exec(t.Context(), fmt.Sprintf("SET synchronous_commit = on; INSERT INTO tokens VALUES (2, %d, 7)", h.inside[0]),
			pgx.QueryExecModeSimpleProtocol)
		inserted <- err
	}
	go insert()
	for w.one(Source, "SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'") == "0" {
		select {
		case err := <-inserted: // the server did not use the new setting yet, so the commit did not wait
			if err != nil {
				t.Fatal(err)
			}
			w.exec(Source, "DELETE FROM tokens WHERE id = 2")
			go insert()
		default:
		}
	}
	var taken ErrTaken
	if err := w.m.NewStream(StreamOptions{}).Run(t.Context()); !errors.As(err, &taken) || Permanent(err) {
		t.Errorf("the stream ended with %v", err)
	}
	waitFor("")
	if err := <-inserted; err != nil {
		t.Fatal(err)
	}
	w.exec(Target, "DELETE FROM tokens WHERE id = 1")
	s := start(t, w.m, StreamOptions{})
	s.catchUp()
	w.same()
}
