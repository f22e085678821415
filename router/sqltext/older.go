package sqltext

import (
	"slices"
	"strings"
	"unicode/utf8"
)

// WithoutForeign replaces each non-ASCII byte in a literal by a letter. Unlike a byte in a name, it does not affect what the statement does.
func WithoutForeign(sql string) string {
	plain := []byte(sql)
	lx := Lexer{SQL: sql, StdStrings: true}
	for kind := lx.Next(); kind != TokEnd; kind = lx.Next() {
		for i := lx.Start; kind.Literal() && i < lx.Pos; i++ {
			if plain[i] >= utf8.RuneSelf {
				plain[i] = 'x'
			}
		}
	}
	return string(plain)
}

// OlderText writes a statement without the syntax of PostgreSQL 18.
func OlderText(sql string) string {
	o := older{sql: sql}
	lx := Lexer{SQL: sql, StdStrings: true}
	for kind := lx.Next(); kind != TokEnd; kind = lx.Next() {
		text := sql[lx.Start:lx.Pos]
		if kind == TokWord {
			text = strings.ToUpper(text)
		}
		o.tokens = append(o.tokens, olderToken{text, lx.Start, lx.Pos, kind == TokWord || kind == TokQuoted || kind == TokUQuoted})
	}
	switch o.word(0) {
	case "CREATE", "ALTER":
		o.definition()
	case "VACUUM", "ANALYZE", "ANALYSE":
		for i := range o.tokens {
			if o.word(i) == "ONLY" {
				o.drop(i, i)
			}
		}
	default:
		for i := range o.tokens {
			if o.are(i, "RETURNING", "WITH", "(") { // the names of OLD and NEW
				o.drop(i+1, o.closing(i+2))
			}
		}
	}
	return o.text()
}

// older are the changes that make an older text of a statement.
type older struct {
	sql    string
	tokens []olderToken
	edits  []olderEdit // in order
}

type olderToken struct {
	text       string // in capitals, but for what is quoted
	start, end int
	name       bool // it is a word, or a quoted name
}

type olderEdit struct {
	start, end int
	text       string
}

func (o *older) word(i int) string {
	if i < 0 || i >= len(o.tokens) {
		return ""
	}
	return o.tokens[i].text
}

func (o *older) are(i int, words ...string) bool {
	for k, w := range words {
		if o.word(i+k) != w {
			return false
		}
	}
	return true
}

// closing is the bracket that closes the one at i.
func (o *older) closing(i int) int {
	for depth := 0; i < len(o.tokens)-1; i++ {
		switch o.word(i) {
		case "(":
			depth++
		case ")":
			if depth--; depth == 0 {
				return i
			}
		}
	}
	return i
}

// put writes text in the place of the tokens from first to last.
func (o *older) put(first, last int, text string) {
	o.edits = append(o.edits, olderEdit{o.tokens[first].start, o.tokens[last].end, text})
}

// drop leaves blanks, so that all behind them stays where it is.
func (o *older) drop(first, last int) {
	o.put(first, last, strings.Repeat(" ", o.tokens[last].end-o.tokens[first].start))
}

func (o *older) text() string {
	var text strings.Builder
	at := 0
	for _, e := range o.edits {
		text.WriteString(o.sql[at:e.start])
		text.WriteString(e.text)
		at = e.end
	}
	return text.String() + o.sql[at:]
}

// definition is for the columns and constraints of tables.
func (o *older) definition() {
	keys := 0    // where the list of a key's columns ends
	refers := -1 // where the foreign key begins that may turn out to be NOT ENFORCED
	for i := 0; i < len(o.tokens); i++ {
		switch {
		case o.are(i, "GENERATED", "ALWAYS", "AS", "("): // VIRTUAL, which need not be said
			end := o.closing(i + 3)
			if i = end; o.word(end+1) == "VIRTUAL" {
				i = end + 1
			}
			if o.word(end+1) != "STORED" {
				o.put(end, i, ") STORED")
			}
		case o.are(i, "WITHOUT", "OVERLAPS"):
			o.drop(i, i+1)
		case o.are(i, "FOREIGN", "KEY", "("):
			keys, refers = o.closing(i+2), i
		case o.word(i) == "CHECK", o.word(i) == "," && i > keys:
			refers = -1
		case o.word(i) == "REFERENCES":
			if refers < 0 {
				refers = i
			}
			list := i + 2
			for o.word(list) == "." {
				list += 2
			}
			if o.word(list) == "(" {
				keys = o.closing(list)
			}
		case o.word(i) == "PERIOD" && i < keys && i+1 < len(o.tokens) && o.tokens[i+1].name:
			o.drop(i, i)
		case o.are(i, "NOT", "ENFORCED") && refers >= 0: // no shard looks whether the row is there
			o.edits = slices.DeleteFunc(o.edits, func(e olderEdit) bool { return e.start >= o.tokens[refers].start })
			o.put(refers, i+1, "CHECK (true)")
			i++
		case o.are(i, "NOT", "ENFORCED"):
			o.drop(i, i+1)
			i++
		case o.word(i) == "ENFORCED" && !slices.Contains([]string{"", ",", "(", "COLUMN", "ADD"}, o.word(i-1)) && !o.are(i-3, "ALTER", "CONSTRAINT"):
			o.drop(i, i)
		case o.are(i, "NOT", "NULL") && o.begins(i) && i+2 < len(o.tokens) && o.tokens[i+2].name: // as a constraint of the table
			o.put(i, i+2, "CHECK (true)")
			i += 2
		}
	}
}

// begins reports whether a constraint of a table begins at i, or behind CONSTRAINT and its name.
func (o *older) begins(i int) bool {
	if o.word(i-2) == "CONSTRAINT" {
		i -= 2
	}
	return slices.Contains([]string{"ADD", ",", "("}, o.word(i-1))
}
