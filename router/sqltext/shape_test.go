package sqltext

import (
	"strings"
	"testing"
)

func TestShape(t *testing.T) {
	for _, c := range []struct {
		sql    string
		params int
		want   string
	}{
		{" SELECT *\n\tFROM t WHERE a = 'secret' AND b=-4.2 LIMIT 10;", 0, "SELECT * FROM t WHERE a = $1 AND b=-$2 LIMIT $3"},
		{"/* secret */ UPDATE \"T\" SET a = $1, b = E'se\\'cret' -- secret", 1, `UPDATE "T" SET a = $1, b = $2`},
		{"SELECT $x$secret$x$, U&'secret', X'1f', B'1', N'secret', 0x1F, 'a'\n'secret'", 0, "SELECT $1, $2, $3, $4, $5, $6, $7"},
		{"SELECT 'secret", 0, "SELECT $1"},
		{"SELECT \"\xff\"", 0, "SELECT \"\uFFFD\""},
		{"SELECT " + strings.Repeat("a", 600), 0, "SELECT " + Cut},
	} {
		if got := Shape(c.sql, true, c.params); got != c.want {
			t.Errorf("Shape(%q) = %q, want %q", c.sql, got, c.want)
		}
	}
}
