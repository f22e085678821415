package topology

import "testing"

func TestPlacementForms(t *testing.T) {
	columns := []Column{{Name: "id"}}
	for _, c := range []struct {
		table     Table
		option    string
		described string
	}{
		{Table{Kind: Reference, Key: -1}, "reference", "reference s.t"},
		{Table{Kind: Single, Key: -1}, "single", "single s.t"},
		{Table{Kind: Sharded, Columns: columns}, `key = "id"`, "sharded s.t by id"},
		{
			Table{Kind: Sharded, Columns: columns, Settled: true, Colocation: &Colocation{Table: TableName{"s", "p"}}},
			`parent = "id"`, "sharded s.t by id, with s.p",
		},
	} {
		c.table.TableName = TableName{"s", "t"}
		p := c.table.Placement()
		if got, want := p.AlterTable("t"), "ALTER TABLE t SET (shardproxy."+c.option+")"; got != want {
			t.Errorf("%+v.AlterTable = %q, want %q", p, got, want)
		}
		if got, ok := ParsePlacement(p.Option()); !ok || got != p {
			t.Errorf("ParsePlacement(%+v.Option()) = %+v, %v", p, got, ok)
		}
		if got := p.Kind(); got != c.table.Kind {
			t.Errorf("%+v.Kind = %v, want %v", p, got, c.table.Kind)
		}
		if got := c.table.Describe(); got != c.described {
			t.Errorf("Describe = %q, want %q", got, c.described)
		}
	}
	for _, option := range [][2]string{{"key", ""}, {"parent", ""}, {"single", "id"}, {"reference", "id"}, {"sharded", "id"}} {
		if p, ok := ParsePlacement(option[0], option[1]); ok {
			t.Errorf("ParsePlacement(%q) = %+v, want no placement", option, p)
		}
	}
}
