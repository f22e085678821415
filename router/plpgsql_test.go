package router

import (
	"slices"
	"strings"
	"testing"

	"shardproxy/router/script"
	"shardproxy/router/sqltree"
)

func functionWithBody(body string) string {
	return "CREATE FUNCTION public.f(a int, given refcursor) RETURNS SETOF int LANGUAGE plpgsql AS $$" + body + "$$"
}

func setsOf(steps []step) (names []string) {
	for _, s := range steps {
		names = slices.Concat(names, s.sets, setsOf(slices.Concat(s.lists...)))
	}
	return names
}

// TestBodySteps: the steps have every query and every assignment, also of a body that the proxy cannot run itself.
func TestBodySteps(t *testing.T) {
	for _, c := range []struct {
		body, sets string
		queries    int
		runs       bool
	}{
		{"DECLARE b ALIAS FOR $1; BEGIN b := 1; END", "a", 1, true},
		{"<<o>> DECLARE r users; BEGIN o.r.id := 1; f.a := 2; END", "r.id a", 2, true},
		{"DECLARE b int; BEGIN DECLARE b ALIAS FOR a; BEGIN b := 1; END; b := 2; END", "a b", 2, true},
		{"DECLARE b text[]; BEGIN b[g()] := U&'x'; END", "b", 2, true},
		{"BEGIN CASE WHEN a = 1 THEN RETURN QUERY SELECT a, loop FROM t; END CASE; END", "", 2, true},
		{`DECLARE b text COLLATE "C" := g(); BEGIN FOREACH a, b IN ARRAY g() LOOP END LOOP; END`, "a b", 2, false},
		{"DECLARE c SCROLL CURSOR (p int) FOR SELECT p; BEGIN OPEN c(p := g()); FETCH RELATIVE g() IN c INTO a; CLOSE c; END", "a", 3, false},
		{"DECLARE c CURSOR (p int) FOR SELECT p; BEGIN FOR r IN c(g()) LOOP END LOOP; END", "r", 2, false},
		{"DECLARE c refcursor; BEGIN OPEN c NO SCROLL FOR EXECUTE 'SELECT $1' USING a; MOVE FORWARD ALL FROM c; END", "", 2, false},
		{"BEGIN IMPORT FOREIGN SCHEMA x FROM SERVER y INTO z; CREATE PROCEDURE p() BEGIN ATOMIC SELECT 1; END; END", "", 2, false},
	} {
		r := readRoutine(functionWithBody(c.body))
		sets := strings.ReplaceAll(strings.Join(setsOf(r.steps), " "), fieldSeparator, ".")
		if r.unseen != "" || sets != c.sets || len(r.queries()) != c.queries {
			t.Errorf("%s: sets %q with %d queries (%s), want %q with %d", c.body, sets, len(r.queries()), r.unseen, c.sets, c.queries)
		}
		if _, err := script.Read(sqltree.One(r.text)); (err == nil) != c.runs {
			t.Errorf("Read(%q) = %v, want success: %t", c.body, err, c.runs)
		}
		for end := range len(c.body) {
			if _, err := script.Parse(c.body[:end]); err == nil {
				t.Errorf("Parse(%q) succeeds, want an error", c.body[:end])
			}
		}
	}
}

func TestUnseenBodies(t *testing.T) {
	for body, want := range map[string]string{
		"BEGIN b := 1; END":                           `"b" is not a known variable`,
		"BEGIN FETCH given INTO a; END":               `variable "given"`,
		"BEGIN EXECUTE g(); END":                      "it builds the SQL",
		"BEGIN EXECUTE 'SELEKT'; END":                 "a statement in it cannot be read",
		"BEGIN IF true THEN END; END":                 `syntax error at or near ";"`,
		"DECLARE r record NOT NULL := g(); BEGIN END": "a record with a value",
		"DECLARE r record := u FROM u; BEGIN END":     "a record with a value",
		"#variable_conflict use_variable\nBEGIN END":  "in place of a column",
		strings.Repeat("BEGIN ", script.BlocksMax+1):  "nested too deeply",
	} {
		if got := readRoutine(functionWithBody(body)).unseen; !strings.Contains(got, want) {
			t.Errorf("%.50s: unseen = %q, want %q", body, got, want)
		}
	}
}

// TestVerbatimStatements: shards store these texts in the bodies of triggers, and sentBefore must find them there again.
func TestVerbatimStatements(t *testing.T) {
	tree, err := script.Parse("BEGIN perform /* a */\n g() ; PERFORM(1); DELETE FROM t -- b\n ; EXECUTE  'x' || a  USING a; END")
	if err != nil {
		t.Fatal(err)
	}
	var got []string
	for _, s := range tree.Body {
		got = append(got, s.Verbatim)
	}
	if want := []string{"SELECT /* a */\n g()", "SELECT(1)", "DELETE FROM t -- b", "'x' || a"}; !slices.Equal(got, want) {
		t.Errorf("Verbatim = %q, want %q", got, want)
	}
}
