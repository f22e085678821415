package topology

import (
	"maps"
	"testing"
)

// TestHoldTable holds a table, changes the hold, and ends it, for each kind of rule that the table may have had.
func TestHoldTable(t *testing.T) {
	orders := TableName{"public", "orders"}
	columns := []Column{{Name: "id", Type: oidInt8}, {Name: "user_id", Type: oidInt8}, {Name: "customer", Type: oidInt8}}
	strict := DefaultKeyRules()
	strict.RefuseUnlisted = true
	for _, before := range []SetTable{{Table: orders}, {Table: orders, Column: "customer"}, {Table: orders, Reference: true}} {
		snap, err := New(Content{
			Cluster: "c", Epoch: 1, Shards: []Shard{{Name: "s1", Nodes: []Node{{Host: "h", Port: 1, Database: "d"}}}}, Ranges: []KeyRange{{}}, Rules: strict,
		})
		if err != nil {
			t.Fatal(err)
		}
		if before.Column != "" || before.Reference {
			if snap, err = snap.Apply(before); err != nil {
				t.Fatal(err)
			}
		}
		rules := snap.Rules
		kind, key, _, _ := rules.Place(orders, columns)
		schema := NewSchema(Description{Relations: map[uint32]*Relation{1: {Table: Table{TableName: orders, Key: -1, Columns: columns}}}}, rules)
		for turn, hold := range []TableHold{HoldWrites, HoldWrites, HoldAll} {
			if snap, err = snap.Apply(snap.Rules.HoldTable(orders, hold, "me", turn)); err != nil {
				t.Fatal(err)
			}
			if k, at, _, err := snap.Rules.Place(orders, columns); k != kind || at != key || err != nil {
				t.Errorf("%v: while it is held, the place is %v %d, %v, want %v %d", before, k, at, err, kind, key)
			}
			if got := snap.Rules.Holder(orders); got != "me" {
				t.Errorf("%v: the holder is %q", before, got)
			}
			next := schema.WithHolds(snap.Rules)
			if next == nil || !maps.Equal(next.Held, map[TableName]TableHold{orders: hold}) {
				t.Fatalf("%v: the schema under hold %d is %+v", before, hold, next)
			}
			schema = next
		}
		if snap, err = snap.Apply(snap.Rules.Unhold(orders)); err != nil {
			t.Fatal(err)
		}
		if !snap.Rules.Same(rules) {
			t.Errorf("%v: the rules after the hold are %+v, want %+v", before, snap.Rules, rules)
		}
		if schema.WithHolds(snap.Rules) != nil {
			t.Errorf("%v: the schema need not be read again after the hold", before)
		}
	}
}

// TestPlacementComment places a table by its mark, whatever the rules say.
func TestPlacementComment(t *testing.T) {
	notes := TableName{"public", "notes"}
	for comment, want := range map[string]string{
		"": "user_id", PlacementCommentOf("owner"): "owner", PlacementCommentOf(""): "", "a remark of somebody": "user_id",
	} {
		r := Relation{
			Table: Table{
				TableName: notes, Key: -1, PlacementComment: comment, Columns: []Column{{Name: "user_id", Type: oidInt8}, {Name: "owner", Type: oidText}},
			},
		}
		s := NewSchema(Description{Relations: map[uint32]*Relation{1: &r}}, DefaultKeyRules())
		if got := s.Tables[notes]; got.KeyColumn() != want || got.Problem != "" || (got.Kind == Reference) != (want == "") {
			t.Errorf("with mark %q the table is %+v, want the shard key %q", comment, got, want)
		}
	}
}
