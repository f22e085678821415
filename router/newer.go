package router

import (
	"unicode/utf8"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/sqltext"
)

// The grammar is that of PostgreSQL 17. The syntax that 18 adds does not affect routing, so a statement is read without it, and
// sent as it came.

// parse reads a statement. A text that only a newer grammar knows is read as the older one that stands for it, which has the same tokens up
// to RETURNING: newer is that text, "" of all others.
func parse(sql string) (tree *pg.ParseResult, newer string, err error) {
	if tree, err = pg.Parse(sql); err == nil {
		return tree, "", nil
	}
	if !utf8.ValidString(sql) { // the client has another encoding, which the grammar does not read
		if plain := sqltext.WithoutForeign(sql); utf8.ValidString(plain) {
			if tree, e := pg.Parse(plain); e == nil {
				return tree, plain, nil
			}
		}
	}
	if older := sqltext.OlderText(sql); older != sql {
		if tree, e := pg.Parse(older); e == nil {
			return tree, older, nil
		}
	}
	return nil, "", err
}
