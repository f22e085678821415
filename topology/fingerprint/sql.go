package fingerprint

import (
	"cmp"
	"fmt"
	"strings"

	"shardproxy/topology"
	"shardproxy/topology/inspect"
)

// StableTexts is SQL for the beginning of a transaction. After it, the server writes values, expressions and definitions in a form that does not depend on
// the session's settings. All names that are not in pg_catalog are then qualified.
const StableTexts = `SET LOCAL search_path = pg_catalog, pg_temp; SET LOCAL client_encoding = UTF8;
	SET LOCAL DateStyle = 'ISO, MDY'; SET LOCAL IntervalStyle = postgres; SET LOCAL TimeZone = 'UTC'; SET LOCAL lc_monetary = 'C';
	SET LOCAL extra_float_digits = 1; SET LOCAL bytea_output = hex; SET LOCAL xmloption = content;
	SET LOCAL quote_all_identifiers = off; SET LOCAL standard_conforming_strings = on;
`

// settingsSQL has settings for the statements that follow in the same message, because these are one transaction. The lock_timeout is short, because other
// sessions would have to wait behind this one. It is also shorter than the time after which a proxy looks for a deadlock.
const settingsSQL = `SET TRANSACTION ISOLATION LEVEL REPEATABLE READ, READ ONLY; SET LOCAL jit = off;
	SET LOCAL lock_timeout = '300ms'; SET LOCAL statement_timeout = '20s';
	` + StableTexts

// objectKind describes a kind of object: how to find its objects, and what to compare.
type objectKind struct {
	kind    string
	name    string // SQL: a name that is unique within the kind, and that people understand
	part    string // SQL: see object.part
	place   string // SQL: its position among objects of the same kind, if the order matters; "": 0
	from    string // SQL: FROM and the rest of the query
	aspects []aspect
}

// aspect is one property that is compared. Without a word, a difference reads "is … here, … on s1". With one, it reads "has the word … here".
type aspect struct {
	sql    string            // an expression of any type; NULL becomes ""
	word   string            //
	values map[string]string // words for values of the server
	opaque bool              // people cannot read the values: the text only says that they differ
	kind   string            // the Kind of a Difference in this aspect; "": that of the object
}

// saidMax is the length, in bytes, of the longest value in a text. Longer values are not shown: people have to compare the definitions.
const saidMax = 300

// what returns the text for a difference: the value is is here, and was there.
func (a *aspect) what(is, was, there string) string {
	if a.opaque || len(is) > saidMax || len(was) > saidMax {
		return "has another " + cmp.Or(a.word, "definition") + " than on " + there
	}
	is, was = a.said(is), a.said(was)
	switch {
	case a.word == "":
		return fmt.Sprintf("is %s here, %s on %s", is, was, there)
	case is == "":
		return fmt.Sprintf("has no %s here, %s on %s", a.word, was, there)
	}
	return fmt.Sprintf("has the %s %s here, %s on %s", a.word, is, cmp.Or(was, "none"), there)
}

// said returns a value as people understand it, in one line.
func (a *aspect) said(value string) string {
	if word, ok := a.values[value]; ok {
		return word
	}
	return strings.Join(strings.Fields(value), " ")
}

// yesNo returns the words for the values of a boolean.
func yesNo(yes, no string) map[string]string { return map[string]string{"t": yes, "f": no} }

// ownerOf returns the aspect for the owner, which many kinds have.
func ownerOf(column string) aspect {
	return aspect{sql: "pg_get_userbyid(" + column + ")", kind: kindOwner}
}

// objectsSQL is the common part of the statements: a table of all objects with their definitions.
var objectsSQL = func() string {
	var b strings.Builder
	b.WriteString(foundSQL + grantedSQL)
	b.WriteString(", objects(kind, name, part, place, def) AS (\n")
	for i := range objectKinds {
		if i > 0 {
			b.WriteString("\nUNION ALL\n")
		}
		objectKinds[i].write(&b)
	}
	b.WriteString("\n)\n")
	return b.String()
}()

func (k *objectKind) write(b *strings.Builder) {
	place := cmp.Or(k.place, "0")
	b.WriteString("SELECT '" + k.kind + "', " + k.name + ", " + k.part + ", " + place + ", concat(''")
	for i, a := range k.aspects {
		if i > 0 {
			b.WriteString(", chr(31)")
		}
		b.WriteString(", " + a.sql)
	}
	b.WriteString(")\n" + k.from)
}

// foundSQL has the common table expressions that several kinds use. All of them but rels are small. The planner has no statistics for them, so it
// looks up other tables by index.
const foundSQL = `WITH spaces AS MATERIALIZED (
	SELECT n.oid, quote_ident(n.nspname) AS name, n.nspowner, n.nspacl FROM pg_namespace n WHERE ` + inspect.UserNamespace + `
), members AS MATERIALIZED (
	SELECT classid, objid FROM pg_depend WHERE refclassid = 'pg_extension'::regclass AND deptype = 'e'
), ours AS MATERIALIZED (
	SELECT p.oid FROM pg_proc p JOIN pg_namespace n ON n.oid = p.pronamespace WHERE n.nspname = 'shardproxy'
), fenced AS MATERIALIZED (
	SELECT c.oid, c.relnamespace, coalesce(d.description = '` + topology.SingleComment + `', false) AS single
	FROM pg_trigger t JOIN pg_class c ON c.oid = t.tgrelid
	LEFT JOIN pg_description d ON d.objoid = t.oid AND d.classoid = 'pg_trigger'::regclass
	WHERE t.tgname = 'shardproxy_epoch'
), unshared AS MATERIALIZED (
	-- in a schema of single tables, functions make and drop tables on the first shard only
	SELECT c.oid FROM pg_class c
	WHERE c.relnamespace IN (SELECT relnamespace FROM fenced GROUP BY relnamespace HAVING bool_and(single))
	AND c.relkind IN ('r', 'p') AND (c.relispartition OR c.oid NOT IN (SELECT oid FROM fenced))
), rels AS MATERIALIZED (
	SELECT c.oid, c.relkind, c.relpersistence, c.relam, c.relowner, c.relacl, c.relreplident, c.relrowsecurity, c.relforcerowsecurity,
	       c.relispartition, c.relpartbound, c.reloptions, c.reloftype, (` + inspect.OwnView +
	`) IS TRUE AS ours, n.name || '.' || quote_ident(c.relname) AS name,
	       CASE c.relkind WHEN 'S' THEN 'sequence ' WHEN 'v' THEN 'view ' WHEN 'm' THEN 'view ' ELSE 'table ' END
	       || n.name || '.' || quote_ident(c.relname) AS label
	FROM pg_class c JOIN spaces n ON n.oid = c.relnamespace
	WHERE c.relkind IN ('r', 'p', 'f', 'v', 'm', 'S') AND c.oid NOT IN (SELECT oid FROM unshared)
	AND c.oid NOT IN (SELECT d.objid FROM pg_depend d JOIN unshared u ON u.oid = d.refobjid
		WHERE d.classid = 'pg_class'::regclass AND d.refclassid = d.classid AND d.refobjsubid > 0 AND d.deptype IN ('a', 'i'))
	AND c.oid NOT IN (SELECT objid FROM members WHERE classid = 'pg_class'::regclass)
), tables AS MATERIALIZED (
	SELECT * FROM rels WHERE relkind IN ('r', 'p', 'f')
), functions AS MATERIALIZED (
	SELECT p.*, p.oid::regprocedure::text AS name
	FROM pg_proc p JOIN spaces n ON n.oid = p.pronamespace
	WHERE p.oid NOT IN (SELECT objid FROM members WHERE classid = 'pg_proc'::regclass)
	-- those of a range type come and go with it
	AND NOT EXISTS (SELECT FROM pg_depend d WHERE d.classid = 'pg_proc'::regclass AND d.objid = p.oid AND d.deptype = 'i')
), types AS MATERIALIZED (
	SELECT t.*, n.name || '.' || quote_ident(t.typname) AS name
	FROM pg_type t JOIN spaces n ON n.oid = t.typnamespace
	LEFT JOIN pg_class c ON c.oid = t.typrelid
	WHERE t.typtype <> 'm' AND (t.typrelid = 0 OR c.relkind = 'c')
	AND NOT EXISTS (SELECT FROM pg_type e WHERE e.oid = t.typelem AND e.typarray = t.oid)
	AND t.oid NOT IN (SELECT objid FROM members WHERE classid = 'pg_type'::regclass)
)`
