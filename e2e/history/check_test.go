package history

import (
	"slices"
	"strings"
	"testing"
)

// parseLists reads "a=12 b=": a letter is a list, and each digit a number.
func parseLists(text string) Lists {
	lists := make(Lists)
	for word := range strings.FieldsSeq(text) {
		list := List(word[0])
		lists[list] = nil
		for _, digit := range word[2:] {
			lists[list] = append(lists[list], int64(digit-'0'))
		}
	}
	return lists
}

// parseHistory reads transactions with "|" between them, and ";" between their statements. "a+1" appends, and "a=1 b=" reads.
func parseHistory(text string) (all []Transaction) {
	for part := range strings.SplitSeq(text, " | ") {
		t := Transaction{Name: part, Outcome: Committed}
		for s := range strings.SplitSeq(part, "; ") {
			switch {
			case s == "aborted":
				t.Outcome = Aborted
			case s == "unknown":
				t.Outcome = Unknown
			case s[1] == '+':
				t.Statements = append(t.Statements, Statement{List: List(s[0]), Number: int64(s[2] - '0')})
			default:
				t.Statements = append(t.Statements, Statement{Read: parseLists(s)})
			}
		}
		all = append(all, t)
	}
	return all
}

func TestCheck(t *testing.T) {
	const never = Serializable + 1
	for _, test := range []struct {
		name, history, final string
		from                 Level // the lowest that forbids it
		want                 Kind
	}{
		{"serial", "a=; a+1; a+2; b+3; a=12 | a=12 b=3; b+4 | b=34; a=12", "a=12 b=34", never, ""},
		{"an abort", "a+1; a=1; aborted | a+2; a=2", "a=2", never, ""},
		{"unknown outcomes", "a+1; b+2; unknown | a+3; b+4; unknown | a=1 b=2", "a=1 b=2", never, ""},
		{"write skew with an abort", "a=; b+1 | b=; a+2; aborted", "a= b=1", never, ""},
		{"two readers disagree", "a+1 | b+2 | a=1 b= | a= b=2", "a=1 b=2", never, ""},

		{"a lost append", "a+1 | a+2", "a=2", ReadCommitted, LostAppend},
		{"half of an unknown outcome", "a+1; b+2; unknown", "a=1 b=", ReadCommitted, LostAppend},
		{"a doubled append", "a+1", "a=11", ReadCommitted, DoubledAppend},
		{"an aborted append stays", "a+1; aborted", "a=1", ReadCommitted, StrayAppend},
		{"a number of nobody", "a+1", "a=12", ReadCommitted, StrayAppend},
		{"a number in the wrong list", "a+1", "a= b=1", ReadCommitted, StrayAppend},
		{"mixed appends", "a+1; a+2 | a+3", "a=132", ReadCommitted, DirtyWrite},
		{"an aborted read", "a+1; aborted | a=1", "a=", ReadCommitted, AbortedRead},
		{"a read of an unknown outcome that is gone", "a+1; unknown | a=1", "a=", ReadCommitted, AbortedRead},
		{"an intermediate read", "a+1; a+2 | a=1", "a=12", ReadCommitted, IntermediateRead},
		{"two orders", "a+1 | a+2 | a=21", "a=12", ReadCommitted, OtherOrder},
		{"a read with a number twice", "a+1 | a=11", "a=1", ReadCommitted, OtherOrder},
		{"an own append is missing", "a+1; a=", "a=1", ReadCommitted, MissedOwnAppend},
		{"one statement sees a half", "a+1; b+2 | a=1 b=", "a=1 b=2", ReadCommitted, FracturedRead},
		{"a half behind later appends", "a+1; b+2 | a+3 | a=13 b=", "a=13 b=2", ReadCommitted, FracturedRead},
		{"an aborted reader sees a half", "a+1; b+2 | a= b=2; aborted", "a=1 b=2", ReadCommitted, FracturedRead},
		{"a cycle of writes", "a+1; b+2 | a+3; b+4", "a=13 b=42", ReadCommitted, Cycle},
		{"each reads the other", "a+1; b=2 | b+2; a=1", "a=1 b=2", ReadCommitted, Cycle},

		{"two statements see a half", "a+1; b+2 | a=; b=2", "a=1 b=2", RepeatableRead, FracturedRead},
		{"an append behind a half", "a+1; b+2 | a=; b+3", "a=1 b=23", RepeatableRead, FracturedRead},
		{"a list grows", "a+1 | a=; a=1", "a=1", RepeatableRead, UnrepeatableRead},
		{"a lost update", "a=; a+1 | a=; a+2", "a=12", RepeatableRead, UnrepeatableRead},

		{"write skew", "a=; b+1 | b=; a+2", "a=2 b=1", Serializable, Cycle},
		{"write skew with an unknown outcome", "a=; b+1 | b=; a+2; unknown", "a=2 b=1", Serializable, Cycle},
		{"write skew of three", "a=; b+1 | b=; c+2 | c=; a+3", "a=3 b=1 c=2", Serializable, Cycle},
		{"a reader closes the cycle", "b=; a+1 | b+2 | a= b=2", "a=1 b=2", Serializable, Cycle},
		{"two writers disagree", "a+1 | b+2 | a=1 b=; c+3 | a= b=2; d+4", "a=1 b=2 c=3 d=4", Serializable, Cycle},
		{"a cycle behind an exempt one", "a+1 | b+2 | a=1 b= | a= b=2 | a=1 c=; d+3 | d=; c+4", "a=1 b=2 c=4 d=3", Serializable, Cycle},
	} {
		for level := range never {
			got := Check(level, parseHistory(test.history), parseLists(test.final))
			if level < test.from && len(got) > 0 {
				t.Errorf("%s: Check(%v) = %v, want no anomaly", test.name, level, got)
			}
			if level >= test.from && !slices.ContainsFunc(got, func(a Anomaly) bool { return a.Kind == test.want }) {
				t.Errorf("%s: Check(%v) = %v, want: %s", test.name, level, got, test.want)
			}
		}
	}
}
