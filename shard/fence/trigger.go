package fence

import (
	"strconv"
	"strings"

	"shardproxy/topology"
)

// hashSeed is the seed in topology, which is PostgreSQL's HASH_PARTITION_SEED. Here it is only shown to people, in a
// comment of a function body.
const hashSeed = "8816678312871386365"

// changesLock is the key of an advisory lock ("shardfen" in ASCII). A change of a fence holds it exclusively, and a
// transaction that creates a fenced table holds it shared. So [Set] sees every table that has a fence.
const changesLock = 0x736861726466656e

// The row triggers of a partitioned table have names of their own, because ALTER TABLE … ATTACH PARTITION fails if
// the partition already has a trigger with the name of one that it would get.
const (
	epochTrigger = "shardproxy_epoch"
	ownerTrigger = "shardproxy_owner_"
	partsTrigger = "shardproxy_owner_parts_"
)

// trigger is a trigger that a table must have.
type trigger struct {
	name string
	rest string // the part after CREATE TRIGGER name, with the events in the order of pg_get_triggerdef
}

func (t *trigger) create() string { return "CREATE OR REPLACE TRIGGER " + t.name + " " + t.rest }

// definition returns the text of pg_get_triggerdef, except for the way in which names and casts are written.
func (t *trigger) definition() string { return "CREATE TRIGGER " + t.name + " " + t.rest }

// Triggers returns the SQL that fences a new table on a shard that has a fence. It must run in the transaction that
// creates the table, before the first row is written. It needs only the rights of the table's owner, and means the
// same under every setting of the session. The first statement returns a row, which has no meaning.
func Triggers(t Table) []string {
	list := []string{"SELECT pg_catalog.pg_advisory_xact_lock_shared(" + strconv.FormatInt(changesLock, 10) + ")"}
	for _, want := range triggersOf(&t) {
		list = append(list, want.create())
	}
	return list
}

// Unplace returns the SQL that drops the row triggers of a table's fence. The shard then accepts rows with any shard key.
func Unplace(t topology.TableName) string {
	var list []string
	for _, event := range []string{"insert", "delete", "update"} {
		for _, prefix := range []string{ownerTrigger, partsTrigger} {
			list = append(list, "DROP TRIGGER IF EXISTS "+prefix+event+" ON "+t.SQL())
		}
	}
	return strings.Join(list, "; ")
}

// CommentSQL returns the SQL that stores the placement comment of a table (topology.PlacementCommentOf), or removes it for "".
// The comment is on the fence's statement trigger, which the SQL creates if the table is new.
func CommentSQL(t topology.TableName, comment string) string {
	return TriggersWithComment(Table{TableName: t}, comment)
}

// TriggersWithComment returns the SQL of Triggers and of CommentSQL in one text.
func TriggersWithComment(t Table, comment string) string {
	text := "NULL"
	if comment != "" {
		text = topology.Literal(comment)
	}
	return strings.Join(Triggers(t), "; ") + "; COMMENT ON TRIGGER " + epochTrigger + " ON " + t.SQL() + " IS " + text
}

// triggersOf returns the triggers that t itself must have, without those that PostgreSQL copies to partitions.
func triggersOf(t *Table) []trigger {
	on := " ON " + t.TableName.SQL()
	list := []trigger{{
		epochTrigger,
		"BEFORE INSERT OR DELETE OR UPDATE OR TRUNCATE" + on + " FOR EACH STATEMENT EXECUTE FUNCTION " + Schema + "." + staleName + "()",
	}}
	if t.Key == "" || t.Partition || t.Colocated {
		return list
	}
	prefix := ownerTrigger
	if t.Partitioned {
		prefix = partsTrigger
	}
	before, after := ownsSQL(t, "OLD"), ownsSQL(t, "NEW")
	row := func(event, foreign string) {
		list = append(list, trigger{
			prefix + strings.ToLower(event),
			"AFTER " + event + on + " FOR EACH ROW WHEN (" + foreign + ") EXECUTE FUNCTION " + Schema + "." + foreignName + "()",
		})
	}
	row("INSERT", "NOT "+after)
	row("DELETE", "NOT "+before)
	// The condition has both keys, although an UPDATE rarely changes the key. PostgreSQL parses the text of the
	// condition for each statement, and a comparison of the keys would make it longer.
	row("UPDATE", "NOT ("+before+" AND "+after+")")
	return list
}

// ownsSQL returns the condition that the shard owns a row. The hash of a NULL key is NULL here, and owns decides what
// that means: see State.PlacesNull.
func ownsSQL(t *Table, row string) string {
	return Schema + "." + ownsName + "(" + hashSQL(t, row) + ")"
}

// hashSQL returns the SQL for the key hash of a row.
func hashSQL(t *Table, row string) string {
	return t.KeyType.HashSQL(row + "." + topology.Identifier(t.Key))
}
