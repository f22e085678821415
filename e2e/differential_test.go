package e2e

import (
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

const (
	statementsMin   = 1700 // the corpus may only grow
	differencesShow = 12   // a first difference makes others
)

// variants are the ways in which a driver may send one statement.
var variants = []struct {
	name string
	run  func(*session, *entry) *transcript
	only func(*entry) bool
}{
	{"simple", (*session).simple, func(*entry) bool { return true }},
	{"extended text", (*session).extended, func(e *entry) bool { return !e.simple }},
	{"prepared binary", (*session).prepared, func(e *entry) bool { return !e.simple }},
}

// TestDifferential sends every statement of the corpus to one plain PostgreSQL and to the proxy with its
// shards. Each must be answered alike, or be refused where the corpus says so. A file is run from its
// beginning in every variant, so it must clean up what it made. With -short, each file is run in one of them.
func TestDifferential(t *testing.T) {
	paths, err := filepath.Glob("corpus/*.sql")
	if err != nil || len(paths) == 0 {
		t.Fatalf("no corpus: %v", err)
	}
	total := 0
	expected := map[string]int{}
	for i, path := range paths {
		entries := readCorpus(t, path)
		total += len(entries)
		for _, e := range entries {
			expected[e.expect]++
		}
		t.Run(strings.TrimSuffix(filepath.Base(path), ".sql"), func(t *testing.T) {
			for j, v := range variants {
				if testing.Short() && j != i%len(variants) {
					continue
				}
				t.Run(v.name, func(t *testing.T) {
					d := &differ{t: t, plain: connect(t, plainDSN), proxy: connect(t, proxyDSN), run: v.run}
					for _, e := range entries {
						if v.only(e) && !d.compare(e) {
							return
						}
					}
				})
			}
		})
	}
	t.Logf("%d statements: %d must be equal, %d must be refused (%.1f%%), %d may be either", total, expected["equal"],
		expected["refused"], 100*float64(expected["refused"])/float64(max(total, 1)), expected["either"])
	if total < statementsMin {
		t.Errorf("the corpus has %d statements, at least %d are wanted", total, statementsMin)
	}
}

// TestDifferentialWithoutIDEntries runs the files about given ids with tables that do without entries for their ids.
func TestDifferentialWithoutIDEntries(t *testing.T) {
	needCluster(t)
	creates := regexp.MustCompile(`^CREATE TABLE (\w+) \(.*(serial|gen_random_uuid)`)
	for i, name := range []string{"68_unique_given", "71_upsert_given"} {
		t.Run(name, func(t *testing.T) {
			v := variants[i]
			d := &differ{t: t, plain: connect(t, plainDSN), proxy: connect(t, proxyDSN), run: v.run}
			for _, e := range readCorpus(t, "corpus/"+name+".sql") {
				if v.only(e) && !d.compare(e) {
					return
				}
				if m := creates.FindStringSubmatch(e.sql); m != nil {
					d.proxy.must(t, "ALTER TABLE "+m[1]+" SET (shardproxy.id_entries = off)")
				}
			}
		})
	}
}

// TestDifferentialWithLittleMemory runs files about queries while all collected rows pass through a file and a table, or are broadcast.
func TestDifferentialWithLittleMemory(t *testing.T) {
	console := connect(t, needCluster(t).Proxies[0].Admin)
	console.must(t, "SET limits.finish_memory = 1")
	defer console.must(t, "SET limits.finish_memory = 4194304")
	for i, name := range []string{"21_finish", "22_gather", "22_relations", "26_prepare_cursor_many", "32_orm", "57_inner_aggregates"} {
		t.Run(name, func(t *testing.T) {
			v := variants[i%len(variants)]
			d := &differ{t: t, plain: connect(t, plainDSN), proxy: connect(t, proxyDSN), run: v.run}
			for _, e := range readCorpus(t, "corpus/"+name+".sql") {
				if v.only(e) && e.expect != "refused" && !d.compare(e) { // a broadcast may answer what is otherwise refused
					return
				}
			}
		})
	}
}

// TestDifferentialInWaves runs files with many schema changes, on a cluster that counts as large, and where each transaction on two shards is wide.
func TestDifferentialInWaves(t *testing.T) {
	console := connect(t, needCluster(t).Proxies[0].Admin)
	console.must(t, "SET limits.waves_above = 1")
	defer console.must(t, "SET limits.waves_above = 64")
	console.must(t, "SET pool.size_max = 4; SET pool.max_backends = 4")
	defer console.must(t, "SET pool.max_backends = 1000; SET pool.size_max = 20")
	pattern := "corpus/*.sql"
	if testing.Short() {
		pattern = "corpus/*ddl*.sql"
	}
	paths, err := filepath.Glob(pattern)
	if err != nil || len(paths) == 0 {
		t.Fatalf("no corpus: %v", err)
	}
	for i, path := range paths {
		t.Run(filepath.Base(path), func(t *testing.T) {
			v := variants[i%len(variants)]
			d := &differ{t: t, plain: connect(t, plainDSN), proxy: connect(t, proxyDSN), run: v.run}
			for _, e := range readCorpus(t, path) {
				if v.only(e) && !d.compare(e) {
					return
				}
			}
		})
	}
	if rows, err := rowsAt(t.Context(), cluster.Proxies[0].Admin, "SCHEMA CHANGES"); err != nil || len(rows) > 0 {
		t.Errorf("SCHEMA CHANGES = %v, %v, want none: no shard was away", rows, err)
	}
}

// differ runs entries on both servers and compares.
type differ struct {
	t            *testing.T
	plain, proxy *session
	run          func(*session, *entry) *transcript
	differences  int
}

// compare is false when it makes no sense to go on.
func (d *differ) compare(e *entry) bool {
	if e.expect == "refused" && cluster == nil { // PostgreSQL refuses nothing: only hold that the corpus makes sense
		d.undone(d.plain, e)
		d.undone(d.proxy, e)
		return d.resume()
	}
	got := d.run(d.proxy, e)
	if line, refused := got.refusal(); refused && e.expect == "either" {
		d.checkRefusal(e, line)
		return true
	}
	if e.expect == "refused" {
		line, refused := got.refusal()
		if !refused {
			d.report(e, "is to be refused, but was answered:\n"+strings.Join(got.lines, "\n"))
		}
		d.checkRefusal(e, line)
		d.undone(d.plain, e)
		return d.resume()
	}
	want := d.run(d.plain, e)
	if diff := cmp.Diff(want.lines, got.lines); diff != "" {
		d.report(e, "(-plain +proxy)\n"+diff)
	}
	return d.resume()
}

// checkRefusal holds that a refusal names the next step.
func (d *differ) checkRefusal(e *entry, line string) {
	if strings.Contains(line, `hint=""`) {
		d.report(e, "is refused without a hint: "+line)
	}
}

// undone runs e on a plain server, where it must succeed (a statement that is wrong proves nothing), and
// takes it back. A transaction is failed afterwards, as the proxy's is.
func (d *differ) undone(s *session, e *entry) {
	begin, end := "BEGIN", "ROLLBACK"
	if s.tx == 'T' {
		begin, end = "SAVEPOINT e2e_refused", "ROLLBACK TO e2e_refused"
	}
	s.must(d.t, begin)
	if line, failed := s.simple(e).failed(); failed {
		d.report(e, "is refused by the proxy, but PostgreSQL has an error too: "+line)
	}
	s.must(d.t, end)
	if s.tx == 'T' {
		s.simple(&entry{sql: "SELECT 1/0"})
	}
}

// resume brings two sessions back together whose transactions differ after a difference.
func (d *differ) resume() bool {
	if d.plain.tx == 0 || d.proxy.tx == 0 {
		return false
	}
	if d.plain.tx != d.proxy.tx {
		d.plain.simple(&entry{sql: "ROLLBACK"})
		d.proxy.simple(&entry{sql: "ROLLBACK"})
	}
	return d.differences < differencesShow
}

func (d *differ) report(e *entry, what string) {
	d.t.Helper()
	d.differences++
	d.t.Errorf("%v:\n%s\n%s", e, abridge(e.sql), what)
}

// abridge shortens a long statement for a message.
func abridge(sql string) string {
	if len(sql) > 2000 {
		return sql[:2000] + "…"
	}
	return sql
}
