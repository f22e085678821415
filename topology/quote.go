package topology

import "strings"

// Identifier writes a name as SQL.
func Identifier(name string) string { return `"` + strings.ReplaceAll(name, `"`, `""`) + `"` }

// Literal writes a text as SQL that means the same under every setting of standard_conforming_strings and backslash_quote.
func Literal(text string) string {
	return "E'" + strings.ReplaceAll(strings.ReplaceAll(text, `\`, `\\`), `'`, `''`) + "'"
}

// SQL writes the name of a table as SQL.
func (n TableName) SQL() string { return Identifier(n.Schema) + "." + Identifier(n.Name) }
