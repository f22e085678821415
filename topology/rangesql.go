package topology

import "strconv"

// HashSQL returns SQL that computes the key hash on a shard, for a value of a column whose keys have this type. The
// functions have their schema in front, so that a search_path cannot change their meaning.
func (k KeyType) HashSQL(value string) string {
	seed := ", '" + strconv.FormatUint(hashSeed, 10) + "'::bigint)"
	switch k {
	case KeyText, KeyChar: // a text has the same hash under "C" as under any deterministic collation, and "C" is faster
		return "pg_catalog.hashtextextended(" + value + `::pg_catalog.text COLLATE pg_catalog."C"` + seed
	case KeyUUID:
		return "pg_catalog.uuid_hash_extended(" + value + "::pg_catalog.uuid" + seed
	case KeyNumeric:
		return "pg_catalog.hash_numeric_extended(" + value + "::pg_catalog.numeric" + seed
	}
	return "pg_catalog.hashint8extended(" + value + "::bigint" + seed
}

// NullKey is the key hash of all rows without a shard key. On the server it is 0.
const NullKey KeyHash = 1 << 63

// HashSQL returns SQL that computes the key hash of a row of t. key is SQL for the row's shard key.
// If the row is co-located with a row of another table, the SQL takes the hash of that row, which it looks up on the same shard.
func (s *Schema) HashSQL(t *Table, key string) string {
	if t.Colocation == nil {
		return t.KeyType.RowSQL(key)
	}
	return "coalesce(" + s.ParentKeySQL(t, key) + ", '0'::bigint)"
}

// ParentKeySQL returns SQL that computes the key hash of the row with which a row of t is co-located. It is NULL if the shard has no such row.
// key is SQL for the shard key of the row of t.
func (s *Schema) ParentKeySQL(t *Table, key string) string {
	host := s.Tables[t.Colocation.Table]
	// The other table may have a column of the same name as key. So key stands in a sub-query of its own, where it cannot mean that column.
	return "(SELECT " + s.HashSQL(host, "shardproxy_host."+Identifier(host.KeyColumn())) + " FROM (SELECT " + key +
		" AS k) AS shardproxy_row JOIN " + host.SQL() +
		" AS shardproxy_host ON shardproxy_host." + Identifier(t.Colocation.Column) + " OPERATOR(pg_catalog.=) shardproxy_row.k)"
}

// RowSQL is HashSQL for the shard key of a row. A row without a key has the hash NullKey.
func (k KeyType) RowSQL(key string) string {
	return "coalesce(" + k.HashSQL(key) + ", '0'::bigint)"
}

// AppendInRanges appends SQL that reports whether one of ranges, which are in order, contains hash. hash is an
// expression of type bigint; if it is NULL, so is the result. The SQL searches a constant by bisection, for any number
// of ranges. In a scan of a million rows on PostgreSQL 15 it takes 40 ns a row for one range, 55 for four, and 180 for
// 16,384. A comparison with each range takes 32 for one and 90 for four. An int8multirange takes 290 for 16,384.
func AppendInRanges(dst []byte, hash string, ranges []KeyRange) []byte {
	dst = append(dst, "(pg_catalog.width_bucket("...)
	dst = append(dst, hash...)
	dst = append(dst, ", '{"...)
	for i, r := range ranges { // the hashes at which the answer changes
		if i == 0 || ranges[i-1].End != r.Start {
			dst = strconv.AppendInt(dst, r.Start.Signed(), 10)
			dst = append(dst, ',')
		}
		if r.End != 0 && (i+1 == len(ranges) || ranges[i+1].Start != r.End) {
			dst = strconv.AppendInt(dst, r.End.Signed(), 10)
			dst = append(dst, ',')
		}
	}
	if dst[len(dst)-1] == ',' {
		dst = dst[:len(dst)-1]
	}
	return append(dst, "}'::bigint[]) OPERATOR(pg_catalog.&) 1) OPERATOR(pg_catalog.=) 1"...)
}
