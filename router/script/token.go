package script

import (
	"strings"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/sqltext"
)

// token is a word, constant or sign of a text.
type token struct {
	text  string
	start int
	line  int // counted from 1
}

func (t token) end() int { return t.start + len(t.text) }

// word returns the token as a key word. A quoted name keeps its quotes.
func (t token) word() string {
	text := []byte(t.text)
	for i, c := range text {
		text[i] = sqltext.Lower(c)
	}
	return string(text)
}

// name returns the token as PostgreSQL stores a name.
func (t token) name() string {
	const bytesMax = 63
	name := t.word()
	if strings.HasPrefix(t.text, `"`) {
		name = strings.ReplaceAll(t.text[1:len(t.text)-1], `""`, `"`)
	}
	if len(name) > bytesMax {
		return strings.ToValidUTF8(name[:bytesMax], "")
	}
	return name
}

// scan returns the tokens of a text without its comments, nil if it has none or is malformed.
func scan(text string) (tokens []token) {
	scanned, _ := pg.Scan(text)
	last := token{line: 1}
	for _, t := range scanned.GetTokens() {
		start, end := int(t.Start), int(t.End)
		if t.Token == pg.Token_USCONST || t.Token == pg.Token_UIDENT { // the library does not report their end
			lx := sqltext.Lexer{SQL: text, StdStrings: true, Pos: start}
			lx.Next()
			end = lx.Pos
		}
		if t.Token != pg.Token_SQL_COMMENT && t.Token != pg.Token_C_COMMENT {
			last = token{text[start:max(start, end)], start, last.line + strings.Count(text[last.start:start], "\n")}
			tokens = append(tokens, last)
		}
	}
	return tokens
}

// Names returns the names in a text. A name is false if the name of a field follows it everywhere.
func Names(text string) map[string]bool {
	names, tokens := map[string]bool{}, scan(text)
	for i, t := range tokens {
		names[t.name()] = names[t.name()] || i+2 >= len(tokens) || tokens[i+1].text != "." || tokens[i+2].text == "*"
	}
	return names
}
