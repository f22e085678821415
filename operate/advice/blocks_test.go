package advice

import (
	"strings"
	"testing"
)

func TestAdviceNamesBlocks(t *testing.T) {
	p := propose(t, forge)
	for sql, want := range map[string]bool{"INSERT INTO notes (user_id) VALUES ($1)": true, "SELECT * FROM notes WHERE user_id = $1": false} {
		var out strings.Builder
		if err := advise(t, p, map[string]int64{sql: 1000}).Write(&out, "now"); err != nil {
			t.Fatal(err)
		}
		if got := strings.Contains(out.String(), "sequences.blocks"); got != want {
			t.Errorf("the advice for %s names blocks: %t, want %t\n%s", sql, got, want, &out)
		}
	}
}
