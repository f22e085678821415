package form

import (
	"fmt"
	"strings"
	"unicode"
	"unicode/utf8"
)

// Shardctl returns a command line of shardctl with these arguments, quoted for a shell.
func Shardctl(arguments ...string) string {
	line := "shardctl"
	for _, a := range arguments {
		line += " " + shellWord(a)
	}
	return line
}

// shellWord quotes a word if it needs that. A word with characters that cannot be seen, and that a terminal might act on
// when they are pasted, gets the form $'…' with escapes.
func shellWord(word string) string {
	const plain = "abcdefghijklmnopqrstuvwxyzABCDEFGHIJKLMNOPQRSTUVWXYZ0123456789_-.,:/@"
	switch {
	case word != "" && strings.Trim(word, plain) == "":
		return word
	case utf8.ValidString(word) && !strings.ContainsFunc(word, func(r rune) bool { return !unicode.IsPrint(r) }):
		return "'" + strings.ReplaceAll(word, "'", `'\''`) + "'"
	}
	quoted := []byte("$'")
	for _, c := range []byte(word) {
		if strings.IndexByte(plain+" ", c) >= 0 {
			quoted = append(quoted, c)
		} else {
			quoted = fmt.Appendf(quoted, `\%03o`, c)
		}
	}
	return string(quoted) + "'"
}
