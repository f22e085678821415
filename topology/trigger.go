package topology

import "slices"

// Trigger is a trigger of a user on a table.
type Trigger struct {
	Events   TriggerEvents
	Rows     bool // BEFORE … FOR EACH ROW: it may change the row, or prevent the write
	Each     bool // FOR EACH ROW
	Before   bool
	Late     bool     // INITIALLY DEFERRED
	Defers   bool     // DEFERRABLE
	Deep     bool     // its WHEN condition uses pg_trigger_depth()
	Guarded  bool     // it does not fire while CopyingSetting is on
	Passed   []string // names of its transition tables: REFERENCING OLD TABLE AS …
	When     string   // its CREATE TRIGGER, if its condition calls functions of users
	Narrowed string   // its CREATE TRIGGER, if it has a condition or UPDATE OF
	Function TableName
	Language string
	Source   string // of its function, as it was written
}

// TriggerEvents are the commands that fire a trigger, as in pg_trigger.tgtype.
type TriggerEvents uint8

const (
	OnInsert TriggerEvents = 1 << 2
	OnDelete TriggerEvents = 1 << 3
	OnUpdate TriggerEvents = 1 << 4

	OnTruncate TriggerEvents = 1 << 5
)

// CopyingSetting is a setting of a shard's session. It is on while the proxy writes rows there that triggers on another shard have put into a reference table.
const CopyingSetting = "shardproxy.copying"

// Fired returns the triggers of t that an event may fire. known is false if more may happen, by rewrite rules or by triggers
// of a partition.
func (t *Table) Fired(by TriggerEvents) (list []Trigger, known bool) {
	for _, trigger := range t.Fires {
		if trigger.Events&by != 0 {
			list = append(list, trigger)
		}
	}
	return list, !t.Triggers || len(t.Fires) > 0 && !t.PartsFire
}

// Fires reports whether any table has triggers of users.
func (s *Schema) Fires() bool {
	for _, t := range s.Special() {
		if len(t.Fires) > 0 {
			return true
		}
	}
	return false
}

// Postpones reports whether any table has a constraint or trigger that waits for the end of each transaction.
func (s *Schema) Postpones() bool {
	for _, t := range s.Special() {
		if t.Postpones {
			return true
		}
	}
	return false
}

// Defers reports whether any table has a trigger that may fire at the end of a transaction.
func (s *Schema) Defers() bool {
	for _, t := range s.Special() {
		if slices.ContainsFunc(t.Fires, func(trigger Trigger) bool { return trigger.Defers }) {
			return true
		}
	}
	return false
}
