package topology

import (
	"fmt"
	"maps"
	"strings"
)

// ALTER TABLE … SET (shardproxy.key = …) brings the rows of a table to other shards. Meanwhile statements that use the table wait at all proxies: otherwise a
// statement could be planned by the old placement, and run when the rows have the new one. The map tells the proxies to wait, by a hold: a rule that names a
// shard key which no table can have. A proxy of an earlier version does not know holds. It finds no such column, and refuses statements that use the table.

// PlaceSchema has the new tables while shardctl table place copies rows to them, and the logs of the rows that clients change meanwhile.
const PlaceSchema = "shardproxy_place"

// TableHold says which statements that use a table have to wait.
type TableHold uint8

const (
	HoldWrites TableHold = iota + 1 // only statements that write the table
	HoldAll
)

// TableHoldTime is how long a hold counts. The proxy that changes the placement replaces its hold by a new one before that time is over.
const TableHoldTime = HoldTime * 12

// heldKey is the beginning of the text that a hold has in place of a shard key. The whole text is shardproxy:HOLD:HOLDER.TURN:RULE.
// RULE is the table's rule from before the hold: "=column", "*" for a reference table, or nothing if the table had no rule.
const heldKey = "shardproxy:"

// HoldTable returns the change that sets or renews a hold. holder is the proxy that changes the placement.
// Each renewal needs another turn than the one before, so that the others see it.
func (r *KeyRules) HoldTable(t TableName, hold TableHold, holder string, turn int) SetTable {
	before := r.Unhold(t)
	rule := ""
	switch {
	case before.Column != "":
		rule = "=" + before.Column
	case before.Reference:
		rule = "*"
	}
	return SetTable{Table: t, Column: fmt.Sprintf("%s%d:%s.%d:%s", heldKey, hold, holder, turn%100, rule)}
}

// RuleOf returns the change that would set the rule which the table has.
func (r *KeyRules) RuleOf(t TableName) SetTable {
	return SetTable{Table: t, Column: r.Explicit[t], Reference: r.Reference[t]}
}

// Holder returns the holder of a table's hold, "" if the table has no hold.
func (r *KeyRules) Holder(t TableName) string {
	if hold, _ := holdOf(r.Explicit[t]); hold == 0 {
		return ""
	}
	holder, _, _ := strings.Cut(strings.Split(r.Explicit[t], ":")[2], ".")
	return holder
}

// Unhold returns the change that ends a table's hold: it restores the rule from before.
func (r *KeyRules) Unhold(t TableName) SetTable {
	c := r.RuleOf(t)
	if hold, rule := holdOf(c.Column); hold != 0 {
		c.Column, _ = strings.CutPrefix(rule, "=")
		if c.Reference = rule == "*"; c.Reference {
			c.Column = ""
		}
	}
	return c
}

// holdOf reads the column of a rule. If the rule is a hold, it returns the hold and the rule from before. Otherwise hold is 0.
func holdOf(column string) (hold TableHold, rule string) {
	parts := strings.SplitN(column, ":", 4)
	if len(parts) < 4 || parts[0]+":" != heldKey || len(parts[1]) != 1 {
		return 0, ""
	}
	return TableHold(parts[1][0] - '0'), parts[3]
}

// Holds reports whether any table has a hold.
func (r *KeyRules) Holds() bool { return len(r.Held()) > 0 }

// Held returns the holds by table, as the texts that stand in the rules. The text of a table changes with each renewal.
func (r *KeyRules) Held() map[TableName]string {
	var held map[TableName]string
	for t, column := range r.Explicit {
		if hold, _ := holdOf(column); hold != 0 {
			if held == nil {
				held = make(map[TableName]string)
			}
			held[t] = column
		}
	}
	return held
}

// withoutHolds returns r with the rules from before the holds.
func (r KeyRules) withoutHolds() KeyRules {
	if !r.Holds() {
		return r
	}
	next := r
	next.Explicit, next.Reference = maps.Clone(r.Explicit), maps.Clone(r.Reference)
	for t, column := range r.Explicit {
		if hold, _ := holdOf(column); hold == 0 {
			continue
		}
		delete(next.Explicit, t)
		if before := r.Unhold(t); before.Column != "" {
			next.Explicit[t] = before.Column
		} else if before.Reference {
			if next.Reference == nil {
				next.Reference = make(map[TableName]bool)
			}
			next.Reference[t] = true
		}
	}
	return next
}

// WithHolds returns s with these rules, if only holds differ. It returns nil if other rules differ, or if a hold has ended.
// Then the schema must be read again, because a table may have another placement.
func (s *Schema) WithHolds(rules KeyRules) *Schema {
	if !rules.Holds() || !rules.withoutHolds().Same(s.Rules.withoutHolds()) {
		return nil
	}
	for t := range s.Rules.Held() {
		if rules.Holder(t) != s.Rules.Holder(t) {
			return nil
		}
	}
	next := *s
	next.Rules = rules
	next.Held = next.held()
	return &next
}

// SamePlace reports whether the rows of a table have the same placement in s and in an earlier schema.
func (s *Schema) SamePlace(earlier *Schema, name TableName) bool {
	was, now := earlier.Tables[name], s.Tables[name]
	return was == nil || now == nil || was.Kind == now.Kind && was.KeyColumn() == now.KeyColumn() && was.sameParent(now)
}

// held returns the tables for which statements wait.
// These are the tables with a hold, and for writes also each table that a foreign key connects with one of them.
// A partitioned table and its partitions are held together.
func (s *Schema) held() map[TableName]TableHold {
	if !s.Rules.Holds() {
		return nil
	}
	held, parents := make(map[TableName]TableHold), s.KeyParents()
	note := func(t *Table, hold TableHold) {
		for _, t := range append(s.WithWholes(t), s.WithParts(t)[1:]...) {
			held[t.TableName] = max(held[t.TableName], hold)
		}
	}
	holdOn := func(t *Table) (hold TableHold) {
		for ; t != nil; t = t.Whole {
			own, _ := holdOf(s.Rules.Explicit[t.TableName])
			hold = max(hold, own)
		}
		return hold
	}
	for _, t := range s.Tables {
		hold := holdOn(t)
		if hold != 0 {
			note(t, hold)
		}
		for i := range t.ForeignKeys {
			parent := s.ParentOf(&t.ForeignKeys[i])
			if parent != nil && parent.HoldsKeys() {
				parent = parents[parent.Name]
			}
			if parent == nil {
				continue
			}
			if hold != 0 {
				note(parent, HoldWrites)
			}
			if holdOn(parent) != 0 {
				note(t, HoldWrites)
			}
		}
	}
	return held
}
