package router

import (
	"regexp"
	"slices"
	"strings"

	"shardproxy/router/sqltext"
	"shardproxy/topology"
)

// Searches for words, in code that package script gives no tree for: other languages, bodies that cannot be parsed, and strings from which
// a routine may build SQL. A search may find too much. Where there is a tree, ask the tree.

// runsQueries finds the calls by which PL/Perl, PL/Tcl, PL/Python and PLV8 run SQL, and the triggers in C of contrib/spi that use other relations.
var runsQueries = regexp.MustCompile(`\b(spi_|plpy\.|plv8\.)(exec|query|prepare|cursor)|^(check_primary_key|check_foreign_key|autoinc)$`)

// beforeStatements are the words after which a statement may begin in a piece of PL/pgSQL, and beforeExecute the further ones for EXECUTE.
var beforeStatements, beforeExecute = wordSet("begin then else loop"), wordSet("in for query")

// mentions reports whether a word stands in a body, outside of strings and comments.
func mentions(body, word string) bool {
	return slices.ContainsFunc(lex(body, false).tokens, func(t token) bool { return t.kind == sqltext.TokWord && t.text == word })
}

// definesInText reports whether the body of a routine has the beginning of DDL, also within a string.
func definesInText(definition string) bool {
	words := strings.FieldsFunc(strings.ToLower(definition), func(r rune) bool { return (r < 'a' || r > 'z') && r != '_' })
	return len(words) > 0 && slices.ContainsFunc(words[1:], func(w string) bool { return w == "create" || w == "alter" || w == "drop" })
}

// textWithStrings returns the parts of a parsed routine from which SQL may be built: its head, and each query with a string.
func (r *routine) textWithStrings() string {
	parts := []string{strings.Replace(r.text, r.body, "", 1)}
	for _, s := range r.tree.All() {
		for _, q := range s.Queries() {
			if strings.ContainsAny(q.SQL, "'$") {
				parts = append(parts, q.SQL)
			}
		}
	}
	return strings.Join(parts, "; ")
}

var (
	writingSQL = regexp.MustCompile(`(?i)\b(insert\s+into|delete\s+from|merge\s+into|update(\s+\S+){1,4}\s+set)\b`)
	calledName = regexp.MustCompile(`("(?:[^"]|"")+"|[\pL_][\pL\d_$]*)\s*\(`)
	customRead = regexp.MustCompile(`(?i:current_setting)\s*\(\s*'(` + customName.String() + `)'`)
)

// writesInText reports whether a text has the beginning of a write, or the call of a function that satisfies writes, also within a string.
func writesInText(text string, writes func(function string) bool) bool {
	return writingSQL.MatchString(text) || slices.ContainsFunc(calledName.FindAllStringSubmatch(text, -1), func(call []string) bool {
		if quoted, ok := strings.CutPrefix(call[1], `"`); ok {
			return writes(strings.ReplaceAll(strings.TrimSuffix(quoted, `"`), `""`, `"`))
		}
		return writes(strings.ToLower(call[1]))
	})
}

// customReads returns the custom settings that functions, views, policies and defaults read, in any language and within strings.
func customReads(schema *topology.Schema) (names []string) {
	read := func(text string) {
		if !strings.Contains(text, "current_setting") && !strings.Contains(text, "CURRENT_SETTING") {
			return
		}
		for _, m := range customRead.FindAllStringSubmatch(text, customNamesMax) {
			names = append(names, settingName(m[1]))
		}
	}
	for _, fn := range schema.Functions {
		for _, one := range fn.Routines {
			read(one.Definition)
		}
	}
	for _, table := range schema.Tables {
		for _, text := range slices.Concat(table.Conditions, table.OfSession, []string{table.Definition}) {
			read(text)
		}
	}
	return names
}
