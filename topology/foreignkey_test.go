package topology

import "testing"

// TestApart: a foreign key between two shard keys stays on a shard only if equal values have one place.
func TestApart(t *testing.T) {
	table := func(key KeyType, home *Colocation) *Table {
		return &Table{Kind: Sharded, KeyType: key, Colocation: home, Columns: []Column{{Name: "user_id"}}}
	}
	for _, c := range []struct {
		name          string
		child, parent *Table
		want          bool
	}{
		{"the same type", table(KeyInt, nil), table(KeyInt, nil), false},
		{"char(n) and text, which have one hash", table(KeyText, nil), table(KeyChar, nil), false},
		{"a type that is not known", table(KeyNone, nil), table(KeyUUID, nil), false},
		{"bigint and numeric", table(KeyInt, nil), table(KeyNumeric, nil), true},
		{"a parent that lives with others", table(KeyUUID, nil), table(KeyUUID, &Colocation{Column: "id"}), true},
		{"both live with the same rows", table(KeyUUID, &Colocation{Column: "id"}), table(KeyUUID, &Colocation{Column: "id"}), false},
		{"a reference table as the parent", table(KeyInt, nil), &Table{Kind: Reference}, false},
	} {
		if got := Apart(c.child, c.parent, []string{"user_id"}, []string{"user_id"}); got != c.want {
			t.Errorf("%s: Apart = %t, want %t", c.name, got, c.want)
		}
	}
}
