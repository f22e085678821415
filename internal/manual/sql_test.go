package manual

import (
	"path"
	"regexp"
	"strings"
	"testing"
)

const sqlPage = "docs/reference/sql.md"

var (
	example   = regexp.MustCompile("^(\\w+): `([^`]+)`$")
	directive = regexp.MustCompile(`^-- ([a-z]+): (.*)$`)
)

// statement is one entry of the corpus. e2e/corpus_test.go describes the format.
type statement struct {
	sql    string // on one line, with a semicolon at its end
	result string // works, refused or either
}

// TestSupportedSQLAgreesWithCorpus checks each row of the table against the statements that its examples select. TestDifferential in e2e checks these
// statements against the proxy. So the manual fails here when a refusal is lifted or added.
func TestSupportedSQLAgreesWithCorpus(t *testing.T) {
	corpus := map[string][]statement{}
	for _, file := range glob(t, "e2e/corpus/*.sql") {
		corpus[strings.TrimSuffix(path.Base(file), ".sql")] = statements(read(t, file))
	}
	if len(corpus) == 0 {
		t.Fatal("the corpus has no files")
	}
	named := map[string]bool{}
	for line := range strings.Lines(read(t, sqlPage)) {
		cells := strings.Split(strings.Trim(line, "|\n"), "|")
		if len(cells) != 4 || cells[0] == " SQL " || cells[0] == "---" {
			continue
		}
		row, result := strings.TrimSpace(cells[0]), strings.TrimSpace(cells[1])
		for text := range strings.SplitSeq(strings.TrimSpace(cells[3]), "<br>") {
			match := example.FindStringSubmatch(text)
			if match == nil {
				t.Errorf("row %q: example %q, want FILE: `piece of a statement`", row, text)
				continue
			}
			file, piece := match[1], match[2]
			named[file] = true
			found := false
			for _, s := range corpus[file] {
				if !strings.Contains(s.sql, piece) {
					continue
				}
				found = true
				if s.result != result {
					t.Errorf("row %q says %s, but %s says %s for %s", row, result, file, s.result, s.sql)
				}
			}
			if !found {
				t.Errorf("row %q: no statement of %s contains %q", row, file, piece)
			}
		}
	}
	for file := range corpus {
		if !named[file] {
			t.Errorf("no row of %s has an example from %s", sqlPage, file)
		}
	}
}

// statements parses one file of the corpus.
func statements(text string) []statement {
	var all []statement
	for paragraph := range strings.SplitSeq(text, "\n\n") {
		paragraph, _, _ = strings.Cut(paragraph, "\n-- data:")
		var words []string
		result := "works"
		for line := range strings.SplitSeq(paragraph, "\n") {
			switch match := directive.FindStringSubmatch(line); {
			case match == nil && !strings.HasPrefix(line, "---"):
				words = append(words, strings.Fields(line)...)
			case match != nil && match[1] == "expect" && match[2] != "equal":
				result = match[2]
			}
		}
		all = append(all, statement{sql: strings.Join(words, " ") + ";", result: result})
	}
	return all
}
