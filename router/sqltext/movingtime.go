package sqltext

import (
	"slices"
	"strings"
)

// MovingTime reports whether a text is one of PostgreSQL's names of a time that moves, perhaps with a time of day behind it.
func MovingTime(s string) bool {
	if len(s) > 64 { // with a date, a time and a time zone
		return false
	}
	words := strings.FieldsFunc(strings.ToLower(s), func(r rune) bool { return r < 'a' || r > 'z' }) // PostgreSQL reads 'now()', too
	return (len(words) == 1 || len(words) <= 4 && strings.ContainsAny(s, "0123456789")) && slices.ContainsFunc(words, func(w string) bool {
		return w == "now" || w == "today" || w == "tomorrow" || w == "yesterday"
	})
}
