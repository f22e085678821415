package router

import "testing"

func TestReadClauses(t *testing.T) {
	for sql, want := range map[string][4]string{
		"UPDATE t SET a = 1": {"", "t", "", ""},
		"update ONLY s.set AS set set a = b IS DISTINCT FROM c, d = (SELECT 1 FROM u WHERE e) from v, w where x.where returning 1": {
			"", "ONLY s.set AS set",
			"v, w", "x.where",
		},
		"UPDATE set SET a = 1 WHERE b -- c\n;":                                          {"", "set", "", "b"},
		"WITH update AS (SELECT 1) DELETE FROM t x USING u JOIN v USING (a) WHERE a[1]": {"WITH update AS (SELECT 1) ", "t x", "u JOIN v USING (a)", "a[1]"},
		"/* where */ DELETE FROM ONLY (t) RETURNING 'where'":                            {"/* where */ ", "ONLY (t)", "", ""},
	} {
		c := readClauses(sql)
		of := func(s Span) string { return sql[s.Start:s.End] }
		if got := [4]string{sql[:c.verb], of(c.target), of(c.from), of(c.where)}; got != want {
			t.Errorf("readClauses(%q) = %q, want %q", sql, got, want)
		}
	}
}
