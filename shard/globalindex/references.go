package globalindex

import (
	"cmp"
	"crypto/md5"
	_ "embed"
	"fmt"
	"slices"
	"strings"

	"shardproxy/topology"
)

//go:embed references.sql
var referencesSQL string

// Reference is a foreign key that may lead to rows of other shards.
type Reference struct {
	Table, Parent *topology.Table
	Key           *topology.ForeignKey
	Whole         *topology.Table // the partitioned table for which Table only stands in (ddl.Change.Lifts), or nil
	Tag           topology.Tag    // of its counterparts
	Loose         bool            // it was made with NOT VALID

	schema *topology.Schema
}

// Unbound gives the foreign keys of a schema that should lead to a table of keys, and still lead to the parent.
func Unbound(schema *topology.Schema) (list []Reference) {
	for _, t := range schema.Tables {
		for i := range t.ForeignKeys {
			if f := &t.ForeignKeys[i]; schema.Strays(t, f) {
				list = append(list, Reference{Table: t, Parent: schema.ParentOf(f), Key: f, Tag: NewTag(), schema: schema})
			}
		}
	}
	slices.SortFunc(list, compareReferences)
	return list
}

func compareReferences(a, b Reference) int {
	return cmp.Or(a.Table.Compare(b.Table.TableName), cmp.Compare(a.Key.Name, b.Key.Name))
}

// keys returns an SQL expression for the name of the foreign key's table of keys. The expression creates the table if it is missing.
func (r *Reference) keys() string {
	return "shardproxy_index.keys_of(" + r.name() + ", " + ownedKeys(r.schema, r.Parent) + ", true)"
}

// ownedKeys returns three SQL arguments: the name of a table's shard key, the condition that the shard owns a row p of the table, and the same condition for a
// row p that has the shard key in topology.EntryKey.
func ownedKeys(schema *topology.Schema, t *topology.Table) string {
	owned := func(key string) string {
		return topology.Literal("shardproxy.owns(" + schema.HashSQL(t, "p."+topology.Identifier(key)) + ")")
	}
	key := t.KeyColumn()
	return topology.Literal(key) + ", " + owned(key) + ", " + owned(topology.EntryKey)
}

// findKeys is the SQL that makes the functions of a table of keys anew.
func findKeys(schema *topology.Schema, keys string, parent *topology.Table) string {
	return "SELECT shardproxy_index.find_keys(" + topology.Literal(keys) + ", " + ownedKeys(schema, parent) + ")"
}

// Renamed returns the SQL that recreates the functions whose bodies name a table or its columns.
// These belong to the global indexes and tables of keys of the table, and of the tables that are co-located with it.
func Renamed(schema *topology.Schema, t *topology.Table) (list []string) {
	concerns := make(map[*topology.Table]bool)
	for _, part := range schema.WithParts(t) {
		concerns[part] = true
	}
	for _, g := range Children(schema, t) {
		concerns[g.Table] = true
	}
	for _, x := range All(schema) {
		if concerns[x.Table] && schema.FillingEntries(x.Table, x.Unique) != nil {
			list = append(list, x.Make(false), x.Arm())
		}
	}
	for keys, parent := range schema.KeyParents() {
		if concerns[parent] {
			list = append(list, findKeys(schema, keys, parent))
		}
	}
	slices.Sort(list)
	return list
}

// FreeKey returns the SQL that lets the shard key of a table change its type. It also widens the columns that store copies of the key.
// The caller must run Renamed after the change.
func FreeKey(schema *topology.Schema, t *topology.Table) (list []string) {
	var holders []topology.TableName
	for keys, parent := range schema.KeyParents() {
		if parent == t {
			list = append(list, fmt.Sprintf("DROP TRIGGER IF EXISTS shardproxy_%.4x ON %s", md5.Sum([]byte(keys)), t.SQL())) // see find_keys
			holders = append(holders, topology.TableName{Schema: topology.IndexSchema, Name: keys + topology.HereSuffix})
		}
	}
	for _, part := range schema.WithParts(t) {
		for i := range part.Uniques {
			if e := schema.FillingEntries(part, &part.Uniques[i]); e != nil {
				holders = append(holders, e.TableName)
			}
		}
	}
	long := map[topology.KeyType]string{topology.KeyText: "text", topology.KeyChar: "bpchar", topology.KeyNumeric: "numeric"}[t.KeyType]
	for _, name := range holders {
		if long != "" {
			list = append(list, "ALTER TABLE "+name.SQL()+" ALTER "+topology.EntryKey+" TYPE pg_catalog."+long)
		}
	}
	return list
}

func (r *Reference) name() string { return constraintOf(r.Table, r.Key) }

// constraintOf gives the two arguments by which functions of the shards take a foreign key.
func constraintOf(t *topology.Table, f *topology.ForeignKey) string {
	return topology.Literal(t.SQL()) + "::pg_catalog.regclass, " + topology.Literal(f.Name) + "::pg_catalog.name"
}

// MakeKeys is the SQL that makes the foreign key's table of keys.
func (r *Reference) MakeKeys() string { return "SELECT " + r.keys() }

// whole is the last argument of bind_key.
// It is "" except for partitioned tables, partitions and inheritance children.
func (r *Reference) whole() string {
	t := cmp.Or(r.Whole, r.Table)
	if r.Whole == nil && !t.InParts() {
		return ""
	}
	return ", " + topology.Literal(t.SQL()) + "::pg_catalog.regclass"
}

// Want is the SQL that reports the keys to which the existing rows refer.
func (r *Reference) Want() string {
	return "SELECT shardproxy_index.want_counterparts(" + referencesOf(&topology.Referrer{Table: r.Table, Key: r.Key, Tag: r.Tag}, r.keys(), r.Whole) + ")"
}

// Bind returns the SQL that redirects the foreign key to its table of keys. loose says that existing rows are not validated.
func (r *Reference) Bind(loose bool) string {
	return fmt.Sprintf("SELECT shardproxy_index.bind_key(%s, %s, %t%s)", r.name(), r.keys(), loose, r.whole())
}

// ArmKeys is the SQL that gives all tables of a partition's family what they lack for their foreign keys to tables of keys.
func ArmKeys(t *topology.Table) string {
	return "SELECT shardproxy_index.arm_keys(" + topology.Literal(t.SQL()) + "::pg_catalog.regclass)"
}

// DisarmKeys is the SQL that removes those triggers of ArmKeys that have transition tables.
func DisarmKeys(t *topology.Table) string {
	return "DROP TRIGGER IF EXISTS shardproxy_refer_insert ON " + t.SQL() + "; DROP TRIGGER IF EXISTS shardproxy_refer_update ON " + t.SQL()
}

// SpareCopies gives the SQL that keeps the foreign keys to reference tables from changing copies of rows: one statement for each table.
// bind_key does the same for foreign keys to tables of keys. For concerns see topology.Schema.FollowReferenceRows.
func SpareCopies(schema *topology.Schema, concerns func(topology.TableName) bool) (list []string) {
	for _, t := range schema.FollowReferenceRows(concerns) {
		table := topology.Literal(t.SQL()) + "::pg_catalog.regclass"
		list = append(list, "DO "+topology.Literal(`BEGIN
			IF pg_catalog.has_table_privilege(`+table+`, 'TRIGGER') AND NOT EXISTS (SELECT FROM pg_catalog.pg_trigger WHERE tgrelid = `+table+
			` AND tgname = '!shardproxy_copy') THEN
				CREATE TRIGGER "!shardproxy_copy" BEFORE UPDATE OR DELETE ON `+t.SQL()+` FOR EACH ROW
				WHEN (pg_catalog.current_setting('shardproxy.copies', true) OPERATOR(pg_catalog.=) 'on') EXECUTE FUNCTION shardproxy_index.spare_copy();
			END IF;
		END`))
	}
	slices.Sort(list)
	return list
}

// Obstacle is the query for objects of this transaction that break a foreign key to a table of keys. It gives a message and a hint, or no row.
// One obstacle is another constraint with the same name, as SET CONSTRAINTS applies to both.
// The other is forced row level security on the parent, which find_keys reads as its owner.
const Obstacle = `SELECT pg_catalog.format('foreign key "%s" may refer to rows of other shards, and another constraint has its name', f.conname), ` +
	`'Give the new constraint a name of its own.'
	FROM pg_catalog.pg_constraint f JOIN pg_catalog.pg_class k ON k.oid = f.confrelid` +
	` JOIN pg_catalog.pg_constraint x ON x.conname = f.conname AND x.connamespace = f.connamespace
	WHERE f.contype = 'f' AND k.relnamespace = 'shardproxy_index'::pg_catalog.regnamespace AND x.contype <> 'f'` +
	` AND NOT x.condeferrable AND pg_catalog.age(x.xmin) <= 0
	UNION ALL SELECT pg_catalog.format('rows of other shards may refer to table "%s", which forces row level security on its owner', p.relname),
		'Use NO FORCE ROW LEVEL SECURITY, give the table an owner with BYPASSRLS, ` +
	`make the shard keys of both tables a part of the foreign key, or make the table a reference table.'
	FROM pg_catalog.pg_constraint f JOIN pg_catalog.pg_class p ON p.oid = f.confrelid JOIN pg_catalog.pg_roles o ON o.oid = p.relowner
	WHERE f.contype = 'f' AND f.conparentid = 0 AND f.connamespace = 'shardproxy_index'::pg_catalog.regnamespace AND p.relrowsecurity AND p.relforcerowsecurity
	AND NOT o.rolsuper AND NOT o.rolbypassrls AND (pg_catalog.age(p.xmin) <= 0 OR pg_catalog.age(f.xmin) <= 0) LIMIT 1`

// DropKeys is the SQL that removes a table of keys.
func DropKeys(keys string) string {
	return "SELECT shardproxy_index.drop_keys(" + topology.Literal(keys) + ")"
}

// KeyEvent is the kind of a shard's report about a key to which foreign keys refer. It begins EntryChange.Entries.
type KeyEvent string

const (
	KeyWanted KeyEvent = "shardproxy:want:" // rows refer to the key, and the table of keys lacks it
	KeyGone   KeyEvent = "shardproxy:gone:" // the parent row was deleted
	KeyWas    KeyEvent = "shardproxy:was:"  // the old key of an updated parent row; KeyNow follows
	KeyNow    KeyEvent = "shardproxy:now:"  // the new key of that row
)

// CutKeyEvent splits EntryChange.Entries into the event and the name of a table of keys. event is "" if the report is not about a key.
func CutKeyEvent(name string) (event KeyEvent, keys string) {
	for _, e := range []KeyEvent{KeyWanted, KeyGone, KeyWas, KeyNow} {
		if keys, ok := strings.CutPrefix(name, string(e)); ok {
			return e, keys
		}
	}
	return "", ""
}

// CheckKeys returns the SQL that checks the foreign keys which were deferred to the end of the client's statement.
// The shard skips the check while keys are missing, unless keysAdded says that the proxy has added them.
func CheckKeys(keysAdded bool) string {
	return fmt.Sprintf("SELECT shardproxy_index.check_keys(%t)", keysAdded)
}

// ThenCheckKeys extends a call that adds the last missing keys by CheckKeys.
func (c Call) ThenCheckKeys() Call {
	return Call{c.SQL + ", shardproxy_index.check_keys(true)", c.Params}
}

// FollowConstraints returns the SQL that must follow the client's SET CONSTRAINTS.
func FollowConstraints(names []string, deferred bool) string {
	return fmt.Sprintf("SELECT shardproxy_index.follow_constraints(%s, %t)", array(names), deferred)
}

// OwnKeys is the SQL for a table of keys whose parent has another owner.
func OwnKeys(keys string, parent *topology.Table) string {
	return "SELECT shardproxy_index.own_keys(" + topology.Literal(keys) + ", " + topology.Literal(parent.TableName.SQL()) + "::pg_catalog.regclass)"
}
