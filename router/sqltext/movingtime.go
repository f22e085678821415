package sqltext

import (
	"slices"
	"strings"
)

// MovingTime reports whether a text is one of PostgreSQL's names of a time that moves, perhaps with a time of day behind it.
// The name may be a part of an array, a range or a row.
func MovingTime(s string) bool {
	if hasParts(s) {
		return slices.ContainsFunc(strings.Split(s, ","), namesTime)
	}
	return namesTime(s)
}

// MentionsMovingTime reports whether any word of a text is such a name, as in 'today UTC'. Unlike MovingTime, it is also true for prose.
func MentionsMovingTime(s string) bool { return slices.ContainsFunc(lowerWords(s), isMovingWord) }

// IsNow reports whether a literal, with its quotes, is a name of the transaction's time.
func IsNow(literal string) bool {
	if literal != "" && Lower(literal[0]) == 'e' {
		literal = literal[1:]
	}
	return len(literal) == 5 && strings.EqualFold(literal, "'now'") || len(literal) == 7 && strings.EqualFold(literal, "'now()'")
}

// MovingValue reports whether a type may read a text as a time that moves. Of the types of users, only those with parts count: an enum may have such a label.
func MovingValue(oid uint32, s string) bool {
	return MayHoldTime(oid) && (oid < firstUserOID || hasParts(s)) && MovingTime(s)
}

// MayHoldTime reports whether a type is a date or time, an array, range or multirange of these, or a type of users.
func MayHoldTime(oid uint32) bool {
	return oid >= firstUserOID || slices.Contains(timeTypes, oid)
}

const firstUserOID = 16384

var timeTypes = []uint32{1082, 1083, 1114, 1184, 1266, 1115, 1182, 1183, 1185, 1270, 3908, 3909, 3910, 3911, 3912, 3913, 4533, 4534, 4535, 6152, 6153, 6155}

func hasParts(s string) bool { return strings.IndexAny(strings.TrimSpace(s), "{[(") == 0 }

func namesTime(s string) bool {
	if len(s) > 64 { // with a date, a time and a time zone
		return false
	}
	words := lowerWords(s)
	return (len(words) == 1 || len(words) <= 4 && strings.ContainsAny(s, "0123456789")) && slices.ContainsFunc(words, isMovingWord)
}

func lowerWords(s string) []string {
	return strings.FieldsFunc(strings.ToLower(s), func(r rune) bool { return r < 'a' || r > 'z' }) // PostgreSQL reads 'now()', too
}

func isMovingWord(w string) bool {
	return w == "now" || w == "today" || w == "tomorrow" || w == "yesterday"
}
