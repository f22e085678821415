package interpret

import (
	"fmt"
	"slices"
	"strings"

	"shardproxy/router/script"
	"shardproxy/topology"
)

// dataType is the type of a value. It is never changed once it is made.
type dataType struct {
	name      string // with its schema, without a modifier
	declared  string // with its modifier
	collation collation
	oid       uint32 // set only for a type in builtins
	kind      typeKind
	needs     needs
	fields    []column  // of a row, and of a domain over one
	inner     *dataType // the element of an array or range, or the base of a domain
	shape     string    // all that decides what its text means
}

// column is a column of a result, or a field of a row.
type column struct {
	name string
	of   *dataType
}

// collation is a collation other than that of the type.
type collation struct {
	name  string
	loose bool // it is not deterministic, so equality depends on it
}

type typeKind uint8

const (
	scalarKind typeKind = iota
	arrayKind
	domainKind
	pseudoKind
)

// needs says what must hold for the text of a value to read back as that value. A type has the needs of its parts.
type needs uint8

const (
	needsStyles needs = 1 << iota // the settings by which the text was written
	needsNames                    // the objects that it names must keep their names
	needsShape                    // the type must keep its definition
	needsProof                    // the type is not known to accept all that it writes, so a shard tries that first
)

// builtin is one of PostgreSQL's types whose text is known to be exact. Any other base type has needsProof.
type builtin struct {
	name       string
	oid, array uint32
	needs      needs
}

var builtins = []builtin{
	{"bool", 16, 1000, 0},
	{"bytea", 17, 1001, 0},
	{"char", 18, 1002, 0},
	{"name", 19, 1003, 0},
	{"int8", 20, 1016, 0},
	{"int2", 21, 1005, 0},
	{"int4", 23, 1007, 0},
	{"text", 25, 1009, 0},
	{"oid", 26, 1028, 0},
	{"json", 114, 199, 0},
	{"inet", 869, 1041, 0},
	{"bpchar", 1042, 1014, 0},
	{"varchar", 1043, 1015, 0},
	{"numeric", 1700, 1231, 0},
	{"uuid", 2950, 2951, 0},
	{"jsonb", 3802, 3807, 0},
	{"float4", 700, 1021, needsStyles},
	{"float8", 701, 1022, needsStyles},
	{"date", 1082, 1182, needsStyles},
	{"time", 1083, 1183, needsStyles},
	{"timestamp", 1114, 1115, needsStyles},
	{"timestamptz", 1184, 1185, needsStyles},
	{"interval", 1186, 1187, needsStyles},
}

var (
	boolType   = knownType(script.Bool, 0)
	intType    = knownType(script.Int4, 0)
	bigintType = knownType(script.Int8, 0)
	textType   = knownType(script.Text, 0)
	voidType   = newType(script.Void, pseudoKind, 0, nil)
	untyped    = newType("pg_catalog.unknown", pseudoKind, 0, nil)
	anyRecord  = newType(script.Record, pseudoKind, needsProof, nil) // its fields are not known
)

const recordOID, voidOID = 2249, 2278

func newType(name string, kind typeKind, n needs, inner *dataType) *dataType {
	t := &dataType{name: name, declared: name, shape: name, kind: kind, needs: n, inner: inner}
	if inner != nil {
		t.needs, t.shape = n|inner.needs, name+"("+inner.shape+")"
	}
	if kind == domainKind {
		t.fields = inner.fields
	}
	return t
}

// knownType returns the one of builtins with a name or an OID, or its array, or nil.
func knownType(name string, oid uint32) *dataType {
	element, array := strings.CutSuffix(strings.TrimPrefix(name, "pg_catalog."), "[]")
	i := slices.IndexFunc(builtins, func(b builtin) bool {
		return b.name == element && strings.Contains(name, ".") || b.oid == oid || b.array == oid
	})
	if i < 0 {
		return nil
	}
	t := newType("pg_catalog."+builtins[i].name, scalarKind, builtins[i].needs, nil)
	if t.oid = builtins[i].oid; array || oid == builtins[i].array {
		return newType(t.name+"[]", arrayKind, 0, t)
	}
	return t
}

func rowType(name string, n needs, fields []column) *dataType {
	t := newType(name, scalarKind, n, nil)
	t.fields = append([]column{}, fields...)
	for _, f := range fields {
		t.needs, t.shape = t.needs|f.of.needs, t.shape+"("+f.name+" "+f.of.declared+" "+f.of.shape+")"
	}
	return t
}

func recordOf(fields []column) *dataType { return rowType(script.Record, 0, fields) }

func (t *dataType) isRecord() bool { return t.name == script.Record }

func (t *dataType) isRow() bool { return t.isRecord() || t.fields != nil }

func (t *dataType) base() *dataType {
	if t.kind == domainKind {
		return t.inner.base()
	}
	return t
}

// isText reports whether a type is one of PostgreSQL's own with a collation, or is made of one.
func (t *dataType) isText() bool {
	if t.kind == arrayKind || t.kind == domainKind {
		return t.inner.isText()
	}
	return slices.Contains([]string{"text", "varchar", "bpchar", "name"}, strings.TrimPrefix(t.name, "pg_catalog."))
}

// holds reports whether t takes any value of another type as it is.
func (t *dataType) holds(other *dataType) bool {
	return t.shape == other.shape && (t.declared == t.name || t.declared == other.declared)
}

func (t *dataType) with(declared string, by collation) *dataType {
	changed := *t
	changed.declared, changed.collation = declared, by
	return &changed
}

// declaration returns the type as DECLARE has it.
func (t *dataType) declaration() string {
	if t.collation.name != "" {
		return t.declared + " COLLATE " + t.collation.name
	}
	return t.declared
}

// usesQuery describes the rows of u (place, name, type, modifier, collation): see columnOf. It begins behind further columns of its select list.
const usesQuery = ` u.name, CASE n.oid WHEN pg_catalog.pg_my_temp_schema() THEN 'pg_temp' ELSE n.nspname END,
	COALESCE(e.typname, t.typname), e.oid IS NOT NULL,
	CASE WHEN u.modifier >= 0 AND t.typtype <> 'd' THEN pg_catalog.format_type(t.oid, u.modifier) END,
	c.collnamespace::pg_catalog.regnamespace || '.' || pg_catalog.quote_ident(c.collname), c.collisdeterministic
	FROM %s u (place, name, type, modifier, coll) JOIN pg_catalog.pg_type t ON t.oid = u.type JOIN pg_catalog.pg_namespace n ON n.oid = t.typnamespace
	LEFT JOIN pg_catalog.pg_type e ON e.oid = t.typelem AND e.typarray = t.oid
	LEFT JOIN pg_catalog.pg_collation c ON c.oid = u.coll AND t.typcollation NOT IN (0, c.oid) ORDER BY u.place`

// nameIn returns the name of the type in a row of usesQuery, without and with its modifier.
func nameIn(row []string) (name, declared string) {
	schema, modified, brackets := row[1], row[4], ""
	if name = script.Quoted(row[1:3]); schema == "pg_catalog" {
		name = schema + "." + row[2]
	}
	if row[3] == "t" {
		brackets = "[]"
	}
	switch i := strings.LastIndexByte(modified, '('); {
	case modified == "":
		return name + brackets, name + brackets
	case schema == "pg_catalog" || i < 0:
		return name + brackets, modified
	default:
		return name + brackets, name + modified[i:]
	}
}

// columnsOf reads rows of usesQuery.
func (c *call) columnsOf(rows [][]string) ([]column, error) {
	columns := make([]column, len(rows))
	for i, row := range rows {
		name, declared := nameIn(row)
		t, err := c.typeNamed(name)
		if err != nil {
			return nil, c.own(err)
		}
		if declared != name || row[5] != "" {
			t = t.with(declared, collation{row[5], row[6] == "f"})
		}
		columns[i] = column{row[0], t}
	}
	return columns, nil
}

// typeQuery gives a type, and then its parts: the base of a domain, the element of an array or range, or the fields of a row.
const (
	typeQuery = `SELECT x.typtype, NOT pg_catalog.has_schema_privilege(x.typnamespace, 'USAGE'),
	ARRAY(SELECT enumlabel FROM pg_catalog.pg_enum WHERE enumtypid = x.oid ORDER BY oid),` + usesQuery
	typeParts = `(SELECT * FROM pg_catalog.pg_type WHERE oid = %s::pg_catalog.regtype) x, LATERAL (SELECT 0, x.typname, x.oid, -1, 0::pg_catalog.oid
	UNION ALL SELECT 1, '', GREATEST(x.typbasetype, x.typelem, (SELECT rngsubtype FROM pg_catalog.pg_range WHERE rngtypid = x.oid)), -1, 0
	UNION ALL SELECT attnum, attname, atttypid, atttypmod, attcollation FROM pg_catalog.pg_attribute
	WHERE attrelid = x.typrelid AND attnum > 0 AND NOT attisdropped)`
)

// typeNamed returns the type with a name that has no modifier. The error is PostgreSQL's.
func (c *call) typeNamed(name string) (*dataType, error) {
	switch name {
	case script.Record:
		return anyRecord, nil
	case script.Void:
		return voidType, nil
	case script.Untyped, untyped.name:
		return untyped, nil
	}
	if t := knownType(name, 0); t != nil {
		return t, nil
	} else if t := c.known().types[name]; t != nil {
		return t, nil
	}
	rows, err := c.Ask(c.AnyShard(), fmt.Sprintf(typeQuery, fmt.Sprintf(typeParts, topology.Literal(name))))
	if err != nil {
		return nil, err
	} else if len(rows) == 0 {
		return nil, errNewer("type " + name)
	}
	sort, hidden, labels := rows[0][0], rows[0][1] == "t", rows[0][2]
	for i := range rows {
		rows[i] = rows[i][3:]
	}
	parts, err := c.columnsOf(rows[1:])
	if err != nil {
		return nil, err
	}
	full, _ := nameIn(rows[0])
	t := typeOf(full, sort, parts)
	if sort == "e" {
		t.shape += labels
	}
	if hidden {
		t.needs |= needsProof
	}
	c.known().types[name], c.known().types[full] = t, t
	return t, nil
}

// typeOf builds a type from its description in the catalog. sort is pg_type.typtype.
func typeOf(name, sort string, parts []column) *dataType {
	switch known := knownType(name, 0); {
	case known != nil:
		return known
	case sort == "p":
		return newType(name, pseudoKind, needsProof, nil)
	case sort == "c":
		return rowType(name, needsShape, parts)
	case sort == "e":
		return newType(name, scalarKind, needsShape, nil)
	case sort == "d": // a stored value need not satisfy its constraints
		return newType(name, domainKind, needsShape|needsProof, parts[0].of)
	case sort == "r":
		return newType(name, scalarKind, needsShape, parts[0].of)
	case strings.HasSuffix(name, "[]"):
		return newType(name, arrayKind, 0, parts[0].of)
	case strings.HasPrefix(name, "pg_catalog.reg") && name != "pg_catalog.regproc" && name != "pg_catalog.regoper": // these two write ambiguous names
		return newType(name, scalarKind, needsNames, nil)
	}
	return newType(name, scalarKind, needsStyles|needsProof, nil)
}

// typeWritten is typeNamed for a result of script.TypeName, which may have a modifier.
func (c *call) typeWritten(sql string) (*dataType, error) {
	if (sql[0] == '"' || strings.HasPrefix(sql, "pg_catalog.")) && !strings.Contains(sql, "(") {
		return c.typeNamed(sql)
	}
	if c.known().types[sql] == nil {
		columns, err := c.describe("SELECT CAST(NULL AS "+sql+")", false)
		if err != nil {
			return nil, err
		}
		c.known().types[sql] = columns[0].of
	}
	return c.known().types[sql], nil
}

// redefined returns a type as the schema has it now.
func (c *call) redefined(t *dataType) (*dataType, error) {
	if t.needs&needsShape == 0 || t.isRecord() {
		return t, nil
	}
	now, err := c.typeNamed(t.name)
	if err != nil || now.shape == t.shape {
		return t, c.own(err)
	}
	return now, nil
}
