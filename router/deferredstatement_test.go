package router

import (
	"fmt"
	"strings"
	"testing"

	"shardproxy/topology"
)

// TestDeferredStatements: of a trigger's function, a shard runs what is for rows of the same shard key. The rest is deferred statements, or refused.
func TestDeferredStatements(t *testing.T) {
	for _, c := range []struct{ table, body, want string }{
		{"tasks", "UPDATE users SET name = NEW.title WHERE id = NEW.user_id;", "stays"},
		{"tasks", "INSERT INTO projects SELECT OLD.id, OLD.user_id, OLD.title, 1;", "stays"},
		{"tasks", "INSERT INTO tasks SELECT OLD.*;", "stays"},
		{"tasks", "INSERT INTO notes VALUES (1, NEW.user_id, NEW.title);", "errands: 1"}, // a text has another place than the number
		{"tasks", "SELECT name INTO NEW.title FROM users WHERE id = NEW.user_id;", "stays"},
		{"tasks", "SELECT name INTO NEW.title FROM countries WHERE code = 'x';", "stays"},
		{"tasks", "IF NEW.title = '' THEN DELETE FROM users WHERE id = 5; END IF;", "errands: 1"},
		{"tasks", "DELETE FROM countries WHERE code = NEW.title; UPDATE users SET name = 'x' WHERE email = NEW.title;", "errands: 2"},
		{"projects", "INSERT INTO tasks (user_id) VALUES (NEW.creator_user_id);", "errands: 1"}, // its number is one of the first shard
		{"tasks", "PERFORM pg_notify('x', NEW.title);", "errands: 1"},
		{"tasks", "UPDATE countries SET (code, name) = (NEW.title, OLD.title);", "errands: 1"},
		{"tasks", "EXECUTE 'DELETE FROM ' || TG_ARGV[0];", "errands: 1"},
		{"tasks", "SELECT name INTO NEW.title FROM users WHERE email = NEW.title;", "refused: a query in it reads rows that may be on other shards"},
		{"tasks", "DELETE FROM countries; IF FOUND THEN RETURN NULL; END IF;", "refused: it asks how many rows a statement has changed"},
		{"tasks", "EXECUTE 'SELECT 1 FROM ' || TG_ARGV[0] INTO NEW.title;", "refused: it builds the SQL that it runs (EXECUTE … INTO)"},
		{
			"tasks", "DELETE FROM countries; NEW.title := (SELECT max(name) FROM countries);",
			`refused: it uses "countries", which it also writes on other shards`,
		},
		{
			"tasks", "SELECT max(name) INTO NEW.title FROM countries; DELETE FROM countries;",
			`refused: it uses "countries", which it also writes on other shards`,
		},
		{"tasks", "SELECT name INTO NEW.title FROM countries WHERE code = 'x'; INSERT INTO currencies (code) SELECT code FROM countries;", "errands: 1"},
		{"tasks", "PERFORM pg_advisory_xact_lock(NEW.user_id); DELETE FROM users WHERE id = NEW.user_id;", "stays"},
		{"tasks", "RAISE NOTICE 'not found'; DELETE FROM countries;", "errands: 1"},
		{"tasks", "IF pg_trigger_depth() < 2 THEN DELETE FROM countries; END IF;", "refused: it asks how many triggers have led to it"},
		{"tasks", "EXECUTE 'DELETE FROM countries WHERE code = $1' USING NEW.title;", "errands: 1"},
		{
			"tasks", "EXECUTE format('DELETE FROM countries WHERE id = %s', (SELECT count(*) FROM users));",
			"refused: a query in it reads rows that may be on other shards",
		},
		{
			"tasks", "UPDATE tasks SET title = 'x' WHERE id = NEW.id;",
			"refused: it uses its own table, which is written by the time that other shards are asked",
		},
		{"countries", "INSERT INTO currencies (code) VALUES (NEW.code);", "errands: 1"},
		{
			"countries", "UPDATE currencies SET code = 'x' RETURNING code INTO NEW.name;",
			`refused: it needs the result of a write of reference table "currencies"`,
		},
		{"countries", "DELETE FROM currencies; IF FOUND THEN RETURN NULL; END IF;", "refused: it asks how many rows a statement has changed; or single tables"},
		{"countries", "DELETE FROM users; IF FOUND THEN RETURN NULL; END IF;", "refused: it asks how many rows a statement has changed"},
		{"countries", "DELETE FROM users WHERE country = NEW.code;", "errands: 1"},
	} {
		snap := testSnapshot(t)
		schema := snap.Schema
		schema.Functions["pg_trigger_depth"] = topology.Function{Volatility: topology.Volatile, Builtin: true}
		schema.Functions["format"] = topology.Function{Volatility: topology.Immutable, Builtin: true}
		schema.Functions["f"] = topology.Function{Routines: []topology.Routine{{
			Schema:     "public",
			Definition: "CREATE FUNCTION public.f()\n RETURNS trigger\n LANGUAGE plpgsql\nAS $function$BEGIN " + c.body + " RETURN NEW; END$function$\n",
		}}}
		table := schema.Tables[topology.TableName{Schema: "public", Name: c.table}]
		table.Triggers = true
		table.Fires = []topology.Trigger{{
			Events: topology.OnDelete, Each: true, Before: true, Function: topology.TableName{Schema: "public", Name: "f"},
			Language: "plpgsql", Source: c.body,
		}}
		a := newAnalysis(nil, &Env{SearchPath: []string{"public"}, StdStrings: true}, "", nil)
		a.schema = schema
		a.triggering().fire(table, topology.OnDelete)
		got := "stays"
		switch {
		case a.refusal != nil:
			_, why, _ := strings.Cut(a.refusal.Message, "shards: ")
			if got = "refused: " + why; strings.Contains(a.refusal.Hint, "--single") {
				got += "; or single tables"
			}
		case len(a.deferred) > 0:
			got = fmt.Sprintf("errands: %d", strings.Count(a.deferred[0], "shardproxy:run:")-strings.Count(a.deferred[0], rolePrefix))
		}
		if got != c.want {
			t.Errorf("%s: %s: got %s, want %s", c.table, c.body, got, c.want)
		}
	}
}

func TestDeferredText(t *testing.T) {
	for reported, want := range map[string]string{
		`(x)`: "x",
		`("DELETE FROM ""A b"" WHERE c = 'x\\y, (z)'")`:          `DELETE FROM "A b" WHERE c = 'x\y, (z)'`,
		`("SELECT $2, $1, '$1', $3",'a'::text,"('b, c'::text)")`: "SELECT (('b, c'::text)), ('a'::text), '$1', $3",
	} {
		if got := DeferredText([]byte(reported)); got != want {
			t.Errorf("%s: got %s, want %s", reported, got, want)
		}
	}
}

// TestWrittenBody: clients see the functions of triggers as they were written.
func TestWrittenBody(t *testing.T) {
	for _, written := range []string{"", "\nBEGIN\n-- x\nEND\n", "BEGIN\r\nEND"} {
		if got := topology.WithoutDeferred(topology.WithDeferred(written, "x")); got != written {
			t.Errorf("got %q, want %q", got, written)
		}
	}
}
