package router

import (
	"strings"
	"testing"

	"shardproxy/topology"
)

// TestViewsUnderPolicies: the tables below a view are only gathered with the rights of the client if its owner sees the same rows.
func TestViewsUnderPolicies(t *testing.T) {
	for _, c := range []struct{ policies, invoker, gathered bool }{{false, false, true}, {true, false, false}, {true, true, true}} {
		snap := testSnapshot(t)
		snap.Schema.Tables[topology.TableName{Schema: "public", Name: "projects"}].Policies = c.policies
		snap.Schema.Tables[topology.TableName{Schema: "public", Name: "user_totals"}].Invoker = c.invoker
		r, err := New(DefaultConfig())
		if err != nil {
			t.Fatal(err)
		}
		if got := plan(t, r, snap, "SELECT * FROM user_totals"); strings.HasPrefix(got, "scatter") != c.gathered {
			t.Errorf("%+v: %s", c, got)
		}
	}
}

// TestDependsOnRole: which statements of a SECURITY DEFINER trigger the client's role may run in place of the owner.
func TestDependsOnRole(t *testing.T) {
	schema := testSnapshot(t).Schema
	countries := schema.Tables[topology.TableName{Schema: "public", Name: "countries"}]
	countries.Policies, countries.Conditions = true, []string{"(code = CURRENT_USER)"}
	schema.Tables[topology.TableName{Schema: "public", Name: "projects"}].OfSession = []string{"CURRENT_USER"}
	for sql, want := range map[string]bool{
		"DELETE FROM tasks WHERE title = 'current_user'":            false,
		"UPDATE tasks SET title = current_user":                     true,
		"INSERT INTO projects (user_id) VALUES (1)":                 true,
		"DELETE FROM countries":                                     true,
		"INSERT INTO countries VALUES ('x')":                        false,
		"INSERT INTO countries SELECT * FROM countries":             true,
		"INSERT INTO countries VALUES ('x') ON CONFLICT DO NOTHING": true,
	} {
		if got := DependsOnRole(schema, &Env{SearchPath: []string{"public"}, StdStrings: true}, sql); got != want {
			t.Errorf("DependsOnRole(%q) = %v, want %v", sql, got, want)
		}
	}
}
