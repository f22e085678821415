package router

import (
	"bytes"
	"encoding/hex"
	"slices"
	"strings"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// Within a SECURITY DEFINER function, and in the triggers that it fires, the current role is not the session's. The changed function of a trigger then reports
// that role in front of each deferred statement. It does so by a further deferred statement that changes nothing:
// a proxy that does not know of roles simply runs it.

const (
	rolePrefix = "SELECT 1 AS shardproxy_role -- "

	tellRole = "PERFORM shardproxy_index.tell(pg_catalog.concat('" + topology.DeferredPrefix +
		"', TG_LEVEL), false, ARRAY[ROW(pg_catalog.concat('" + rolePrefix +
		"', pg_catalog.encode(pg_catalog.convert_to(current_user, pg_catalog.pg_client_encoding()), 'hex')))::pg_catalog.text])" +
		" WHERE current_user OPERATOR(pg_catalog.<>) COALESCE(NULLIF(pg_catalog.current_setting('role'), 'none'), session_user); "
)

// DeferredRole returns the role that a deferred statement names for the next one, and whether it is such a deferred statement. reported is as for DeferredText.
func DeferredRole(reported []byte) (role string, ok bool) {
	digits, ok := bytes.CutPrefix(reported, []byte(`("`+rolePrefix))
	if !ok {
		return "", false
	}
	name, err := hex.DecodeString(strings.TrimSuffix(string(digits), `")`))
	return string(name), err == nil
}

// DependsOnRole reports whether a statement may have another effect for another role, beyond being denied: it asks for the role, finds rows under row
// security, or runs code that cannot be read.
func DependsOnRole(schema *topology.Schema, env *Env, sql string) bool {
	asks := false
	r := newReach(schema, env, func(c *lexed) {
		for i := range c.tokens {
			word := c.word(i)
			asks = asks || slices.Contains(roleWords, word) && c.word(i-1) != "." || word == "pg_has_role" ||
				strings.HasPrefix(word, "has_") && strings.HasSuffix(word, "_privilege")
		}
	})
	var target *topology.Table // the table of a plain INSERT: policies can only deny such a write
	if n := sqltree.One(sql); n.GetInsertStmt() != nil && n.GetInsertStmt().OnConflictClause == nil {
		v := n.GetInsertStmt().Relation
		if target, _ = r.table(v); sqltree.Contains(n, func(n *pg.Node) bool { return n.GetRangeVar().GetRelname() == v.Relname }) {
			target = nil
		}
	}
	if target != nil {
		for _, text := range target.Conditions {
			r.texts[text] = true
		}
	}
	r.statement(sql, false)
	r.unnamed(false)
	for table := range r.tables {
		asks = asks || table.Policies && table != target
	}
	return asks || r.unread
}

var roleWords = []string{"current_user", "current_role", "user"}
