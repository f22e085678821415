package router

import "testing"

// TestSeveral holds that a statement which may need several shards says why, and what would leave one; and that no other does.
func TestSeveral(t *testing.T) {
	snap := testSnapshot(t)
	r, err := New(DefaultConfig())
	if err != nil {
		t.Fatal(err)
	}
	env := &Env{ID: 1, SearchPath: []string{"public"}, StdStrings: true}
	for _, test := range []struct{ sql, why, hint string }{
		{"SELECT * FROM users WHERE id = 3", "", ""},
		{"SELECT * FROM users WHERE id = $1 AND name IN ('a', 'b')", "", ""},
		{"SELECT * FROM users u, projects p WHERE u.id = p.creator_user_id AND p.creator_user_id = 3", "", ""},
		{"INSERT INTO users (id) VALUES (3)", "", ""},
		{"SELECT * FROM countries", "", ""},
		{"SELECT * FROM users WHERE id IN (3, 4)", "its keys may be on several shards", `Ask for one value of "users"."id" at a time.`},
		{"SELECT * FROM users WHERE id = ANY ($1)", "its keys may be on several shards", `Ask for one value of "users"."id" at a time.`},
		{"INSERT INTO users (id) VALUES (3), (4)", "its rows may belong to several shards", "Insert rows of one shard key at a time."},
		{"UPDATE users SET name = 'x'", `no condition gives the shard key of "users" a value`, `Add one wherever it is read, such as "users"."id" = …`},
		{"SELECT count(*) FROM active_users", `no condition gives the shard key of "u" a value`, `Add one wherever it is read, such as "u"."id" = …`},
		{
			"SELECT * FROM users u JOIN projects p ON p.creator_user_id = u.id", `no condition gives the shard key of "p" a value`,
			`Add one wherever it is read, such as "p"."creator_user_id" = …`,
		},
		{
			"SELECT * FROM users u JOIN projects p ON p.title = u.name WHERE u.id = 3",
			"its tables are not all joined by their shard keys", `Join them by "u"."id" = "p"."creator_user_id", and give one of these a value.`,
		},
	} {
		var sc Scratch
		tpl, err := r.Template(snap, env, test.sql, &sc)
		if err != nil {
			t.Fatalf("%s: %v", test.sql, err)
		}
		got := Error{}
		if tpl.Routing.Several != nil {
			got = *tpl.Routing.Several
		}
		if got.Message != test.why || got.Hint != test.hint {
			t.Errorf("%s\n got: %s: %s\nwant: %s: %s", test.sql, got.Message, got.Hint, test.why, test.hint)
		}
	}
}
