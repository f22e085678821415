package topology

import "slices"

// Action is a foreign key that changes rows of its table when the rows that they refer to are updated or deleted.
type Action struct {
	Parent         uint32 // OID of the table that it refers to
	To             []int  // numbers of the columns that it refers to
	Delete, Update string // as in pg_constraint: c for CASCADE, n for SET NULL, d for SET DEFAULT; any other letter changes no row
}

// causes reports whether event, on the parent, makes the foreign key run the event follows on its own table.
func (a *Action) causes(event, follows TriggerEvents) bool {
	sets := func(action string) bool { return action == "n" || action == "d" }
	switch {
	case event == OnUpdate:
		return follows == OnUpdate && (a.Update == "c" || sets(a.Update))
	case follows == OnUpdate:
		return sets(a.Delete)
	}
	return a.Delete == "c"
}

// acting finds the tables from which an UPDATE or DELETE reaches triggers of other tables, by way of foreign keys that change rows there:
// see Schema.Acting. fires gives the events that fire triggers of a table.
func acting(relations map[uint32]*Relation, fires func(*Relation) TriggerEvents) map[TableName][]string {
	type firing struct {
		relation *Relation
		event    TriggerEvents
	}
	tables := make(map[TableName][]string)
	seen := make(map[firing]bool)
	var follow func(firing)
	follow = func(f firing) {
		if len(f.relation.Actions) == 0 || seen[f] {
			return
		}
		seen[f] = true
		for i := range f.relation.Actions {
			a := &f.relation.Actions[i]
			parent := relations[a.Parent]
			for _, event := range []TriggerEvents{OnDelete, OnUpdate} {
				if parent == nil || !a.causes(event, f.event) {
					continue
				}
				columns := []string{""}
				if event == OnUpdate {
					columns = parent.named(a.To)
				}
				for _, c := range columns {
					if !slices.Contains(tables[parent.TableName], c) {
						tables[parent.TableName] = append(tables[parent.TableName], c)
					}
				}
				follow(firing{parent, event})
			}
		}
	}
	for _, r := range relations {
		for _, event := range []TriggerEvents{OnDelete, OnUpdate} {
			if fires(r)&event != 0 {
				follow(firing{r, event})
			}
		}
	}
	for _, columns := range tables {
		slices.Sort(columns)
	}
	return tables
}
