package proxy

import (
	"fmt"
	"regexp"
	"strings"
	"sync"
	"testing"

	"shardproxy/internal/pgtest"
)

// newNotesKit has notes by any user on the names of any user. Name n belongs to a user of shard n.
func newNotesKit(t *testing.T) *albumKit {
	t.Helper()
	k := newNamesKit(t)
	for _, c := range []*client{k.connect(), k.plain()} {
		k.do(c, "INSERT INTO names VALUES (0, U0), (1, U1), (2, U2)", "INSERT INTO parts VALUES (0, 0), (1, 1), (2, 2)",
			`CREATE TABLE notes (id serial PRIMARY KEY, user_id bigint NOT NULL, name_id int REFERENCES names ON DELETE CASCADE ON UPDATE CASCADE,
				part_id int REFERENCES parts, late_id int REFERENCES names DEFERRABLE INITIALLY DEFERRED, text text)`,
			"CREATE TABLE stars (user_id bigint, name_id int REFERENCES names ON DELETE CASCADE, PRIMARY KEY (user_id, name_id))",
			"CREATE TABLE links (part_id int NOT NULL REFERENCES parts ON DELETE CASCADE, name_id int REFERENCES names ON DELETE SET NULL)",
			"CREATE TABLE labels (part_id int REFERENCES parts, label int, PRIMARY KEY (part_id, label))")
	}
	return k
}

// sends reports whether any shard gets a text while f runs.
func (k *kit) sends(text string, f func()) (sent bool) {
	var rules []*midRule
	for _, m := range k.mid {
		rule := m.on(text, holdBack)
		close(rule.pass)
		rules = append(rules, rule)
	}
	f()
	for i, m := range k.mid {
		sent = m.disarm(rules[i]) || sent
	}
	return sent
}

func TestReferenceCommitsInOnePhase(t *testing.T) {
	k := newNotesKit(t)
	c, name := k.connect(), 10
	for _, encoding := range []string{"UTF8", "LATIN1"} {
		c.does("SET client_encoding = " + encoding)
		for _, asking := range askings[:4] {
			for _, sql := range []string{
				"INSERT INTO notes (user_id, name_id) VALUES (U1, #) RETURNING id",
				"INSERT INTO notes (user_id, name_id, part_id, late_id) VALUES (U1, #, 0, #)",
				"INSERT INTO notes (user_id, name_id) VALUES (U1, #), (U1, 0), (U1, 1)",
				"INSERT INTO notes (user_id, name_id) SELECT user_id, # FROM people WHERE user_id = U1",
				"UPDATE notes SET name_id = # WHERE user_id = U1",
				"INSERT INTO stars VALUES (U1, #)",
				"INSERT INTO stars VALUES (U1, #) ON CONFLICT DO NOTHING",
				"INSERT INTO links VALUES (1, #)",
			} {
				name++
				k.do(c, fmt.Sprintf("INSERT INTO names VALUES (%d, U2)", name))
				sql = k.users.Replace(strings.ReplaceAll(sql, "#", fmt.Sprint(name)))
				if k.sends("PREPARE TRANSACTION", func() {
					if asking.begins {
						c.does("BEGIN")
						defer c.does("COMMIT")
					}
					if got := c.roundTrip(asking.messages(sql)...); strings.Contains(got, "E:") {
						t.Fatalf("%s, %s: %s = %s (%s)", encoding, asking.name, sql, got, c.detail)
					}
				}) {
					t.Errorf("%s, %s: %s commits in two phases, want one", encoding, asking.name, sql)
				}
				if k.count(2, fmt.Sprintf(`SELECT 1 FROM shardproxy_index."names/here" WHERE id = %d`, name)) == 0 {
					t.Errorf("%s, %s: %s leaves no counterpart", encoding, asking.name, sql)
				}
			}
		}
	}
	k.atRest()
}

// TestOneRowTakesItsKeyFirst: no call of the proxy adds the key, or checks the foreign key.
func TestOneRowTakesItsKeyFirst(t *testing.T) {
	k := newNotesKit(t)
	c, sql := k.connect(), k.users.Replace("INSERT INTO notes (user_id, name_id) VALUES (U1, 2)")
	for _, asking := range askings[:4] {
		if k.sends("check_keys(true)", func() {
			if asking.begins {
				c.does("BEGIN")
				defer c.does("COMMIT")
			}
			c.roundTrip(asking.messages(sql)...)
		}) && asking.name != "extended in a transaction" { // each form has its own habits
			t.Errorf("%s: the proxy adds the key, want the trigger to", asking.name)
		}
	}
	c.want("SELECT count(*) FROM notes WHERE name_id = 2", "T D:4 C:SELECT 1 Z:I")
}

// TestReadersPayOnlyForNewParents: a reference to a parent that is older than the last crossing of both shards is no crossing.
func TestReadersPayOnlyForNewParents(t *testing.T) {
	k := newNotesKit(t)
	c, reader := k.connect(), k.second().connect()
	counts := func() (list []string) {
		for shard := range kitShards {
			list = append(list, k.ask(shard, "SELECT last_value FROM shardproxy.crossings")...)
		}
		return list
	}
	crosses := func(name int) bool {
		before := fmt.Sprint(counts())
		k.do(c, fmt.Sprintf("INSERT INTO notes (user_id, name_id) VALUES (U1, %d)", name))
		return fmt.Sprint(counts()) != before
	}
	k.do(c, "INSERT INTO names SELECT i, U2 FROM generate_series(10, 19) i")
	waitFor(t, "a reference is no crossing", func() bool { return !crosses(10) }) // an older transaction of the server may be running
	k.do(reader, "BEGIN ISOLATION LEVEL REPEATABLE READ", "SELECT FROM names WHERE user_id = U2")
	for name := 11; name < 20; name++ {
		if crosses(name) {
			t.Errorf("the reference to the old name %d is a crossing", name)
		}
	}
	k.do(reader, "SELECT FROM notes WHERE user_id = U1", "COMMIT", "BEGIN ISOLATION LEVEL REPEATABLE READ", "SELECT FROM names WHERE user_id = U2")
	if k.do(c, "INSERT INTO names VALUES (20, U2)"); !crosses(20) {
		t.Error("the reference to a new name is no crossing")
	}
	reader.fails(k.users.Replace("SELECT FROM notes WHERE user_id = U1"), "40001")
}

// TestCutHasNoChildWithoutItsParent commits a parent and its child between the snapshots of their shards.
func TestCutHasNoChildWithoutItsParent(t *testing.T) {
	k := newNotesKit(t)
	c, reader := k.connect(), k.second().connect()
	const query = "SELECT id FROM names WHERE id + 0 = 4711 UNION ALL SELECT name_id FROM stars WHERE name_id + 0 = 4711"
	for _, begin := range []string{"SELECT", "BEGIN"} {
		k.do(c, "DELETE FROM names WHERE id = 4711", "INSERT INTO stars VALUES (U1, 2) ON CONFLICT DO NOTHING")
		for range 5 { // the reader's proxy learns the counts
			reader.does(query)
		}
		late := k.mid[1].on("4711", holdBack)
		answer := reader.ask(query)
		<-late.done
		waitFor(t, "the parent's shard has got the query", func() bool {
			return k.count(2, "SELECT 1 FROM pg_stat_activity WHERE datname = current_database() AND query ~ 'crossings|4711' AND pid <> pg_backend_pid()") > 0
		})
		k.do(c, "INSERT INTO names VALUES (4711, U2)", begin, "INSERT INTO stars VALUES (U1, 4711)", "COMMIT")
		close(late.pass)
		if got, want := <-answer, "T D:4711 D:4711 C:SELECT 2 Z:I"; got != want {
			t.Errorf("behind %s, the cut has %s, want %s", begin, got, want)
		}
	}
}

// TestKeyFirstMeetsADelete: the DELETE has the parent and needs the key, which the INSERT has.
func TestKeyFirstMeetsADelete(t *testing.T) {
	k := newNotesKit(t)
	c, deleter := k.connect(), k.second().connect()
	insert := k.users.Replace("INSERT INTO notes (user_id, name_id) VALUES (U1, 5) RETURNING id")
	for i, test := range []struct{ begin, end, want string }{
		{"SELECT", "COMMIT", "E:23503 Z:I"},
		{"SELECT", "ROLLBACK", "T D:4 C:INSERT 0 1 Z:I"},
		{"BEGIN", "COMMIT", "E:23503 Z:E"},
		{"BEGIN", "ROLLBACK", "T D:8 C:INSERT 0 1 Z:T"},
	} {
		k.do(c, "INSERT INTO names VALUES (5, U2) ON CONFLICT DO NOTHING")
		c.want(insert, fmt.Sprintf("T D:%d C:INSERT 0 1 Z:I", 2*i+1)) // a second run takes no second number
		k.do(deleter, "BEGIN")
		removal := k.mid[1].on("change_keys", holdBack)
		deleted := deleter.ask("DELETE FROM names WHERE id = 5")
		<-removal.done
		c.does(test.begin)
		got, waited := k.behind(c, asQuery(insert), func() {
			close(removal.pass)
			if got, want := <-deleted, "C:DELETE 1 Z:T"; got != want {
				t.Errorf("DELETE = %s, want %s", got, want)
			}
			deleter.does(test.end)
		})
		if !strings.HasSuffix(got, test.want) || !waited {
			t.Errorf("behind %s, and a DELETE with %s: INSERT = %s, waited %v; want %s after a wait", test.begin, test.end, got, waited, test.want)
		}
		c.query("COMMIT")
	}
}

// TestKeyFirstWaitsForNobody: the holder of a lock for which the INSERT waits needs the same key.
func TestKeyFirstWaitsForNobody(t *testing.T) {
	k := newNotesKit(t)
	c, holder := k.connect(), k.second().connect()
	k.do(c, "CREATE TABLE replies (id serial PRIMARY KEY, user_id bigint REFERENCES people, name_id int REFERENCES names)")
	for name, begin := range map[int]string{0: "SELECT", 1: "SELECT", 2: "BEGIN"} {
		insert := k.users.Replace(fmt.Sprintf("INSERT INTO replies (user_id, name_id) VALUES (U1, %d)", name))
		k.do(c, "INSERT INTO names VALUES (5, U2)", "INSERT INTO replies (user_id, name_id) VALUES (U1, 5)", "DELETE FROM replies", "DELETE FROM names WHERE id = 5")
		k.do(holder, "BEGIN", "SELECT FROM people WHERE user_id = U1 FOR UPDATE")
		c.does(begin)
		if got, waited := k.behind(c, asQuery(insert), func() { k.do(holder, insert, "COMMIT") }); !strings.HasPrefix(got, "C:INSERT 0 1") || !waited {
			t.Errorf("behind %s: %s = %s, waited %v; want success after a wait", begin, insert, got, waited)
		}
		c.query("COMMIT")
	}
	k.do(c, "BEGIN", "SET LOCAL lock_timeout = '7s'", "INSERT INTO replies (user_id, name_id) VALUES (U1, 0)")
	c.want(k.users.Replace("SELECT current_setting('lock_timeout') FROM people WHERE user_id = U1"), "T D:7s C:SELECT 1 Z:T")
}

// TestKeyFirstWithALongAnswer: the statement cannot run again.
func TestKeyFirstWithALongAnswer(t *testing.T) {
	k := newNotesKit(t)
	c := k.connect()
	for name, want := range map[int]string{2: "C:INSERT 0 1 Z:I", 99: "E:23503 Z:I"} {
		got := c.query(k.users.Replace(fmt.Sprintf("INSERT INTO notes (user_id, name_id) VALUES (U1, %d) RETURNING repeat('x', 3000000)", name)))
		if !strings.HasSuffix(got, want) {
			t.Errorf("the INSERT for name %d ends with %s, want %s", name, got[max(0, len(got)-30):], want)
		}
	}
}

// TestOldSnapshotGetsNoPhantom: a transaction has found no child by the counterparts, and then joins the shard of a new one.
func TestOldSnapshotGetsNoPhantom(t *testing.T) {
	k := newNotesKit(t)
	c, reader := k.connect(), k.second().connect()
	ids := k.valuesOn(2)[3:] // so their entries bring no other shard into the transaction
	k.do(c, fmt.Sprintf("INSERT INTO names VALUES (%s, U2), (%s, U2), (%s, U2)", ids[0], ids[1], ids[2]))
	waitFor(t, "a reference is no crossing", func() bool {
		return !k.sends("count_crossing", func() { k.do(c, "INSERT INTO notes (user_id, name_id) VALUES (U1, "+ids[2]+")") })
	})
	for _, test := range []struct{ read, written, want string }{{ids[0], ids[1], "T C:SELECT 0 Z:T"}, {ids[0], ids[0], "E:40001 Z:E"}} {
		k.do(reader, "BEGIN ISOLATION LEVEL REPEATABLE READ", "SELECT FROM people WHERE user_id = U2", "SELECT FROM notes WHERE name_id = "+test.read)
		k.do(c, "INSERT INTO notes (user_id, name_id) VALUES (U1, "+test.written+")")
		reader.want(k.users.Replace("SELECT FROM stars WHERE user_id = U1"), test.want)
		reader.does("ROLLBACK")
	}
}

// TestParentIsLockedUntilTheChildIsVisible also loses that lock: the key then makes the DELETE wait.
func TestParentIsLockedUntilTheChildIsVisible(t *testing.T) {
	k := newNotesKit(t)
	c, other := k.connect(), k.second().connect()
	k.do(c, "INSERT INTO names VALUES (5, U2), (6, U2)")
	waitFor(t, "a reference is no crossing", func() bool {
		return !k.sends("count_crossing", func() { k.do(c, "INSERT INTO notes (user_id, name_id) VALUES (U1, 6)") })
	})
	commit := k.mid[1].on("COMMIT\x00", holdBack)
	inserted := c.ask(k.users.Replace("INSERT INTO notes (user_id, name_id) VALUES (U1, 5)"))
	<-commit.done
	other.want("SELECT FROM names WHERE id = 5 FOR UPDATE SKIP LOCKED", "T C:SELECT 0 Z:I")
	k.ask(2, "SELECT pg_terminate_backend(pid) FROM pg_stat_activity WHERE datname = current_database() AND state = 'idle in transaction'")
	if got, waited := k.behind(other, asQuery("DELETE FROM names WHERE id = 5"), func() { close(commit.pass) }); got != "C:DELETE 1 Z:I" || !waited {
		t.Errorf("DELETE = %s, waited %v; want success after a wait", got, waited)
	}
	if got, n := <-inserted, k.count(1, "SELECT 1 FROM notes WHERE name_id = 5"); got != "C:INSERT 0 1 Z:I" || n != 0 {
		t.Errorf("INSERT = %s, and %d notes are left; want success and none", got, n)
	}
}

func TestCounterpartsWaitForARestorePoint(t *testing.T) {
	k := newNotesKit(t)
	c, barrier := k.connect(), k.directTo(shardDatabases()[2])
	k.do(c, "INSERT INTO stars VALUES (U1, 0)")
	barrier.does("BEGIN; PREPARE TRANSACTION 'shardproxy:other:barrier!1'")
	got, waited := k.behind(c, asQuery(k.users.Replace("INSERT INTO stars VALUES (U1, 2)")), func() {
		barrier.does("ROLLBACK PREPARED 'shardproxy:other:barrier!1'")
	})
	if got != "C:INSERT 0 1 Z:I" || !waited {
		t.Errorf("INSERT = %s, waited %v; want success after a wait", got, waited)
	}
}

// TestMadeUpKeys has a trigger that only the shard knows write hints of keys. They neither give an error, nor lock the parents of another table.
func TestMadeUpKeys(t *testing.T) {
	k := newNotesKit(t)
	c := k.connect()
	k.ask(1, `CREATE FUNCTION forge() RETURNS trigger LANGUAGE plpgsql AS
		$$ BEGIN PERFORM set_config('shardproxy.told_0', NEW.text, true); RETURN NEW; END $$;
		CREATE TRIGGER forge BEFORE INSERT ON notes FOR EACH ROW EXECUTE FUNCTION forge()`)
	for _, r := range k.srv.Snapshot().Schema.Referrers("names") {
		name := 2
		if r.Table.Name == "notes" {
			name = 99
		}
		c.want(k.users.Replace(fmt.Sprintf(`INSERT INTO notes (user_id, text) VALUES (U1, '+"shardproxy:want:names/here"(%d,1,t,%d)')`, r.Tag, name)),
			"C:INSERT 0 1 Z:I")
	}
	if n := k.count(2, `SELECT 1 FROM shardproxy_index."names/here"`); n != 0 {
		t.Errorf("the hints have added %d counterparts, want none", n)
	}
}

// In these statements # is one of a few numbers, and @ a user.
var (
	notesWrites = []string{
		"INSERT INTO notes (user_id, name_id) VALUES (@, #)",
		"INSERT INTO notes (user_id, name_id) VALUES (@, #) RETURNING name_id",
		"INSERT INTO notes (user_id, name_id, part_id) VALUES (@, #, #)",
		"INSERT INTO notes (user_id, late_id) VALUES (@, #)",
		"INSERT INTO notes (user_id, name_id) VALUES (@, #), (@, #)",
		"UPDATE notes SET name_id = # WHERE user_id = @",
		"DELETE FROM notes WHERE name_id IS NULL OR part_id IS NOT NULL",
		"INSERT INTO stars VALUES (@, #)",
		"INSERT INTO stars VALUES (@, #) ON CONFLICT DO NOTHING",
		"INSERT INTO stars VALUES (@, #) ON CONFLICT (user_id, name_id) DO UPDATE SET name_id = #",
		"INSERT INTO links VALUES (#, #)",
		"INSERT INTO labels VALUES (#, #)",
		"UPDATE labels SET part_id = # WHERE part_id = # AND label = #",
		"DELETE FROM labels WHERE label <> #",
		"INSERT INTO names VALUES (#, @)",
		"INSERT INTO names VALUES (#, @) ON CONFLICT DO NOTHING",
		"INSERT INTO parts VALUES (#, #)",
		"UPDATE names SET n = 1 WHERE id = #",
		"UPDATE names SET user_id = @ WHERE id = #",
		"DELETE FROM names WHERE id = #",
	}
	notesReads = []string{
		"SELECT user_id, part_id, late_id FROM notes WHERE name_id = # ORDER BY 1, 2, 3",
		"SELECT count(*) FROM notes WHERE late_id = #",
		"SELECT user_id FROM stars WHERE name_id IN (#, #) ORDER BY 1",
		"SELECT part_id FROM links WHERE name_id = # ORDER BY 1",
		"SELECT label, name_id FROM labels JOIN parts ON id = part_id WHERE part_id = # ORDER BY 1",
	}
)

// TestCounterpartsWithoutChildrenChangeNothing refers to few parents beside one PostgreSQL, and takes many references back.
func TestCounterpartsWithoutChildrenChangeNothing(t *testing.T) {
	k, random := newNotesKit(t), pgtest.Random(t)
	c, plain := k.connect(), k.plain()
	var history []string
	same := func(forms ...string) (failed bool) {
		sql, asking := k.anyOf(random, forms...), askings[random.IntN(2)]
		history = append(history, sql)
		got, want := c.roundTrip(asking.messages(sql)...), plain.roundTrip(asking.messages(sql)...)
		if anyViolation(got) != anyViolation(want) {
			t.Fatalf("%s\n%s = %s (%s), want %s", strings.Join(history[max(0, len(history)-40):], ";\n"), asking.name, got, c.detail, want)
		}
		return strings.Contains(want, "E:")
	}
	for range 80 {
		same(notesWrites...)
		same(notesReads...)
		same("BEGIN")
		for range random.IntN(5) {
			if same("SAVEPOINT s"); same(notesWrites...) || random.IntN(5) == 0 {
				same("ROLLBACK TO s")
			}
			same(notesReads...)
		}
		same("COMMIT", "COMMIT", "ROLLBACK")
	}
	k.wantEntriesRight()
}

// TestFewParentsUnderLoad lets the clients of two proxies add and delete few parents and their children. No read has a child without its parent.
func TestFewParentsUnderLoad(t *testing.T) {
	k, random := newNotesKit(t), pgtest.Random(t)
	proxies := []*kit{k.kit, k.second()}
	forms := []string{
		"INSERT INTO names VALUES (1#, @) ON CONFLICT DO NOTHING", "DELETE FROM names WHERE id = 1#",
		"INSERT INTO notes (user_id, name_id) VALUES (@, 1#)", "INSERT INTO stars VALUES (@, 1#) ON CONFLICT DO NOTHING",
		"BEGIN; INSERT INTO notes (user_id, name_id) VALUES (@, 1#); COMMIT",
	}
	const orphans = "SELECT name_id FROM notes UNION SELECT name_id FROM stars EXCEPT SELECT id FROM names"
	allowed := regexp.MustCompile(`E:(23503|40001)`)
	var wg sync.WaitGroup
	for i := range 6 {
		c := proxies[i%2].connect()
		wg.Go(func() {
			for range 50 {
				sql := k.anyOf(random, forms...)
				got := c.query(sql)
				if strings.Contains(got, "E:") && !allowed.MatchString(got) {
					t.Errorf("%s = %s (%s), want success or a missing parent", sql, got, c.detail)
				}
				if strings.HasSuffix(got, "Z:E") {
					c.does("ROLLBACK")
				}
				if i < len(proxies) {
					c.want(orphans, "T C:SELECT 0 Z:I")
				}
			}
		})
	}
	wg.Wait()
	c := k.connect()
	c.want(orphans, "T C:SELECT 0 Z:I")
	c.does("DELETE FROM names WHERE id >= 10")
	c.want("SELECT FROM notes UNION ALL SELECT FROM stars", "T C:SELECT 0 Z:I")
}
