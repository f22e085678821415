package e2e

import (
	"flag"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"

	"shardproxy/internal/pgtest"
)

const (
	refusalsFile = "testdata/write_refusals.txt"
	refusalsHead = "# The cases of TestWriteMatrix that the proxy refuses with 0A000: kind of table, form of write: contexts.\n" +
		"# To write this file: go test ./e2e -run TestWriteMatrix -write-refusals\n"
	shortSample = 11 // with -short, one case in so many runs. No dimension has a multiple of it as its length.
)

var writeRefusals = flag.Bool("write-refusals", false, "write "+refusalsFile+" from the cases of TestWriteMatrix that run")

// TestWriteMatrix runs every form of write in every context on every kind of table, on one plain PostgreSQL and through the proxy. The answers and
// the rows of all tables must be equal. The proxy may refuse a case only if refusalsFile names it, with a hint, and without changing a row.
func TestWriteMatrix(t *testing.T) {
	c := needCluster(t)
	listed := readRefusals(t)
	number := 0
	for i := range tableKinds {
		var cases []writeCase
		for form := range writeForms {
			for j := range writeContexts {
				context := &writeContexts[j]
				impossible := writeForms[form].merges() && (pgtest.Major(t) < 15 || strings.Contains(context.sql, "RETURNED"))
				if number++; !impossible && (!testing.Short() || number%shortSample == 0) {
					cases = append(cases, writeCase{&tableKinds[i], form, context})
				}
			}
		}
		t.Run(tableKinds[i].name, func(t *testing.T) {
			m := &writeMatrix{kind: &tableKinds[i], plain: connect(t, plainDSN), proxy: connect(t, proxyDSN)}
			for _, shard := range c.Shards {
				m.shards = append(m.shards, connect(t, shard.Primary().DSN))
			}
			m.define(t, cases)
			for _, one := range cases {
				refusal := m.run(t, one)
				refused := refusal != ""
				if want := listed[one.name()]; want != refused && !*writeRefusals {
					t.Errorf("%s: refusal %q, but %s says refused = %v", one.name(), refusal, refusalsFile, want)
				}
				listed[one.name()] = refused
			}
			if *writeRefusals {
				saveRefusals(t, listed)
			}
		})
	}
}

// readRefusals returns the names of the cases in refusalsFile.
func readRefusals(t *testing.T) map[string]bool {
	t.Helper()
	text, err := os.ReadFile(refusalsFile)
	if err != nil {
		t.Fatal(err)
	}
	listed := map[string]bool{}
	for line := range strings.Lines(string(text)) {
		if row, contexts, ok := strings.Cut(line, ":"); ok && line[0] != '#' {
			for _, context := range strings.Fields(contexts) {
				listed[row+": "+context] = true
			}
		}
	}
	return listed
}

func saveRefusals(t *testing.T, refused map[string]bool) {
	t.Helper()
	text := refusalsHead
	for i := range tableKinds {
		text += "\n"
		for form := range writeForms {
			c, contexts := writeCase{kind: &tableKinds[i], form: form}, ""
			for j := range writeContexts {
				if c.context = &writeContexts[j]; refused[c.name()] {
					contexts += " " + c.context.name
				}
			}
			if contexts != "" {
				text += c.row() + ":" + contexts + "\n"
			}
		}
	}
	if err := os.WriteFile(refusalsFile, []byte(text), 0o644); err != nil {
		t.Fatal(err)
	}
}

// writeMatrix runs the cases of one kind of table.
type writeMatrix struct {
	kind         *tableKind
	plain, proxy *session
	shards       []*session
	initial      []string // contents before each case
}

// schema is the schema of the tables. Each kind has its own, since a chosen place stays with the name of a table.
func (m *writeMatrix) schema() string { return "write_" + strings.ReplaceAll(m.kind.name, " ", "_") }

func (m *writeMatrix) onBoth(t *testing.T, sql string) {
	t.Helper()
	if sql != "" {
		m.plain.must(t, sql)
		m.proxy.must(t, sql)
	}
}

// define makes the tables with their rows, and the functions and triggers of the cases.
func (m *writeMatrix) define(t *testing.T, cases []writeCase) {
	t.Helper()
	m.onBoth(t, "CREATE SCHEMA "+m.schema())
	t.Cleanup(func() { m.onBoth(t, "DROP SCHEMA "+m.schema()+" CASCADE") })
	m.onBoth(t, "SET search_path = "+m.schema())
	fire := "user_id int PRIMARY KEY" // an UPDATE of one column fires the trigger of one case
	var set []string
	for i := range writeForms {
		fire += fmt.Sprintf(", c%d int, d%[1]d int", i)
		set = append(set, fmt.Sprintf("c%d = 0, d%[1]d = 0", i))
	}
	m.onBoth(t, `CREATE TABLE other (user_id int PRIMARY KEY, n int NOT NULL, w int NOT NULL);
		CREATE TABLE codes (n int PRIMARY KEY, w int NOT NULL);
		CREATE TABLE log (user_id int, n int, v int);
		CREATE TABLE fire (`+fire+`);
		INSERT INTO other SELECT 100 + g, g, g + 1 FROM generate_series(2, 16, 2) g;
		INSERT INTO codes SELECT g, g + 2 FROM generate_series(1, 15, 2) g;
		INSERT INTO fire SELECT generate_series(1, 8)`)
	m.onBoth(t, strings.ReplaceAll(m.kind.ddl, "COLUMNS", targetColumns))
	if m.kind.proxy != "" {
		m.proxy.must(t, m.kind.proxy)
	}
	m.onBoth(t, "ALTER SEQUENCE target_n_seq RESTART 1000")
	m.onBoth(t, m.kind.before)
	var definitions []string
	for _, c := range cases {
		if c.context.define != "" {
			definitions = append(definitions, c.text(strings.ReplaceAll(c.text(c.context.define), "$1", c.context.argument)))
		}
	}
	// The proxy reads the schema after each DDL statement, so the shards get these many statements past it. An unknown name has it read them all.
	definitions = append(definitions, "CREATE FUNCTION defined() RETURNS int LANGUAGE sql AS 'SELECT 1'")
	for _, s := range append(slices.Clone(m.shards), m.plain) {
		s.must(t, "SET search_path = "+m.schema()+";"+strings.Join(definitions, ";"))
	}
	m.proxy.must(t, "SELECT defined()")
	// Planning this UPDATE adapts the functions of all triggers at once. It may be refused for one of them.
	m.proxy.simple(&entry{sql: "PREPARE all_triggers AS UPDATE fire SET " + strings.Join(set, ", ") + "; DEALLOCATE ALL"})
	m.reset(t, m.plain)
	m.reset(t, m.proxy)
	m.initial = m.contents(t, m.plain)
}

// reset gives the tables the rows that each case begins with.
func (m *writeMatrix) reset(t *testing.T, s *session) {
	t.Helper()
	var rows []string
	for i := 1; i <= 12; i++ {
		rows = append(rows, fmt.Sprintf("(%d, %[1]d, 0, 't%[1]d')", i))
	}
	s.must(t, "DELETE FROM log; DELETE FROM target; INSERT INTO target VALUES "+strings.Join(rows, ", ")+";"+m.kind.after)
}

// contents returns the rows of all tables that a case may write.
func (m *writeMatrix) contents(t *testing.T, s *session) []string {
	t.Helper()
	return s.must(t, "SELECT "+m.kind.key+", least(n, 1000), v, tag, token IS NULL FROM target; SELECT * FROM log;"+m.kind.read).lines
}

// run runs one case, and returns the proxy's refusal, or "".
func (m *writeMatrix) run(t *testing.T, c writeCase) (refusal string) {
	t.Helper()
	name := c.name()
	got, wantRows := c.answer(t, m.proxy), m.initial
	refusal, refused := got.refusal()
	if !refused {
		if diff := cmp.Diff(c.answer(t, m.plain).lines, got.lines); diff != "" {
			t.Errorf("%s: the answers differ (-plain +proxy)\n%s\n%s", name, c.text(c.context.sql), diff)
		}
		wantRows = m.contents(t, m.plain)
	} else if strings.Contains(refusal, `hint=""`) {
		t.Errorf("%s: refused without a hint: %s", name, refusal)
	}
	gotRows := m.contents(t, m.proxy)
	if diff := cmp.Diff(wantRows, gotRows); diff != "" {
		t.Errorf("%s: the tables differ (-plain +proxy)\n%s", name, diff)
	}
	if m.kind.copied {
		all := "SELECT * FROM " + m.schema() + ".target"
		first := m.shards[0].must(t, all).lines
		for i, shard := range m.shards[1:] {
			if diff := cmp.Diff(first, shard.must(t, all).lines); diff != "" {
				t.Fatalf("%s: the copies differ (-first shard +shard %d)\n%s", name, i+1, diff)
			}
		}
	}
	if !slices.Equal(wantRows, m.initial) {
		m.reset(t, m.plain)
	}
	if !slices.Equal(gotRows, m.initial) {
		m.reset(t, m.proxy)
	}
	return refusal
}

// answer runs the case in one session.
func (c writeCase) answer(t *testing.T, s *session) *transcript {
	t.Helper()
	context, argument := c.context, writeArgument
	if context.cleanup != "" {
		defer s.must(t, context.cleanup)
	}
	if context.prepare != "" {
		tr := s.simple(&entry{sql: c.text(context.prepare)})
		if _, failed := tr.failed(); failed {
			return tr
		}
	}
	run := context.run
	if run == nil {
		run = (*session).simple
	}
	tr := run(s, &entry{sql: c.text(context.sql), params: []*string{&argument}, shape: context.shape})
	if _, failed := tr.failed(); failed { // whether the columns are described before an error depends on where the error is found
		tr.lines = slices.DeleteFunc(tr.lines, func(line string) bool {
			return strings.HasPrefix(line, "column ") || strings.HasPrefix(line, "copy out ")
		})
	} else if context.read != "" {
		tr.lines = append(tr.lines, s.must(t, context.read).lines...)
	}
	return tr
}
