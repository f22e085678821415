package router

import (
	"fmt"
	"slices"
	"strings"

	pg "github.com/pganalyze/pg_query_go/v6"

	"shardproxy/router/sqltree"
	"shardproxy/topology"
)

// PolicyValue is a part of a policy that reads the caller's rows, such as the list of the caller's teams.
// These rows may be on another shard than the row that the policy judges. So the session computes the value before a statement,
// and gives it to the statement's shards: see docs/decisions/0065-policies-get-values.md.
type PolicyValue struct {
	Table *topology.Table
	Name  string
	SQL   string // the query for its text, in hexadecimal digits of UTF-8
}

const (
	policyValueFunction = "policy_value"
	writtenLabel        = "shardproxy:written" // stands in front of the condition as the application wrote it: see introspect.sql
	asHex               = "pg_catalog.encode(pg_catalog.convert_to(CAST(%s AS pg_catalog.text), 'UTF8'), 'hex')"
)

// AppliedPolicies returns the query for the policies of PolicyValues that apply to the current role. Each row has the role, as in PolicyValue.SQL, and a text
// with the names of the policy's values. Beside USING (true), PostgreSQL computes no other permissive policy.
func (t *Template) AppliedPolicies() string {
	var tables []string
	for _, v := range t.Effects.PolicyValues {
		tables = append(tables, fmt.Sprintf("c.relname = %s AND n.nspname = %s AND (p.polcmd IN ('*', 'r') OR %t)",
			topology.Literal(v.Table.Name), topology.Literal(v.Table.Schema), t.Following.Waits || slices.Contains(t.Written, v.Table)))
	}
	return "SELECT " + fmt.Sprintf(asHex,
		"current_user") + `, pg_catalog.concat(pg_catalog.pg_get_expr(p.polqual, c.oid), pg_catalog.pg_get_expr(p.polwithcheck, c.oid))
		FROM pg_catalog.pg_class c JOIN pg_catalog.pg_namespace n ON n.oid = c.relnamespace JOIN pg_catalog.pg_policy p ON p.polrelid = c.oid
		WHERE (` + strings.Join(slices.Compact(tables), " OR ") + ") AND pg_catalog.row_security_active(p.polrelid) AND " +
		policyOfRole + ` AND NOT (p.polpermissive AND EXISTS (
		SELECT FROM pg_catalog.pg_policy p WHERE p.polrelid = c.oid AND p.polpermissive AND p.polcmd = '*' AND pg_catalog.pg_get_expr(p.polqual, c.oid) = 'true'
			AND COALESCE(pg_catalog.pg_get_expr(p.polwithcheck, c.oid), 'true') = 'true' AND ` + policyOfRole + "))"
}

// withoutPolicyValues takes the parts out of a stored condition that no shard computes. found, if not nil, gets the name and the expression of each value.
func withoutPolicyValues(condition *pg.Node, found func(name string, value *pg.Node)) *pg.Node {
	return transformed(condition, func(n *pg.Node) (*pg.Node, bool) {
		if args := n.GetCoalesceExpr().GetArgs(); len(args) == 3 {
			if text, _ := textOf(args[1].GetNullTest().GetArg()); text == writtenLabel {
				return args[0], true
			}
		}
		f := n.GetFuncCall()
		if !slices.Equal(sqltree.Names(f.GetFuncname()), []string{topology.IndexSchema, policyValueFunction}) {
			return n, false
		}
		if targets := arg(f, 1).GetSubLink().GetSubselect().GetSelectStmt().GetTargetList(); found != nil && len(targets) == 1 {
			name, _ := textOf(f.Args[0])
			found(name, targets[0].GetResTarget().GetVal())
		}
		return exprOf("NULL"), true
	})
}

// notePolicyValues notes the values for the policies of a table, and for those of the tables that these policies read. seen has the texts that were looked at.
func (a *reader) notePolicyValues(table *topology.Table, seen map[string]bool) {
	defer a.enterDefinition(false)()
	var follow func(n *pg.Node)
	follow = func(n *pg.Node) {
		if read, _ := a.table(n.GetRangeVar()); read != nil {
			a.notePolicyValues(read, seen)
		}
		name := sqltree.Names(n.GetFuncCall().GetFuncname())
		for _, r := range a.routines(a.schema.Functions[sqltree.Last(name)], name) {
			if !r.definer && !r.sets && !seen[r.text] {
				seen[r.text] = true
				a.queries(r, func(n *pg.Node) { sqltree.Walk(n, follow) })
			}
		}
	}
	for _, text := range table.Conditions {
		if !seen[text] {
			seen[text] = true
			sqltree.Walk(withoutPolicyValues(sqltree.One("SELECT "+text), func(name string, value *pg.Node) { a.notePolicyValue(table, name, value) }), follow)
		}
	}
}

func (a *reader) notePolicyValue(table *topology.Table, name string, value *pg.Node) {
	a.valuesInBody = a.valuesInBody || a.bodies > 0
	if sql, ok := sqltree.Deparse(sqltree.Selecting(around(fmt.Sprintf(asHex, "$1"), value))); ok && !a.mayBeShadowed(value) {
		a.t.Effects.PolicyValues = append(a.t.Effects.PolicyValues, PolicyValue{table, name, sql})
	}
}

// mayBeShadowed reports whether the session's search path may give a name of PostgreSQL's in a stored expression another meaning.
func (a *reader) mayBeShadowed(n *pg.Node) bool {
	_, equals := a.schema.Operators["="] // IN, CASE and NULLIF use it too
	return equals || sqltree.Contains(n, func(n *pg.Node) bool {
		operator, function := sqltree.Names(slices.Concat(n.GetAExpr().GetName(), n.GetSubLink().GetOperName())), sqltree.Names(n.GetFuncCall().GetFuncname())
		_, own := a.schema.Operators[sqltree.Last(operator)]
		return own && len(operator) == 1 || len(function) == 1 && len(a.schema.Functions[function[0]].Routines) > 0
	})
}

// refuseOldPolicyValues refuses a statement whose routines may change a PolicyValue before they use it. The proxy may then run their statements one by one.
func (a *findings) refuseOldPolicyValues() {
	if len(a.t.Effects.PolicyValues) > 0 && (a.t.State.CallsSetConfig() || a.valuesInBody && (len(a.t.Written) > 0 || a.ownSettings)) {
		a.refuse(&Error{
			Code: codeNotSupported, Message: "a policy needs rows of other shards, while this statement changes rows or settings",
			Hint: "Call the routine, or set_config, in a statement of its own.",
		})
	}
}
