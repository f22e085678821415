package router

import (
	"strings"
	"testing"
)

func TestKeyText(t *testing.T) {
	snap := testSnapshot(t)
	for _, c := range []struct {
		sql    string
		params paramList
		want   string // table and text of the last key
	}{
		{"SELECT * FROM users WHERE id = -7", nil, "users -7"},
		{"SELECT * FROM users WHERE id IN (1, '2')", nil, "users 2"},
		{"INSERT INTO users (id) VALUES (5), (6)", nil, "users 6"},
		{"SELECT * FROM notes WHERE user_id = 'o''neil'", nil, "notes o'neil"},
		{"SELECT * FROM users WHERE id = $1", paramList{{[]byte("42"), false, 0}}, "users 42"},
		{"SELECT * FROM users WHERE id = $1", paramList{{[]byte{0xff, 0xff, 0xfe, 0xff}, true, 23}}, "users -257"},
		{"SELECT * FROM users WHERE id = ANY ('{1,2}')", nil, ""},
		{"SELECT * FROM notes WHERE user_id = '" + strings.Repeat("x", 21) + "'", nil, ""},
	} {
		tpl, args := templateOf(t, snap, c.sql)
		args.Params = c.params
		if _, err := tpl.Route(snap, args, nil); err != nil {
			t.Fatalf("Route(%q) = %v, want nil", c.sql, err)
		}
		var room [20]byte
		got := ""
		if table, size := tpl.KeyText(args, args.Keys.List[len(args.Keys.List)-1], room[:]); table != nil {
			got = table.Name + " " + string(room[:size])
		}
		if got != c.want {
			t.Errorf("KeyText of %q = %q, want %q", c.sql, got, c.want)
		}
	}
}
