package fence

import (
	"fmt"
	"slices"

	"shardproxy/topology"
)

// Problem is something that weakens a fence, or that does not belong to it.
type Problem struct {
	Table topology.TableName // the zero value: the problem concerns the whole shard
	What  string
	Hint  string
}

func (p Problem) String() string {
	if p.Table == (topology.TableName{}) {
		return p.What
	}
	return p.Table.String() + ": " + p.What
}

const installHint = "shardctl fence install mends it."

// gap is a problem of one trigger, with the SQL that mends it.
type gap struct {
	Problem
	mend string
}

// gaps returns the triggers that the tables lack, or that are wrong. A table that the shard does not have is skipped.
func (h *found) gaps(tables []Table) (list []gap) {
	for i := range tables {
		t := &tables[i]
		if !h.present[t.TableName] {
			continue
		}
		add := func(mend, format string, args ...any) {
			list = append(list, gap{Problem{t.TableName, fmt.Sprintf(format, args...), installHint}, mend})
		}
		for _, want := range triggersOf(t) {
			switch have := h.trigger(t.TableName, want.name); {
			case have == nil:
				add(want.create(), "trigger %s is missing", want.name)
			case !sameDefinition(have.definition, want.definition()):
				add(want.create(), "trigger %s is another one: it was made for another key, or changed", want.name)
			case !have.enabled:
				add(enable(t.TableName, want.name), "trigger %s is disabled, or enabled otherwise than by default", want.name)
			}
		}
		for _, have := range h.triggers[t.TableName] {
			if have.clone && !have.enabled {
				add(enable(t.TableName, have.name), "trigger %s is disabled, or enabled otherwise than by default", have.name)
			}
		}
	}
	return list
}

// strays returns the triggers of the fence that do not belong where they are. They refuse rows that should pass, or
// cost time. Without complete, only the given tables are checked; complete says that no other table needs a fence,
// and checks all.
func (h *found) strays(tables []Table, complete bool) (list []gap) {
	wanted := make(map[topology.TableName][]trigger, len(tables))
	for i := range tables {
		wanted[tables[i].TableName] = triggersOf(&tables[i])
	}
	for _, name := range h.fenced(nil) {
		if wanted[name] == nil && !complete {
			continue
		}
		for _, have := range h.triggers[name] {
			if have.clone || !have.ours || slices.ContainsFunc(wanted[name], func(t trigger) bool { return t.name == have.name }) {
				continue
			}
			list = append(list, gap{Problem{name, "trigger " + have.name + " does not belong there", installHint}, drop(name, have.name)})
		}
	}
	return list
}

// trigger returns the trigger with this name, nil if the table does not have it.
func (h *found) trigger(table topology.TableName, name string) *foundTrigger {
	for i := range h.triggers[table] {
		if t := &h.triggers[table][i]; t.name == name {
			return t
		}
	}
	return nil
}

func drop(table topology.TableName, trigger string) string {
	return "DROP TRIGGER " + topology.Identifier(trigger) + " ON " + table.SQL()
}

func enable(table topology.TableName, trigger string) string {
	return "ALTER TABLE " + table.SQL() + " ENABLE TRIGGER " + topology.Identifier(trigger)
}

func problems(gaps []gap) []Problem {
	list := make([]Problem, len(gaps))
	for i := range gaps {
		list[i] = gaps[i].Problem
	}
	return list
}
