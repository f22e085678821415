package globalindex

import (
	"cmp"
	"context"
	"crypto/md5"
	_ "embed"
	"fmt"
	"regexp"
	"slices"
	"strings"

	"shardproxy/shard/fence"
	"shardproxy/topology"
	"shardproxy/topology/inspect"
)

//go:embed install.sql
var installSQL string

//go:embed report.sql
var reportSQL string

//go:embed sweep.sql
var sweepSQL string

//go:embed assume.sql
var assumeSQL string

//go:embed rights.sql
var rightsSQL string

// equalitySQL installs inspect.OtherEqualitySQL as a function, so that shardproxy_index.make and the proxies use the same condition.
const equalitySQL = `CREATE OR REPLACE FUNCTION shardproxy_index.other_equality(i pg_catalog.pg_index, a pg_catalog.pg_attribute) RETURNS boolean
	LANGUAGE plpgsql STABLE SET search_path = pg_catalog, pg_temp AS $$ BEGIN RETURN ` + inspect.OtherEqualitySQL + `; END $$`

// historySQL installs fence.HistorySQL as a function, which keeps its plan: see Caller.Report.
const historySQL = `CREATE OR REPLACE FUNCTION shardproxy_index.server_history() RETURNS text LANGUAGE plpgsql
	AS $$ BEGIN RETURN ` + fence.HistorySQL + `; END $$`

//go:embed introspect.sql
var introspectSQL string

// ConstraintUnreported is the constraint name in the error (55000) of a write that does not report its changes of entries.
const ConstraintUnreported = "shardproxy_untold"

// installLock serializes installations: two at once would create the same function.
const installLock = "SELECT pg_catalog.pg_advisory_xact_lock(8314042154131417448)"

// FunctionsSQL gives a shard with a fence all functions that proxies call. It changes no table of users.
func FunctionsSQL() string {
	return strings.Join([]string{
		fence.FunctionsSQL(), installSQL, sweepSQL, equalitySQL, historySQL, reportSQL, givenSQL, referencesSQL,
		counterpartsSQL, childFenceSQL, assumeSQL, policyValueSQL, rightsSQL,
	}, ";\n")
}

// Install gives a shard what it needs before it can have a global index. From then on, new unique indexes hold over all
// shards. The role needs CREATE on the database.
func Install(ctx context.Context, query inspect.Query) error {
	for _, sql := range []string{FunctionsSQL(), introspectSQL} {
		if err := briefly(ctx, query, installLock+"; "+sql); err != nil { // new views wait for the sessions that read the old ones
			return fmt.Errorf("install global indexes: %w", err)
		}
	}
	return nil
}

// Index is a unique index that is to hold over all shards.
type Index struct {
	Table  *topology.Table
	Unique *topology.Unique

	owned string // the condition that a shard owns a row of the table
}

func indexOf(schema *topology.Schema, t *topology.Table, u *topology.Unique) Index {
	return Index{t, u, "shardproxy.owns(" + schema.HashSQL(t, t.SQL()+"."+topology.Identifier(t.KeyColumn())) + ")"}
}

// Entries is the name of the table of its entries.
func (x *Index) Entries() string { return topology.EntriesName(x.Table.Schema, x.Unique.Name).Name }

// All gives the indexes of a schema that span shards.
func All(schema *topology.Schema) (list []Index) {
	for _, t := range schema.Tables {
		for i := range t.Uniques {
			if schema.Keeps(t, &t.Uniques[i]) {
				list = append(list, indexOf(schema, t, &t.Uniques[i]))
			}
		}
	}
	slices.SortFunc(list, func(a, b Index) int { return cmp.Compare(a.Entries(), b.Entries()) })
	return list
}

// ByEntries returns the index whose table of entries has a name, or nil.
func ByEntries(schema *topology.Schema, name string) *Index {
	for _, x := range All(schema) {
		if x.Entries() == name {
			return &x
		}
	}
	return nil
}

// Lacking returns the indexes of All whose entries are missing or incomplete.
func Lacking(schema *topology.Schema) []Index {
	return slices.DeleteFunc(All(schema), func(x Index) bool { return schema.Entries(x.Table, x.Unique) != nil })
}

// New returns the indexes in list that are new since the schema before, or that had their entries then.
// The others lacked entries already, and are left to Builder.Build.
func New(before *topology.Schema, list []Index) []Index {
	return slices.DeleteFunc(list, func(x Index) bool {
		for _, was := range before.Tables {
			for i := range was.Uniques {
				u := &was.Uniques[i]
				if u.OID == x.Unique.OID && was.Whole != nil && x.Table.Whole == nil && !was.Spans(u) && before.Entries(was, u) == nil {
					return true // a detached partition: writing its entries would block all users of the partitioned table
				}
				_, drawn := was.DrawnBy(u)
				drawn = drawn && !was.SparesIDEntries()
				// An index of a reference table needed no entries, and an id may have lost its default.
				needed := was.Spans(u) || drawn && !x.Table.Spans(x.Unique)
				anew := was.TableName == x.Table.TableName && u.Name == x.Unique.Name // rebuilt, for example by a change of a column's type
				if needed && (u.OID == x.Unique.OID || anew) {
					return before.Entries(was, u) == nil
				}
			}
		}
		return false
	})
}

// Leftover gives the tables of entries that no index of a schema has.
func Leftover(schema *topology.Schema) (names []string) {
	used := make(map[*topology.Table]bool)
	for _, x := range All(schema) {
		used[schema.FillingEntries(x.Table, x.Unique)] = true
	}
	for name, t := range schema.Tables {
		if name.Schema == topology.IndexSchema && t.KeyColumn() == topology.EntryPlace && !used[t] {
			names = append(names, name.Name)
		}
	}
	slices.Sort(names)
	return names
}

// Kept finds the indexes in list that were only renamed since the schema before, or whose tables were. It returns them, and the SQL that reuses their entries.
// The caller must run Rearm for each.
func Kept(before, now *topology.Schema, list []Index) (statements []string, kept []Index) {
	for _, x := range list {
		for _, was := range before.Tables {
			at := slices.IndexFunc(was.Uniques, func(u topology.Unique) bool { return u.OID == x.Unique.OID })
			if at < 0 {
				continue
			}
			u := &was.Uniques[at]
			e := before.Entries(was, u)
			_, rest, _ := strings.Cut(u.Definition, " USING ")
			if e == nil || now.Tables[e.TableName] == nil || was.KeyColumn() != x.Table.KeyColumn() ||
				was.InFamily() && was.Whole == nil || !strings.HasSuffix(x.Unique.Definition, " USING "+rest) {
				continue
			}
			if name := topology.EntriesName(x.Table.Schema, x.Unique.Name); name != e.TableName {
				if now.Tables[name] != nil {
					continue
				}
				// the index of a table of keys may have the name: see make
				statements = append(statements, "DO "+topology.Literal("BEGIN ALTER INDEX "+name.SQL()+
					" RENAME TO "+topology.Identifier("/"+name.Name)+"; EXCEPTION WHEN undefined_table THEN END"),
					"ALTER TABLE "+e.SQL()+" RENAME TO "+topology.Identifier(name.Name), Remove(e.Name))
			}
			statements, kept = append(statements, x.Filled()), append(kept, x)
		}
	}
	return statements, kept
}

// Uncomputed returns the SQL that drops the helper table and view of a materialized view (ddl.Computed), if no materialized view reads the table any
// more, or if the helper view is gone.
func Uncomputed(schema *topology.Schema) (list []string) {
	for name, t := range schema.Special() {
		base, ok := strings.CutSuffix(name.Name, topology.RowsSuffix)
		if !ok || name.Schema != topology.IndexSchema || !t.Kind.Replicated() {
			continue
		}
		query := topology.TableName{Schema: name.Schema, Name: base + topology.QuerySuffix}
		read := false
		for _, v := range schema.Tables {
			read = read || v.Stored && strings.Contains(v.Definition, topology.Identifier(name.Name))
		}
		if schema.Tables[query] == nil || !read {
			list = append(list, "DROP TABLE "+name.SQL()+" CASCADE", "DROP VIEW IF EXISTS "+query.SQL(), topology.IfInstalled("revoke_create", ""))
		}
	}
	return list
}

// Meet returns the SQL that makes a shard skip new rows which would conflict with an unowned row. entries names the indexes by their tables of entries.
// The shard reports the entries of such new rows: see CopyMet and NoneMet. For the places in taken, it allows the conflict.
func Meet(entries []string, taken []int64) string {
	var list strings.Builder
	for _, name := range entries {
		list.WriteString(topology.Identifier(name))
	}
	for _, place := range taken {
		fmt.Fprintf(&list, " %d ", place)
	}
	return "SET LOCAL shardproxy.meeting = " + topology.Literal(list.String())
}

// Remove is the SQL that removes entries. Disarm comes first, on all shards: then no shard reports changes to one that has no entries any more.
func Remove(entries string) string {
	return "SELECT shardproxy_index.remove(" + topology.Literal(entries) + ")"
}

// Disarm is the SQL that removes the triggers of a global index.
func Disarm(entries string) string {
	return "DROP FUNCTION IF EXISTS " + Function(entries) + "() CASCADE"
}

// Unwatch is the SQL that removes the trigger that follows UPDATE, as it depends on columns of the index's table. Arm makes it again.
func Unwatch(entries string) string {
	return "SELECT shardproxy_index.unwatch(" + topology.Literal(entries) + ")"
}

// Make is the SQL that makes the table of entries. filling says that Tell and Filled follow in other transactions.
func (x *Index) Make(filling bool) string {
	definition := x.Unique.Definition
	if filling {
		definition = topology.EntriesFilling + definition
	}
	return fmt.Sprintf("SELECT shardproxy_index.make(%s, %s, %s, %s, %s)",
		x.regclass(), topology.Literal(x.Entries()), topology.Literal(definition), topology.Literal(x.Table.KeyColumn()), topology.Literal(x.owned))
}

// Arm is the SQL that makes the triggers. From then on, a write is refused that does not report its changes.
func (x *Index) Arm() string {
	return fmt.Sprintf("SELECT shardproxy_index.arm(%s, %s, %s)", x.regclass(), topology.Literal(x.Entries()), topology.Literal(x.Table.KeyColumn()))
}

// Rearm is the SQL that makes the triggers of the index and their functions anew, after a change of the table.
func (x *Index) Rearm() string { return x.Make(false) + "; " + x.Arm() }

// Filled is the SQL that says that all rows have their entries.
func (x *Index) Filled() string { return x.comment("") }

// comment returns the SQL that stores a prefix and the index's definition as the comment on the table of entries.
func (x *Index) comment(prefix string) string {
	return "COMMENT ON TABLE " + Function(x.Entries()) + " IS " + topology.Literal(prefix+x.Unique.Definition)
}

// armedForRows is the query that gives a row if the triggers of arm fire for each row, as they must for a table in a family.
func (x *Index) armedForRows() string {
	return fmt.Sprintf("SELECT 1 FROM pg_catalog.pg_trigger t JOIN pg_catalog.pg_index i ON i.indrelid = t.tgrelid"+
		" WHERE i.indexrelid = %s AND t.tgname = 'shardproxy_%.4x_insert' AND t.tgtype & 1 = 1", x.regclass(), md5.Sum([]byte(x.Entries())))
}

// guarded is the query that gives a row if the index has the trigger of Meet.
func (x *Index) guarded() string {
	return "SELECT 1 FROM pg_catalog.pg_trigger WHERE tgfoid = pg_catalog.to_regprocedure(" +
		topology.Literal(Function(x.Entries())+"()") + ") AND tgtype & 2 = 2"
}

// Fence is the SQL that fences the table of entries.
func (x *Index) Fence() []string {
	return fence.Triggers(fence.Table{
		TableName: topology.TableName{Schema: topology.IndexSchema, Name: x.Entries()}, Key: topology.EntryPlace, KeyType: topology.KeyInt,
	})
}

func (x *Index) regclass() string {
	return topology.Literal(topology.Identifier(x.Table.Schema)+"."+topology.Identifier(x.Unique.Name)) + "::pg_catalog.regclass"
}

// quotedExpression is the name of an entry's column that has an expression: no other name has parentheses.
var quotedExpression = regexp.MustCompile(`"(?:[^"]|"")*\((?:[^"]|"")*"`)

// Detail rewrites the DETAIL of an entry's unique violation as that of the application's index.
// It removes the column with the hash, and the quotes around expressions.
func (x *Index) Detail(detail string) string {
	detail = strings.Replace(detail, topology.EntryPlace+", ", "", 1)
	columns, values, ok := strings.Cut(detail, ")=(")
	if !ok {
		return detail
	}
	_, values, _ = strings.Cut(values, ", ")
	columns = quotedExpression.ReplaceAllStringFunc(columns, func(name string) string {
		return strings.ReplaceAll(name[1:len(name)-1], `""`, `"`)
	})
	return columns + ")=(" + values
}

// Tell returns the SQL that reports the entries of existing rows, as if the rows were written now. If entries is nil, it covers all rows that the shard owns.
// Otherwise it covers the rows that still have one of these entries, and locks them FOR SHARE.
func (x *Index) Tell(entries []string) string {
	list := "NULL::pg_catalog.text[]"
	if entries != nil {
		list = array(entries)
	}
	return "SELECT " + Function(x.Entries()) + "(" + list + ")"
}

// Defer is the SQL that has the entries of DEFERRABLE constraints checked when the transaction commits, or else now and after each statement.
func Defer(entries []string, deferred bool) string {
	return fmt.Sprintf("SELECT shardproxy_index.defer(%s, %t)", array(entries), deferred)
}

// Function is the name of the functions of an index, as SQL.
func Function(entries string) string {
	return topology.IndexSchema + "." + topology.Identifier(entries)
}

// HasEntry returns the query that gives a row if an entry has this hash of its values.
func HasEntry(entries string, place int64) string {
	return fmt.Sprintf("SELECT 1 FROM %s WHERE %s = '%d'::pg_catalog.int8 LIMIT 1", Function(entries), topology.EntryPlace, place)
}

// StillUnsettled is Unsettled, but first waits some 100 ms for the end of the younger transactions that are prepared now.
// Clients may have seen their rows already.
const StillUnsettled = `WITH RECURSIVE waiting(gids, old, n) AS (
	SELECT pg_catalog.array_agg(gid), ` +
	`pg_catalog.bool_or(prepared OPERATOR(pg_catalog.<) (pg_catalog.clock_timestamp() OPERATOR(pg_catalog.-) '100 ms'::pg_catalog.interval)), 0
	FROM pg_catalog.pg_prepared_xacts WHERE database OPERATOR(pg_catalog.=) pg_catalog.current_database()
	UNION ALL SELECT (SELECT pg_catalog.array_agg(gid) FROM (SELECT (pg_catalog.pg_prepared_xact()).gid) x` +
	` WHERE gid OPERATOR(pg_catalog.=) ANY (gids)), n OPERATOR(pg_catalog.=) 50, n OPERATOR(pg_catalog.+) 1
	FROM waiting WHERE CASE WHEN gids IS NOT NULL AND NOT old THEN pg_catalog.pg_sleep(0.001) IS NOT NULL END
) SELECT n FROM waiting WHERE gids IS NOT NULL AND old`

// Unsettled gives a row if the shard has a prepared transaction that should have been committed by now. Its entries are not
// seen yet, though other shards may have committed their rows.
const Unsettled = "SELECT gid FROM pg_catalog.pg_prepared_xacts WHERE database OPERATOR(pg_catalog.=) pg_catalog.current_database()" +
	" AND prepared OPERATOR(pg_catalog.<) (pg_catalog.clock_timestamp() OPERATOR(pg_catalog.-) '100 ms'::pg_catalog.interval) LIMIT 1"
