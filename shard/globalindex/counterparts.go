package globalindex

import (
	"cmp"
	_ "embed"
	"encoding/hex"
	"fmt"
	"math"
	"math/rand/v2"
	"strings"

	"shardproxy/topology"
)

//go:embed counterparts.sql
var counterpartsSQL string

// Counterpart is a key that a shard has reported, with the location of the rows that refer to it: see topology.Referrer. Without counterparts, only Key is set.
type Counterpart struct {
	Key   []byte // as a row of its table of keys, in the form of ReadReport
	Tag   topology.Tag
	Child int64 // the hash of the children's shard key
	Known bool  // the child's shard may have had the key: then the foreign key there proves nothing
	Old   bool  // the children are committed, and the foreign key holds for them already
}

// ReadKeyEvent reads a report about a key. event is "" if the report is about something else. foreign is as for ReadReport.
func ReadKeyEvent(e *EntryChange, foreign bool) (event KeyEvent, keys string, c Counterpart) {
	event, keys = CutKeyEvent(e.Entries)
	keys, counted := strings.CutSuffix(keys, topology.HereSuffix)
	if c.Key = e.Entry; !counted {
		return event, keys, c
	}
	if c = readCounterpart(decoded(e.Entry, foreign)); foreign {
		c.Key = hex.AppendEncode(nil, c.Key)
	}
	return event, keys, c
}

// readCounterpart reads a text such as (7,-81,f,5), whose key begins behind the third comma.
func readCounterpart(text string) Counterpart {
	tag, text, _ := strings.Cut(text[1:], ",")
	child, text, _ := strings.Cut(text, ",")
	known, key, _ := strings.Cut(text, ",")
	return Counterpart{Key: []byte("(" + key), Tag: topology.Tag(parseCount(tag)), Child: parseCount(child), Known: known == "t"}
}

func decoded(entry []byte, foreign bool) string {
	if foreign {
		entry, _ = hex.AppendDecode(nil, entry) // ReadReport has written the digits
	}
	return string(entry)
}

// Values returns the values of the key.
func (c *Counterpart) Values(columns int, foreign bool) []string {
	values, _ := EntryValues("(,,"+decoded(c.Key, foreign)[1:], columns)
	return values
}

// Children returns the tag and the hash as Caller.AddCounterparts takes them.
func (c *Counterpart) Children(foreign bool) []byte {
	text := fmt.Appendf(nil, "%d,%d", c.Tag, c.Child)
	if c.Old {
		text = append(text, ",old"...)
	}
	if foreign {
		return hex.AppendEncode(nil, text)
	}
	return text
}

// AllExisted is the last row of Caller.AddCounterparts if the shard has found all parents, and has added nothing. Shards below level 7 never send it.
const AllExisted = ""

// Reference returns the counterpart as Caller.NoteLocked takes it.
func (c *Counterpart) Reference(foreign bool) []byte { return append(c.Children(foreign), c.Key...) }

// NoteLocked extends a call that adds keys; an empty call then gives no row. Until the transaction ends, the shard need not report these references again.
// references is an array of Counterpart.Reference. Only shards of level 7 have the function.
func (c Caller) NoteLocked(call Call, references []byte) Call {
	note := "shardproxy_index.note_locked(" + readEntries(fmt.Sprint("$", len(call.Params)+1), c.Foreign) + ")"
	if call.SQL == "" {
		return Call{"SELECT WHERE " + note + " IS NULL", [][]byte{references}}
	}
	return Call{call.SQL + ", " + note, append(call.Params, references)}
}

// LockedParent is a row of Caller.LockParents.
type LockedParent struct {
	Key   string // as Counterpart.Key
	Lacks string // the counterpart as a row of its table, in the encoding of the database; "" if it exists

	Since   uint64 // a transaction with whose end the parent was there
	Oldest  uint64 // the oldest transaction that was running
	Locker  uint64 // the transaction that has the lock
	History string // see fence.HistorySQL
}

// ParseLockedParent reads a row of LockParents.
func (c Caller) ParseLockedParent(row []string) LockedParent {
	xid := func(text string) uint64 { return uint64(max(0, parseCount(text))) }
	return LockedParent{Key: row[0], Lacks: decoded([]byte(row[1]), c.Foreign), Since: xid(row[2]), Oldest: xid(row[3]), Locker: xid(row[4]), History: row[5]}
}

// CounterpartsSQL is the query of Caller.Find for a table of counterparts, with at most so many rows. It needs the rights of the service user.
func CounterpartsSQL(here *topology.Table, most int) string {
	hash := topology.KeyTypeOf(here.Columns[0].Type).HashSQL(topology.Identifier(here.Columns[0].Name))
	return fmt.Sprintf(`SELECT 0, 0, 0 FROM pg_prepared_xact() p WHERE p.prepared < clock_timestamp() - interval '100 ms'
		AND p.dbid = (SELECT oid FROM pg_database WHERE datname = current_database())
		UNION ALL SELECT %s, shardproxy_tag, shardproxy_child FROM %s WHERE %[1]s = ANY ($1) LIMIT %[3]d`, hash, here.SQL(), most)
}

// NewTag returns a tag for a foreign key.
func NewTag() topology.Tag { return topology.Tag(1 + rand.Int32N(math.MaxInt32)) }

// WithTrigger returns r with a new trigger for a tag. ArmReferrer makes it.
func WithTrigger(r topology.Referrer, tag topology.Tag) topology.Referrer {
	return r.NewTrigger(tag, rand.Uint32())
}

// ArmReferrer returns the SQL that creates the trigger of a foreign key, or replaces the trigger's function.
func ArmReferrer(r *topology.Referrer) string {
	key := "NULL"
	if r.Table.Hashed() {
		key = topology.Literal(r.Table.KeyColumn())
	}
	return fmt.Sprintf("SELECT shardproxy_index.arm_referrer(%s, %s, %s, %d, %s, %s)",
		constraintOf(r.Table, r.Key), topology.Literal(r.Keys), topology.Literal(r.Trigger), r.Tag, key, childHash(r.Table))
}

// DisarmReferrers returns the SQL that drops a table's triggers of ArmReferrer, except for those in kept.
// It also drops the functions of triggers that are gone. t may be nil.
func DisarmReferrers(t *topology.Table, kept []string) string {
	table := "NULL"
	if t != nil {
		table = topology.Literal(t.SQL())
	}
	return "SELECT shardproxy_index.disarm_referrers(" + table + "::pg_catalog.regclass, " + array(kept) + ")"
}

// WantCounterparts returns the SQL that reports the keys to which existing rows refer by a foreign key.
// rows is a table that is to become a partition of r.Table, or nil for r.Table itself.
func WantCounterparts(r *topology.Referrer, rows *topology.Table) string {
	return "SELECT shardproxy_index.want_counterparts(" + referencesOf(r, topology.Literal(r.Keys), rows) + ")"
}

// ReferencesQuery returns an SQL expression for the text of a query. The query gives the references of all rows, in the form of readCounterpart.
func ReferencesQuery(r *topology.Referrer) string {
	return "shardproxy_index.references_sql(" + referencesOf(r, topology.Literal(r.Keys), nil) + ")"
}

// referencesOf gives the arguments of references_sql. keys is SQL.
func referencesOf(r *topology.Referrer, keys string, rows *topology.Table) string {
	return fmt.Sprintf("%s, %s, %s::pg_catalog.regclass, %d, %s",
		constraintOf(r.Table, r.Key), keys, topology.Literal(cmp.Or(rows, r.Table).SQL()), r.Tag, childHash(r.Table))
}

// childHash is a literal with the SQL for Counterpart.Child of a row NEW. For a child table it is the hash of the value that leads to its parent.
func childHash(t *topology.Table) string {
	if !t.Hashed() {
		return "'0::bigint'"
	}
	return topology.Literal(t.KeyType.RowSQL("NEW." + topology.Identifier(t.KeyColumn())))
}

// ForgetCounterparts is the SQL that deletes the counterparts with a tag.
func ForgetCounterparts(keys string, tag topology.Tag) string {
	return fmt.Sprintf("SELECT shardproxy_index.forget_counterparts(%s, '{%d}')", topology.Literal(keys), tag)
}
