package router

import (
	"strings"
	"testing"

	"shardproxy/topology"
)

// withTrigger returns an analysis in whose schema the function f is a trigger BEFORE UPDATE of the table tasks.
func withTrigger(t *testing.T, body string) (*analysis, *topology.Table) {
	t.Helper()
	a := newAnalysis(testSnapshot(t), &Env{SearchPath: []string{"public"}, StdStrings: true}, "", nil)
	definition := "CREATE FUNCTION public.f()\n RETURNS trigger\n LANGUAGE plpgsql\nAS $function$" + body + "$function$\n"
	a.schema.Functions["f"] = topology.Function{Routines: []topology.Routine{{Schema: "public", Definition: definition}}}
	table := a.schema.Tables[topology.TableName{Schema: "public", Name: "tasks"}]
	table.Triggers, table.Fires = true, []topology.Trigger{{
		Events: topology.OnUpdate, Each: true, Before: true, Function: topology.TableName{Schema: "public", Name: "f"}, Language: "plpgsql", Source: body,
	}}
	return a, table
}

func TestTriggerBodies(t *testing.T) {
	for _, c := range []struct {
		body                       string
		rowOnly, setsTitle, writes bool
	}{
		{"BEGIN NEW.title := now() AT TIME ZONE 'UTC'; RETURN NEW; END", true, true, false},
		{"BEGIN IF NEW.title = '' THEN RETURN NULL; END IF; /* DELETE FROM users */ RETURN NEW; END", true, false, false},
		{"BEGIN RETURN OLD; END", true, true, false},
		{"BEGIN f.new := OLD; RETURN NEW; END", true, true, false},
		{"DECLARE n ALIAS FOR NEW; BEGIN n.title := ''; RETURN NEW; END", true, true, false},
		{"DECLARE new tasks; BEGIN RETURN NEW; END", true, true, false},
		{"BEGIN CALL p(NEW.*); RETURN NEW; END", false, true, false},
		{"BEGIN NEW.id := max(id) FROM users; RETURN NEW; END", false, false, false},
		{"DECLARE n int := nextval('s'); BEGIN RETURN NEW; END", false, false, false},
		{"BEGIN DELETE /* all */ FROM users; RETURN NEW; END", false, false, true},
		{"BEGIN EXECUTE 'UPDATE '||t||' SET a = 1'; RETURN NEW; END", false, false, true},
		{"BEGIN DELETE FROM users no grammar; RETURN NEW; END", false, true, true},
	} {
		a, table := withTrigger(t, c.body)
		if got := a.setsRowOnly(&table.Fires[0]); got != c.rowOnly {
			t.Errorf("setsRowOnly(%q) = %t, want %t", c.body, got, c.rowOnly)
		}
		if got := maySet(table, &table.Fires[0], "title"); got != c.setsTitle {
			t.Errorf("maySet(%q, title) = %t, want %t", c.body, got, c.setsTitle)
		}
		if got := a.functionWrites("f", map[string]bool{}); got != c.writes {
			t.Errorf("functionWrites(%q) = %t, want %t", c.body, got, c.writes)
		}
	}
}

// TestResidueOfBodies: code is found in each part of a body, and the name of a variable is no statement.
func TestResidueOfBodies(t *testing.T) {
	for body, want := range map[string]bool{
		"DECLARE a text := set_config('a.b', '', false); BEGIN END":      true,
		"DECLARE c CURSOR FOR SELECT pg_advisory_lock(1); BEGIN END":     true,
		"BEGIN RAISE 'x' USING HINT = set_config('a.b', '', false); END": true,
		"BEGIN NULL; EXCEPTION WHEN others THEN RESET ROLE; END":         true,
		"BEGIN OPEN c FOR EXECUTE a; END":                                true,
		"BEGIN IF a THEN LISTEN unfinished":                              true,
		"DECLARE load int; BEGIN load := CASE WHEN a THEN load END; END": false,
	} {
		a, _ := withTrigger(t, body)
		for _, sql := range []string{"UPDATE tasks SET id = 1", "SELECT f()", "DO $$" + body + "$$"} {
			tpl := &Template{Kind: Any}
			if noteResidue(tpl, a.schema, a.env, sql, true); (tpl.State.Residue != nil) != want {
				t.Errorf("%s with %q: residue = %v, want one: %t", sql, body, tpl.State.Residue, want)
			}
		}
	}
}

func TestVariableConflicts(t *testing.T) {
	for _, c := range []struct{ clause, option, want string }{
		{"", "-- use_variable\n", ""},
		{"", "#variable_conflict USE_COLUMN\n", "use_column"},
		{`SET "plpgsql.variable_conflict" TO 'Use_Variable'`, "", "use_variable"},
	} {
		definition := strings.Replace(functionWithBody(c.option+"BEGIN END"), "AS", c.clause+" AS", 1)
		if got := readRoutine(definition).conflicts; got != c.want {
			t.Errorf("%s: conflicts = %q, want %q", definition, got, c.want)
		}
	}
}

// TestAliasInDeferredStatement: the proxy knows no variables of the trigger, so the shard must report the value of an alias.
func TestAliasInDeferredStatement(t *testing.T) {
	a, table := withTrigger(t, "DECLARE n ALIAS FOR NEW; BEGIN DELETE FROM countries WHERE code = n.title; RETURN NEW; END")
	trigger := &table.Fires[0]
	a.triggering().fireOne(table, trigger, a.schema.Routine(trigger.Function))
	if len(a.deferred) != 1 || !strings.Contains(a.deferred[0], "code = (%L::%s)") || !strings.Contains(a.deferred[0], typed("n.title")) {
		t.Errorf("the function becomes %q (refusal: %v), want the value of n.title in its deferred statement", a.deferred, a.refusal)
	}
}
