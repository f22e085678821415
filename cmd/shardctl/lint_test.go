package main

import (
	"fmt"
	"strings"
	"testing"

	"github.com/google/go-cmp/cmp"
)

// TestLintSources reads statements from logs and files of all supported forms.
func TestLintSources(t *testing.T) {
	const log = `1 app@app LOG:  duration: 1.500 ms  execute S_1/C_2: SELECT * FROM t
	WHERE a = 'LOG:  x'
1 app@app DETAIL:  parameters: $1 = '3'
1 app@app LOG:  duration: 0.250 ms  execute fetch from S_1/C_2: SELECT * FROM t
	WHERE a = 'y'
1 app@app LOG:  duration: 9 ms  bind S_1: SELECT 2
1 app@app LOG:  duration: 9 ms
1 app@app LOG:  duration: 3 ms  statement: SELECT ';', ': LOG:  x'; COMMIT
1 app@app ERROR:  division by zero
1 app@app STATEMENT:  SELECT 1/0
`
	head := `2026-01-01 00:00:00.000 UTC,"app","app",1,"",6.1,1,"SELECT",2026-01-01 00:00:00 UTC,3/5,0,`
	for _, test := range []struct{ name, text, want string }{
		{"a log", log, "SELECT * FROM t\nWHERE a = $1 (1, 1.75)|SELECT $1, $2 (1, 3)|COMMIT (1, 0)"},
		{
			"a csvlog", head + `LOG,00000,"duration: 2 ms  statement: SELECT ""A""` + "\n" + `FROM t",,,,,,,,,"psql","client backend",,0` +
				"\n" + head + `ERROR,22012,"division by zero",,,,,,"SELECT 1/0",,,"psql","client backend",,0` + "\n",
			"SELECT \"A\"\nFROM t (1, 2)",
		},
		{
			"SQL", "SELECT 1; -- one; two\nSELECT\n2;\n\\d t\nCOPY t FROM stdin;\n1;\t2\n\\.\n\nCOPY t FROM stdin;\nBEGIN",
			"SELECT $1 (1, 0)|-- one; two\nSELECT\n$1 (1, 0)|COPY t FROM stdin (2, 0)|BEGIN (1, 0)",
		},
		{"lines", "SELECT 1\n\nSELECT 2\nBEGIN\n", "SELECT $1 (2, 0)|BEGIN (1, 0)"},
		{"one statement of several lines", "SELECT 1\nFROM t", "SELECT $1\nFROM t (1, 0)"},
		{"nothing", "", ""},
	} {
		for end, mark := range map[string]string{"\n": "", "\r\n": "\ufeff", "\r": ""} { // line ends and a byte-order mark make no difference
			w := &workload{forms: map[string]*usage{}}
			if err := w.readFile(strings.NewReader(mark+strings.ReplaceAll(test.text, "\n", end)), "-"); err != nil {
				t.Errorf("%s: readFile = %v, want nil", test.name, err)
			}
			var got []string
			for _, u := range w.order {
				got = append(got, fmt.Sprintf("%s (%d, %v)", u.sql, u.calls, u.time))
			}
			if diff := cmp.Diff(test.want, strings.Join(got, "|")); diff != "" {
				t.Errorf("%s: statements (-want +got):\n%s", test.name, diff)
			}
		}
	}
}
