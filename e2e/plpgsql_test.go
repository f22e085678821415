package e2e

import (
	"path/filepath"
	"regexp"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/google/go-cmp/cmp"

	"shardproxy/e2e/harness"
)

// spreads is a statement that does nothing, but that no shard can run alone: the proxy interprets a routine that has it.
const spreads = " IF false THEN PERFORM count(*) FROM routines.spread; END IF; "

// routineDiffer opens a differ in a new schema with the table of spreads.
func routineDiffer(t *testing.T) *differ {
	t.Helper()
	d := both(t, (*session).simple)
	for _, s := range []*session{d.plain, d.proxy} {
		s.must(t, "CREATE SCHEMA routines")
		s.must(t, "SET search_path = routines")
		s.must(t, "CREATE TABLE spread (user_id int PRIMARY KEY)")
		t.Cleanup(func() {
			for _, sql := range []string{"ROLLBACK", "DISCARD ALL", "DROP SCHEMA routines CASCADE"} {
				s.must(t, sql)
			}
		})
	}
	return d
}

var errorText = regexp.MustCompile(`^(error \w+ \w+) .*`)

// equalOrRefused compares rows, types, tags, notices and the SQLSTATE, unless the proxy refuses the statement. It reports whether it has compared.
func (d *differ) equalOrRefused(e *entry) bool {
	d.t.Helper()
	defer d.resume()
	got := d.run(d.proxy, e)
	if line, refused := got.refusal(); refused {
		d.t.Logf("%v: %s\n%s", e, line, e.sql)
		d.plain.simple(&entry{sql: "SELECT 1/0"})
		return false
	}
	want := d.run(d.plain, e)
	brief := func(tr *transcript) (lines []string) {
		_, failed := tr.failed()
		for _, line := range tr.lines {
			if !strings.HasPrefix(line, "column ") {
				lines = append(lines, errorText.ReplaceAllString(line, "$1"))
			} else if !failed { // the proxy describes a result once it has one, behind the notices
				lines = slices.Insert(lines, 0, line)
			}
		}
		return lines
	}
	if !slices.Equal(brief(want), brief(got)) {
		d.report(e, "(-plain +proxy)\n"+cmp.Diff(want.lines, got.lines))
	}
	return true
}

var (
	psqlCommand  = regexp.MustCompile(`(?m)^\\.*$`)
	lineComment  = regexp.MustCompile(`(?m)^\s*--.*$`)
	routineBegin = regexp.MustCompile(`(?is)^\s*(do|create\s+(or\s+replace\s+)?(function|procedure))\b.*?\bbegin\b`)
	notPLpgSQL   = regexp.MustCompile(`(?i)returns\s+trigger|begin\s+atomic`)
	notOfRoutine = regexp.MustCompile(`(?i)^\s*(create\s+trigger|explain)\b`)
)

var quoteOrEnd = regexp.MustCompile(`--.*|(?s:/\*.*?\*/)|['";]|\$([a-zA-Z_]\w*)?\$`)

// statementsIn returns the start and end of each statement of a script.
func statementsIn(text string) (spans [][2]int) {
	for start, at := 0, 0; ; {
		found := quoteOrEnd.FindStringIndex(text[at:])
		if found == nil {
			return spans
		}
		mark := text[at+found[0] : at+found[1]]
		switch at += found[1]; mark[0] {
		case ';':
			spans, start = append(spans, [2]int{start, at - 1}), at
		case '\'', '"', '$':
			at += strings.Index(text[at:], mark) + len(mark)
		}
	}
}

// TestPLpgSQLSuite runs PostgreSQL's own tests of PL/pgSQL, with spreads in every function, procedure and DO block.
// It leaves out triggers, which always run on a shard, and the files about COPY, about a function body within a block, and about the errors of stale plans.
func TestPLpgSQLSuite(t *testing.T) {
	if testing.Short() {
		t.Skip("it downloads PostgreSQL's source")
	}
	harness.Need(t, "apt-get")
	dir := harness.Environment(t, "plpgsql", harness.ReadFile(t, "../scripts/plpgsql-tests.sh"), func(dir string) {
		harness.Command(t, 20*time.Minute, "..", nil, "scripts/plpgsql-tests.sh", dir)
	})
	for _, topic := range []string{"_array", "_call", "_control", "_domain", "_record", "_simple", "_transaction", "_trap", "_varprops", ""} {
		name := "plpgsql" + topic
		t.Run(name, func(t *testing.T) {
			text := harness.ReadFile(t, filepath.Join(dir, name+".sql"))
			first := max(0, strings.Index(text, "CREATE FUNCTION recursion_test")) // an application of triggers stands in front
			d, total, compared := routineDiffer(t), 0, 0
			text = strings.Repeat("\n", strings.Count(text[:first], "\n")) + psqlCommand.ReplaceAllString(text[first:], "")
			text = strings.ReplaceAll(text, "CREATE TEMP TABLE test4", "CREATE TABLE test4") // a function in SQL needs its tables on all shards
			for _, span := range statementsIn(text) {
				sql := lineComment.ReplaceAllString(text[span[0]:span[1]], "")
				if notOfRoutine.MatchString(sql) {
					continue
				} else if !notPLpgSQL.MatchString(sql) {
					sql = routineBegin.ReplaceAllString(sql, "$0"+spreads)
				}
				if total++; d.equalOrRefused(&entry{file: name, line: 1 + strings.Count(text[:span[1]], "\n"), sql: sql}) {
					compared++
				}
			}
			if t.Logf("%d statements, %d refused", total, total-compared); 3*compared <= 2*total {
				t.Errorf("%d of %d statements were compared, want more than two thirds", compared, total)
			}
		})
	}
}
