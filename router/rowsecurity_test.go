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

// TestDefinersUnderPolicies: what a SECURITY DEFINER trigger writes on other shards is written with the rights of the client.
func TestDefinersUnderPolicies(t *testing.T) {
	for _, c := range []struct {
		security string
		policies bool
		refused  bool
	}{{"SECURITY DEFINER", false, false}, {"SECURITY DEFINER", true, true}, {"", true, false}} {
		schema := testSnapshot(t).Schema
		schema.Indexed = true
		body := "BEGIN DELETE FROM countries WHERE code = NEW.title; RETURN NEW; END"
		schema.Functions["f"] = topology.Function{Routines: []topology.Routine{{
			Schema: "public", Definition: "CREATE FUNCTION public.f()\n RETURNS trigger\n LANGUAGE plpgsql\n " + c.security + "\nAS $function$" + body + "$function$\n",
		}}}
		schema.Tables[topology.TableName{Schema: "public", Name: "countries"}].Policies = c.policies
		table := schema.Tables[topology.TableName{Schema: "public", Name: "tasks"}]
		table.Fires = []topology.Trigger{{Events: topology.OnInsert, Each: true, Function: topology.TableName{Schema: "public", Name: "f"}, Language: "plpgsql", Source: body}}
		a := newAnalysis(nil, &Env{SearchPath: []string{"public"}, StdStrings: true}, "", nil)
		a.schema = schema
		if a.triggering().fire(table, topology.OnInsert); a.refusal != nil != c.refused {
			t.Errorf("%+v: %v", c, a.refusal)
		}
	}
}
