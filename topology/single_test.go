package topology

import "testing"

func TestSingleRulesInFile(t *testing.T) {
	tables := FileTables{Explicit: []string{"orders.customer_id"}, Single: []string{"queue.*", "tasks"}}
	rules, err := tables.rules()
	if err != nil {
		t.Fatal(err)
	}
	if kind, _, _, err := rules.Place(TableName{"public", "tasks"}, nil); kind != Single || err != nil || !rules.SingleSchema("queue") {
		t.Errorf("tasks is a %v table (%v), and queue a schema of single tables: %v; want single and true", kind, err, rules.SingleSchema("queue"))
	}
	written := (&Snapshot{Rules: rules}).File().Tables
	if again, err := written.rules(); err != nil || !again.Same(rules) || len(written.Single) != 2 {
		t.Errorf("the rules are written as %+v, and read again as %+v (%v)", written, again, err)
	}
}
