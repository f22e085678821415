package place

import (
	"strings"
	"testing"

	"shardproxy/topology"
)

func TestOrder(t *testing.T) {
	name := func(table string) topology.TableName { return topology.TableName{Schema: "public", Name: table} }
	placement := func(text string) topology.Placement {
		option, column, _ := strings.Cut(text, "=")
		p, _ := topology.ParsePlacement(option, column)
		return p
	}
	// Tables b and c refer to the table before them by a column with its name, and so does a to c.
	for _, test := range []struct{ name, from, to, want string }{
		{"parents before new children", "reference reference reference", "key=id parent=a parent=b", "abc"},
		{"also against the alphabet", "reference reference reference", "parent=c key=id parent=b", "bca"},
		{"children leave before their parent", "key=id parent=a parent=b", "reference key=id key=id", "cba"},
		{"a child leaves before its parent becomes a child", "key=id key=id parent=b", "key=x parent=a key=id", "acb"},
		{"referring tables become single first", "key=id key=id key=id", "key=x single single", "acb"},
		{"and leave last", "key=id single single", "key=x key=id key=id", "bca"},
	} {
		s := &state{cluster: &Cluster{Keys: map[topology.TableName]string{}}, tables: map[topology.TableName]*outline{}}
		var steps []Step
		for i, table := range []string{"a", "b", "c"} {
			parent, from := "cab"[i:i+1], placement(strings.Fields(test.from)[i])
			s.tables[name(table)] = &outline{Parents: []reference{{name(parent), parent}}}
			if s.cluster.Keys[name(table)] = from.Key + from.Parent; from.Parent != "" {
				s.cluster.Children = append(s.cluster.Children, Child{Table: name(table), Parent: name(parent)})
			}
			steps = append(steps, Step{Table: name(table), To: placement(strings.Fields(test.to)[i])})
		}
		got := ""
		for _, step := range s.order(steps) {
			got += step.Table.Name
		}
		if got != test.want {
			t.Errorf("%s: order from %s to %s = %s, want %s", test.name, test.from, test.to, got, test.want)
		}
	}
}
