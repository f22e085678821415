package topology

import (
	"testing"

	"github.com/google/go-cmp/cmp"
)

// TestActing has four tables: plays refer to tracks, tracks to projects, and projects to users. Only plays has triggers.
func TestActing(t *testing.T) {
	relation := func(name string, fired, told TriggerEvents, actions ...Action) *Relation {
		return &Relation{
			Table:   Table{TableName: TableName{"public", name}, Columns: []Column{{Name: "id"}, {Name: "code"}, {Name: "up"}}},
			Numbers: []int{1, 2, 4}, Fired: fired, Reported: told, Actions: actions,
		}
	}
	relations := map[uint32]*Relation{
		1: relation("users", 0, 0),
		2: relation("projects", 0, 0, Action{Parent: 1, To: []int{1}, Delete: "c", Update: "a"}),
		3: relation("tracks", 0, 0, Action{Parent: 2, To: []int{1, 4}, Delete: "n", Update: "c"}, Action{Parent: 9, Delete: "c"}),
		4: relation("plays", OnUpdate, OnDelete, Action{Parent: 3, To: []int{2}, Delete: "c", Update: "c"},
			Action{Parent: 4, To: []int{1}, Delete: "d", Update: "r"}),
	}
	s := NewSchema(Description{Relations: relations}, KeyRules{})
	names := func(lists map[string][]string) map[TableName][]string {
		tables := make(map[TableName][]string)
		for name, list := range lists {
			tables[TableName{"public", name}] = list
		}
		return tables
	}
	// When a play is deleted, also because its track is, a foreign key sets the default in other plays. That is an UPDATE.
	if diff := cmp.Diff(names(map[string][]string{"plays": {""}, "tracks": {"", "code"}, "projects": {"", "id", "up"}, "users": {""}}), s.Acting); diff != "" {
		t.Errorf("Acting (-want +got):\n%s", diff)
	}
	if diff := cmp.Diff(names(map[string][]string{"tracks": {""}}), s.Reporting); diff != "" {
		t.Errorf("Telling (-want +got):\n%s", diff)
	}
}
