package cluster

import (
	"slices"
	"strings"
	"time"
)

// ModulesSQL gives the prefixes that the settings of modules may have, in one column. A backend loads many modules only at their first use, so the names
// of extensions, languages and access methods count, too. The prefix * says that not all roles may call set_config.
const ModulesSQL = `SELECT pg_catalog.lower(pg_catalog.split_part(name, '.', 1)) FROM pg_catalog.pg_settings WHERE name OPERATOR(pg_catalog.~~) '%.%'
	UNION SELECT extname::pg_catalog.text FROM pg_catalog.pg_extension UNION SELECT lanname FROM pg_catalog.pg_language
	UNION SELECT amname FROM pg_catalog.pg_am
	UNION SELECT '*' WHERE NOT pg_catalog.has_function_privilege('public', 'pg_catalog.set_config(pg_catalog.text, pg_catalog.text, boolean)', 'EXECUTE')`

// modulesAge bounds how long a change goes unnoticed that is not one of the schema.
const modulesAge = time.Minute

// Modules is a shard's answer to ModulesSQL. It tells placeholders, which take any value as it is, from the settings that a module checks.
type Modules struct {
	prefixes []string // none: the query has failed
	schema   uint64
	read     time.Time
}

// NewModules takes the rows of ModulesSQL, and the version of the schema before the query.
func NewModules(rows [][]string, schema uint64) *Modules {
	return &Modules{prefixes: slices.Concat(rows...), schema: schema, read: time.Now()}
}

// IsCurrent reports whether the answer still holds. m may be nil.
func (m *Modules) IsCurrent(schema uint64) bool {
	return m != nil && m.schema == schema && time.Since(m.read) < modulesAge
}

// IsPlaceholder reports whether every role can give a custom setting every value. name is valid, and in lower case.
func (m *Modules) IsPlaceholder(name string) bool {
	prefix, _, _ := strings.Cut(name, ".")
	return len(m.prefixes) > 0 && !slices.Contains(m.prefixes, prefix) && !slices.Contains(m.prefixes, "*")
}
