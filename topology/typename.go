package topology

import "strconv"

// builtinTypes has the types that users may try as a shard key, by PostgreSQL's internal name.
var builtinTypes = map[string]struct {
	oid uint32
	sql string // as users write it
}{
	"int2": {oidInt2, "smallint"}, "int4": {oidInt4, "integer"}, "int8": {oidInt8, "bigint"},
	"text": {oidText, "text"}, "varchar": {oidVarchar, "varchar"}, "uuid": {oidUUID, "uuid"},
	"bool": {16, "boolean"}, "bytea": {17, "bytea"}, "name": {19, "name"}, "json": {114, "json"}, "jsonb": {3802, "jsonb"},
	"float4": {700, "real"}, "float8": {701, "double precision"}, "numeric": {1700, "numeric"}, "money": {790, "money"},
	"bpchar": {1042, "char(n)"}, "date": {1082, "date"}, "timestamp": {1114, "timestamp"}, "timestamptz": {1184, "timestamptz"},
	"time": {1083, "time"}, "timetz": {1266, "timetz"},
	"inet": {869, "inet"}, "cidr": {650, "cidr"}, "macaddr": {829, "macaddr"}, "oid": {26, "oid"}, "bit": {1560, "bit"}, "varbit": {1562, "varbit"},
}

// BuiltinType returns the OID of a built-in type by PostgreSQL's internal name, such as int4. It returns 0 for other names.
func BuiltinType(name string) uint32 { return builtinTypes[name].oid }

// Type gives the type, as SQL, to which every key that is hashed as k says can be cast. It is "" for KeyNone.
func (k KeyType) Type() string {
	return [...]string{
		KeyNone: "", KeyInt: "pg_catalog.int8", KeyText: "pg_catalog.text", KeyUUID: "pg_catalog.uuid",
		KeyChar: "pg_catalog.bpchar", KeyNumeric: "pg_catalog.numeric",
	}[k]
}

// BuiltinName is the inverse of BuiltinType. It returns "" for other types.
func BuiltinName(oid uint32) string {
	for name, t := range builtinTypes {
		if t.oid == oid {
			return name
		}
	}
	return ""
}

// TypeName names a type for people.
func TypeName(oid uint32) string {
	if t, ok := builtinTypes[BuiltinName(oid)]; ok {
		return t.sql
	}
	return "with OID " + strconv.FormatUint(uint64(oid), 10)
}
