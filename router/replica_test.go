package router

import (
	"strings"
	"testing"

	"shardproxy/topology"
)

// TestReplica: what a replica may answer, and why not all else. An answer of "" is yes.
func TestReplica(t *testing.T) {
	snap := testSnapshot(t)
	snap.Schema.Tables[topology.TableName{Schema: "public", Name: "loose"}].Unlogged = true
	r, err := New(DefaultConfig())
	if err != nil {
		t.Fatal(err)
	}
	free, bound := &Env{ID: 1, SearchPath: []string{"public"}, StdStrings: true}, &Env{ID: 2, SearchPath: []string{"public"}, StdStrings: true, Bound: true}
	const server, session = "of the server", "one session or server"
	for _, test := range []struct{ sql, why string }{
		{"SELECT * FROM users WHERE id = 1", ""},
		{"SELECT name FROM users ORDER BY name LIMIT 3", ""},
		{"SELECT count(*), sum(budget) FROM projects", ""},
		{"SELECT name FROM countries", ""},
		{"SELECT email FROM active_users WHERE user_id = 1", ""},
		{"WITH u AS (SELECT * FROM users WHERE id = 1) SELECT * FROM u", ""},
		{"TABLE countries", ""},
		{"SELECT id, now(), random(), CURRENT_USER, to_char(created_at, 'YYYY') FROM users WHERE id = 1 AND created_at > now() - interval '1 day'", ""},
		{"/* shardproxy: shard=s1 */ SELECT * FROM users", ""},
		{"/* shardproxy: read=replica */ SELECT * FROM users", ""},
		{"SELECT 1", "no table"},
		{"VALUES (1)", "no table"},
		{"SELECT slug('a')", "no table"},
		{"SELECT pg_backend_pid() FROM users WHERE id = 1", server},
		{"SELECT txid_current() FROM users WHERE id = 1", "may write"},
		{"SELECT txid_current_if_assigned() FROM users WHERE id = 1", server},
		{"SELECT version(), name FROM countries", server},
		{"SELECT current_setting('transaction_read_only') FROM countries", server},
		{"SELECT relname FROM pg_class", "tells of its server"},
		{"SELECT u.id FROM users u WHERE u.id = 1 AND EXISTS (SELECT FROM pg_locks)", "tells of its server"},
		{"SELECT x FROM loose WHERE user_id = 1", "unlogged"},
		{"SELECT * FROM users WHERE id = 1 FOR SHARE", "lock rows"},
		{"WITH d AS (DELETE FROM users WHERE id = 1 RETURNING *) SELECT * FROM d", "may write"},
		{"SELECT pg_advisory_xact_lock(1), name FROM countries", "may write"},
		{"SELECT set_config('a.b', '1', false), name FROM countries", session},
		{"SELECT do_things() FROM users WHERE id = 1", "may write"},
		{"SELECT nosuch(id) FROM users WHERE id = 1", "may write"},
		{"DELETE FROM users WHERE id = 1", "no query"},
		{"EXPLAIN SELECT * FROM users WHERE id = 1", "no query"},
		{"DECLARE c CURSOR FOR SELECT * FROM users WHERE id = 1", ""},
		{"DECLARE c CURSOR WITH HOLD FOR SELECT * FROM users WHERE id = 1", "stays open"},
		{"SHOW work_mem", "no query"},
		{"BEGIN", "no query"},
	} {
		for _, env := range []*Env{free, bound} {
			var sc Scratch
			got, err := r.Template(snap, env, test.sql, &sc)
			if err != nil {
				t.Fatal(err)
			}
			if got.Traits.Replica != (test.why == "") || !strings.Contains(got.Traits.Primary, test.why) || got.Traits.Replica == (got.Traits.Primary != "") {
				t.Errorf("%s (bound: %v): %v, %q", test.sql, env.Bound, got.Traits.Replica, got.Traits.Primary)
			}
		}
	}
	for sql, why := range map[string]string{
		"SELECT user_email(1), x FROM audited WHERE user_id = 1": server,
		"SELECT last_value FROM tasks_id_seq":                    "sequence",
		"SELECT id FROM remote_users":                            "foreign",
		"SELECT id FROM users WHERE id @@@@ 1":                   "may write",
		"SELECT currval('tasks_id_seq') FROM countries":          "may write",
	} {
		var sc Scratch
		if got, err := r.Template(snap, bound, sql, &sc); err != nil || got.Traits.Replica || !strings.Contains(got.Traits.Primary, why) {
			t.Errorf("%s: %v, %q, %v", sql, got.Traits.Replica, got.Traits.Primary, err)
		}
	}
}

func TestReadHint(t *testing.T) {
	snap := testSnapshot(t)
	r, err := New(DefaultConfig())
	if err != nil {
		t.Fatal(err)
	}
	env := &Env{ID: 1, SearchPath: []string{"public"}, StdStrings: true}
	for _, test := range []struct {
		sql, mode string
		kind      Kind
	}{
		{"/* shardproxy: read=replica */ SELECT * FROM users WHERE id = 1", "replica", Keyed},
		{"SELECT * FROM users /* shardproxy: read = Bounded(20) */", "bounded(20)", Scatter},
		{"/* shardproxy: read=primary */ UPDATE users SET name = 'x' WHERE id = 1", "primary", Keyed},
		{"/* shardproxy: key=1 */ SELECT * FROM users", "", Keyed},
		{"/* shardproxy: read=nobody */ SELECT * FROM users", "", Reject},
	} {
		for range 2 { // the second time from the cache
			var sc Scratch
			if got, err := r.Template(snap, env, test.sql, &sc); err != nil || got.Traits.Read.String() != test.mode || got.Kind != test.kind {
				t.Errorf("%s: %q, %v, %v", test.sql, got.Traits.Read, got.Kind, err)
			}
		}
	}
}
