package firing

import (
	"slices"
	"strconv"
	"testing"
)

// TestStatementTriggersCountOnce: a capital letter is a deferred statement of a trigger FOR EACH STATEMENT, a small one that of a row.
func TestStatementTriggersCountOnce(t *testing.T) {
	for _, c := range []struct {
		name, first, second, want string
		pieces                    int // on the first shard
	}{
		{"rows", "aa", "a", "aaa", 1},
		{"before and after the rows", "BaZ", "BbZ", "BabZ", 1},
		{"twice in one run", "AA", "AA", "AA", 1},
		{"with values that differ", "A", "B", "A", 1},
		{"in two pieces", "aZbZ", "cZ", "abcZ", 2},
	} {
		var log Log
		for range c.pieces {
			log.CountPiece("0")
		}
		for shard, report := range []string{c.first, c.second} {
			var list []Deferred
			for _, letter := range []byte(report) {
				list = append(list, Deferred{Text: []byte{letter}, OfStatement: letter < 'a'})
			}
			log.Add(strconv.Itoa(shard), list)
		}
		var got []byte
		for _, d := range log.Take() {
			got = append(got, d.Text...)
		}
		if string(got) != c.want {
			t.Errorf("%s: Take = %s, want %s", c.name, got, c.want)
		}
	}
}

func TestNoticesCountOnce(t *testing.T) {
	var log Log
	var got []bool
	for _, shard := range []string{"s1", "s1", "s2", "s2", "s2"} {
		got = append(got, log.CountNotice(shard, 0, "fired"))
	}
	if want := []bool{false, false, true, true, false}; !slices.Equal(got, want) {
		t.Errorf("CountNotice = %v, want %v", got, want)
	}
}
