package mover

import (
	"bytes"
	"cmp"
	"encoding/hex"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"shardproxy/topology"
)

// ranges are sorted, do not touch and do not overlap.
type ranges []topology.KeyRange

func newRanges(list []topology.KeyRange) (ranges, error) {
	if len(list) == 0 {
		return nil, errors.New("a move needs key ranges")
	}
	sorted := slices.Clone(list)
	slices.SortFunc(sorted, func(a, b topology.KeyRange) int { return cmp.Compare(a.Start, b.Start) })
	var r ranges
	for _, next := range sorted {
		if last := next.End - 1; last < next.Start {
			return nil, fmt.Errorf("key range %v is empty", next)
		}
		if n := len(r); n > 0 {
			switch end := r[n-1].End; {
			case end == 0 || next.Start < end:
				return nil, fmt.Errorf("key ranges %v and %v overlap", r[n-1], next)
			case next.Start == end:
				r[n-1].End = next.End
				continue
			}
		}
		r = append(r, next)
	}
	return r, nil
}

func (r ranges) contain(h topology.KeyHash) bool {
	i, _ := topology.RangeAt(r, h)
	return i >= 0 && h <= r[i].End-1
}

// all reports whether the ranges are the whole ring.
func (r ranges) all() bool { return len(r) == 1 && r[0].Start == 0 && r[0].End == 0 }

// predicate returns SQL that is true for rows whose key hash is in the ranges. hash is SQL for that hash. If there are several ranges, the SQL searches
// their borders by bisection, so that it computes the hash only once for each row: a hash is inside if an odd number of borders is at or below it.
func (r ranges) predicate(hash string) string {
	if len(r) == 1 {
		return fmt.Sprintf("(%s BETWEEN %s AND %s)", hash, signed(r[0].Start), signed(r[0].End-1))
	}
	var borders []string
	for _, one := range r {
		borders = append(borders, strconv.FormatInt(one.Start.Signed(), 10))
		if one.End != 0 {
			borders = append(borders, strconv.FormatInt(one.End.Signed(), 10))
		}
	}
	return fmt.Sprintf("(width_bucket(%s, '{%s}'::int8[]) %% 2 = 1)", hash, strings.Join(borders, ","))
}

func signed(h topology.KeyHash) string { return "'" + strconv.FormatInt(h.Signed(), 10) + "'::int8" }

// hashSQL returns SQL for the key hash of a row. alias is that of the table; "": it has none.
func (t Table) hashSQL(alias string) string {
	column := quote(t.Key)
	if alias != "" {
		column = alias + "." + column
	}
	if t.Colocation != nil {
		return "coalesce(" + t.parentHash(column) + ", '0'::int8)"
	}
	return t.KeyType.RowSQL(column)
}

// parentHash returns SQL for the key hash of the parent of a row with this key. The SQL gives NULL if there is no such parent.
func (t Table) parentHash(key string) string {
	return strings.ReplaceAll(t.Colocation.Hash, colocationKey, key)
}

// hash returns the hash of a shard key in PostgreSQL's text form, as it is in the stream.
func (t Table) hash(key []byte) (topology.KeyHash, error) {
	switch t.KeyType {
	case topology.KeyText:
		return topology.HashText(key), nil
	case topology.KeyChar:
		return topology.HashChar(key), nil
	case topology.KeyNumeric:
		whole, fraction, _ := bytes.Cut(bytes.TrimPrefix(key, []byte("-")), []byte("."))
		if len(bytes.Trim(fraction, "0")) > 0 || bytes.ContainsFunc(whole, func(r rune) bool { return r < '0' || r > '9' }) {
			return 0, fmt.Errorf("%s is no whole number", key)
		}
		return topology.HashNumeric(whole), nil
	case topology.KeyUUID:
		u, err := hex.AppendDecode(nil, bytes.ReplaceAll(key, []byte("-"), nil))
		if err != nil || len(u) != 16 {
			return 0, fmt.Errorf("%q is not a uuid", key)
		}
		return topology.HashUUID([16]byte(u)), nil
	}
	v, err := strconv.ParseInt(string(key), 10, 64)
	return topology.HashInt(v), err
}
