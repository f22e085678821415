package inspect

import (
	"regexp"

	"shardproxy/topology"
)

// sequenceName is SQL for the name of sequence s in schema sn, in the form that regclass reads.
const sequenceName = `'"' || replace(sn.nspname, '"', '""') || '"."' || replace(s.relname, '"', '""') || '"'`

// columnsSQL returns the query for columns. It also finds the primary key, the modifier of a varchar or numeric, and how
// volatile a default is. Modifier and default may come from a domain. The server stores a default as a tree, in text form.
// The query takes from it which functions and operators the default calls, and the kinds of its nodes. An unknown kind
// counts as volatile. 'z' stands for a volatile default that takes a number from a sequence. A generated column has
// no default. A regular expression would take milliseconds for one tree, so the query splits it at the braces.
//
// Only the expression of a generated column names other columns. For a default, pg_get_expr gets no table: it would make the names of all columns unique
// in each call, which takes 12 ms for a table of 120 columns with defaults.
//
// Collation 100 is the database's, which is always deterministic. No literal has a backslash, because its meaning would depend on standard_conforming_strings.
func columnsSQL(some bool) string {
	return `
		SELECT a.attrelid, a.attname, coalesce(types.base, a.atttypid),
		       CASE WHEN coalesce(types.base, a.atttypid) IN ('varchar'::regtype, 'numeric'::regtype)` +
		` THEN nullif(greatest(a.atttypmod, types.modifier, 4) - 4, 0) END,
		       a.attnotnull OR coalesce(types.notnull, false),
		       CASE WHEN a.attidentity <> '' THEN 'z' WHEN e.tree ^@ '{CONST ' THEN 'i'
		       WHEN strpos(e.tree, (SELECT ':funcid ' || 'nextval'::regproc::oid || ' ')) > 0 THEN 'z' WHEN e.tree IS NOT NULL THEN (
				SELECT max(CASE
					WHEN m.kind IN ('funcid', 'opno') THEN coalesce((
						SELECT CASE WHEN p.oid < 16384 AND p.proname IN ('currval', 'lastval') OR ` + drawing("p") + ` OR p.oid >= 16384 AND EXISTS (
							SELECT FROM pg_proc q WHERE q.oid >= 16384 AND strpos(CASE WHEN p.prokind IN ('f', 'p') THEN pg_get_functiondef(p.oid) END, ` +
		`q.proname) > 0 AND ` + drawing("q") + `) THEN 'z' ELSE p.provolatile::text END FROM pg_proc p
						WHERE p.oid = CASE m.kind WHEN 'funcid' THEN m.called ELSE (SELECT o.oprcode FROM pg_operator o WHERE o.oid = m.called) END), 'v')
					WHEN m.kind IN ('CONST', 'FUNCEXPR', 'OPEXPR', 'DISTINCTEXPR', 'NULLIFEXPR', 'SCALARARRAYOPEXPR', 'BOOLEXPR',
					              'NAMEDARGEXPR', 'RELABELTYPE', 'ARRAYCOERCEEXPR', 'COLLATEEXPR', 'COERCETODOMAIN',
					              'CASE', 'CASEEXPR', 'WHEN', 'CASEWHEN', 'CASETESTEXPR', 'COALESCE', 'COALESCEEXPR',
					              'ARRAY', 'ARRAYEXPR', 'ROW', 'ROWEXPR', 'MINMAX', 'MINMAXEXPR', 'NULLTEST', 'BOOLEANTEST') THEN 'i'
					WHEN m.kind IN ('SQLVALUEFUNCTION', 'COERCEVIAIO') THEN 's'
					WHEN m.kind = 'NEXTVALUEEXPR' THEN 'z'
					ELSE 'v' END)
				FROM (SELECT split_part(part, ' ', 1), CASE WHEN part ^@ ANY ('{"funcid ","opno "}') THEN split_part(part, ' ', 2)::oid END
					FROM string_to_table(replace(replace(replace(e.tree, chr(92) || '{', ''), ' :funcid ', ' {funcid '), ' :opno ', ' {opno '), '{') part` +
		` WHERE part <> '' OFFSET 0) m(kind, called)) END,
		       CASE WHEN a.attidentity <> '' OR e.written LIKE 'nextval(''%''::regclass)'` +
		` AND e.written NOT LIKE '%::regclass)%::regclass)' THEN numbers.name END, a.attidentity <> '', a.attidentity = 'a',
		       a.attgenerated <> '', CASE WHEN a.attcollation IN (0, 100) THEN false ELSE (SELECT NOT l.collisdeterministic` +
		` FROM pg_collation l WHERE l.oid = a.attcollation) IS TRUE END, coalesce(e.written, pg_get_expr(t.typdefaultbin, 0)),
		       array_position((p.indkey::int2[])[0:p.indnkeyatts - 1], a.attnum) - 1, a.attnum, numbers.cycles IS TRUE
		FROM pg_class c
		JOIN pg_namespace n ON n.oid = c.relnamespace
		LEFT JOIN pg_index p ON p.indrelid = c.oid AND p.indisprimary
		JOIN pg_attribute a ON a.attrelid = c.oid
		JOIN pg_type t ON t.oid = a.atttypid
		LEFT JOIN LATERAL (
			WITH RECURSIVE domains AS (
				SELECT t.typbasetype AS base, t.typnotnull AS notnull, t.typtypmod AS modifier WHERE t.typtype = 'd'
				UNION ALL
				SELECT b.typbasetype, d.notnull OR b.typnotnull, greatest(d.modifier, b.typtypmod) FROM domains d` +
		` JOIN pg_type b ON b.oid = d.base AND b.typtype = 'd'
			)
			SELECT max(d.base) FILTER (WHERE b.typtype <> 'd') AS base, bool_or(d.notnull) AS notnull, max(d.modifier) AS modifier
			FROM domains d JOIN pg_type b ON b.oid = d.base
		) types ON t.typtype = 'd'
		LEFT JOIN pg_attrdef d ON d.adrelid = a.attrelid AND d.adnum = a.attnum
		CROSS JOIN LATERAL (SELECT CASE WHEN a.attgenerated = '' THEN coalesce(d.adbin, t.typdefaultbin)::text END, ` +
		`pg_get_expr(d.adbin, CASE a.attgenerated WHEN '' THEN 0 ELSE d.adrelid END) OFFSET 0) e(tree, written)
		CROSS JOIN LATERAL (
			SELECT max(` + sequenceName + `), bool_or(q.seqcycle)
			FROM (SELECT x.objid FROM pg_depend x WHERE a.attidentity <> ''
				AND x.refclassid = 'pg_class'::regclass AND x.refobjid = a.attrelid AND x.refobjsubid = a.attnum` +
		` AND x.classid = 'pg_class'::regclass AND x.deptype = 'i'
				UNION ALL SELECT x.refobjid FROM pg_depend x WHERE x.classid = 'pg_attrdef'::regclass` +
		` AND x.objid = d.oid AND x.refclassid = 'pg_class'::regclass OFFSET 0) x(oid)
			JOIN pg_sequence q ON q.seqrelid = x.oid JOIN pg_class s ON s.oid = q.seqrelid JOIN pg_namespace sn ON sn.oid = s.relnamespace
			WHERE a.attidentity <> '' OR d.oid IS NOT NULL AND NOT e.tree ^@ '{CONST ') numbers(name, cycles)
		WHERE a.attnum > 0 AND NOT a.attisdropped AND c.relkind IN ('r', 'p', 'v', 'm', 'f') AND ` + UserNamespace + among("c.oid", some) + `
		ORDER BY a.attrelid, a.attnum`
}

// callsOwn finds the call of a function outside of pg_catalog.
var callsOwn = regexp.MustCompile(`\.("[^"]+"|[\pL\d_$]+)\(`)

// newUUID matches a default that makes a new uuid each time, by the usual names of such functions.
var newUUID = regexp.MustCompile(`^(\w+\.)?(gen_random_uuid|uuid_generate_v(1|1mc|4|7)|uuidv[47])\(\)$`)

// drawing returns the condition that a function of users seems to take a number from a sequence: its text contains nextval.
func drawing(function string) string {
	return "CASE WHEN " + function + ".oid >= 16384 AND " + function + ".prokind IN ('f', 'p') THEN pg_get_functiondef(" +
		function + ".oid) ILIKE '%nextval%' ELSE false END"
}

func (l *loader) takeColumns(rows [][]string) error {
	for _, row := range rows {
		f, err := newFields(row, 15)
		if err != nil {
			return err
		}
		t := l.tables[f.oid()]
		c := topology.Column{Name: f.text(), Type: f.oid(), Length: max(f.number(), 0), NotNull: f.bool()}
		if topology.KeyTypeOf(c.Type) == topology.KeyNumeric { // the low 11 bits of the modifier are the scale, with a sign
			c.Length, c.Rounds, c.Scale = 0, c.Length > 0, (c.Length&0x7ff^0x400)-0x400
		}
		c.Default, c.Sequence = f.defaultVolatility()
		c.Draws, c.Identity, c.Always = f.text(), f.bool(), f.bool()
		c.Generated, c.Fuzzy = f.bool(), f.bool()
		expression := f.text()
		inPrimary, number := f.number(), f.number()
		c.Cycles, c.Random = f.bool(), c.Default == topology.Volatile && newUUID.MatchString(expression)
		if f.err != nil {
			return f.err
		}
		if t != nil {
			if c.Sequence && c.Draws == "" {
				c.Computes = expression
			}
			if !c.Sequence && c.Default != 0 && c.Default != topology.Immutable && readsTime.MatchString(expression) {
				c.TimeDefault = expression
			}
			if callsOwn.MatchString(expression) {
				c.Calls = expression
			}
			if readsSession.MatchString(expression) {
				t.OfSession = append(t.OfSession, expression)
			}
			t.Columns, t.Numbers = append(t.Columns, c), append(t.Numbers, number)
			if c.Default != 0 && !c.Sequence && topology.KeyTypeOf(c.Type) != topology.KeyNone && topology.KeyTypeOf(c.Type) != topology.KeyNumeric {
				if t.Defaults == nil {
					t.Defaults = map[string]string{}
				}
				t.Defaults[c.Name] = expression
			}
			t.AddPrimary(inPrimary, c.Name)
		}
	}
	return nil
}
