package router

import (
	"fmt"
	"strings"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/topology"
)

// Under a policy such as USING (user_id = auth.uid()), a statement sees the rows of one key, although it names none.
// Which policies apply depends on the role and its memberships. So the shard's catalog says that for each execution,
// and a policy that the plan does not know allows any key.

// policyQuery is a settingQuery with a row for each policy that limits the rows: a restrictive one with a key, or else all permissive ones.
const policyQuery = `WITH t AS (SELECT c.oid FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace
		WHERE n.nspname = %s AND c.relname = %s AND pg_catalog.row_security_active(c.oid)),
	p AS (SELECT p.polpermissive AS permits, k.* FROM pg_catalog.pg_policy p LEFT JOIN LATERAL (%s OFFSET 0) k(key, missing, type) ON true
		WHERE p.polrelid = (SELECT t.oid FROM t) AND p.polcmd IN ('*', '%c') AND (p.polpermissive OR k.type IS NOT NULL)
		AND ` + policyOfRole + `)
	SELECT key, missing, type FROM p WHERE permits = (SELECT pg_catalog.bool_and(permits) FROM p)` +
	` UNION ALL SELECT NULL, NULL, NULL WHERE NOT EXISTS (SELECT FROM t)`

// policyOfRole is the condition that policy p is one for the current role.
const policyOfRole = "EXISTS (SELECT FROM pg_catalog.unnest(p.polroles) r WHERE CASE WHEN r = 0 THEN true ELSE pg_catalog.pg_has_role(r, 'USAGE') END OFFSET 0)"

// limitByPolicies takes the fact that the policies for a command limit the shard key of r. command is as in pg_policy.
func (a *reader) limitByPolicies(r *relation, command byte) {
	table := r.table
	if !a.takesSettings || a.asOwner || !table.Kind.ByKey() || table.Colocation != nil {
		return
	}
	defer a.enterDefinition(false)()
	var arms []string
	for _, p := range table.Using {
		if key := a.keyOfPolicy(table, indexExpression(p.Condition)); key != nil {
			arms = append(arms, "SELECT "+settingColumns(key.sql)+" WHERE p.polname = "+topology.Literal(p.Name))
		}
	}
	if arms != nil {
		sql := fmt.Sprintf(policyQuery, topology.Literal(table.Schema), topology.Literal(table.Name), strings.Join(arms, " UNION ALL "), command)
		key := a.keyBy(settingQuery{sql: sql}, table.KeyType)
		key.index += maxReferences // a key in a condition is better: it holds for every role
		r.key().among = append(r.key().among, keySet{key})
	}
}

// keyOfPolicy returns the expression of settings to which a condition limits the shard key, nil if there is none.
func (a *reader) keyOfPolicy(table *topology.Table, condition *pg.Node) *settingQuery {
	for _, n := range conjuncts(condition) {
		e := n.GetAExpr()
		if e.GetKind() != pg.A_Expr_Kind_AEXPR_OP || a.operator(e.Name) != "=" {
			continue
		}
		for _, sides := range [][2]*pg.Node{{e.Lexpr, e.Rexpr}, {e.Rexpr, e.Lexpr}} {
			if key := a.settingExpression(sides[1]); key != nil && bareName(keyAsText(sides[0], table.KeyType)) == table.KeyColumn() {
				return key
			}
		}
	}
	return nil
}
