package router

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"strings"
	"testing"
	"unicode/utf8"

	"github.com/jackc/pgx/v5"

	"shardproxy/internal/pgtest"
	"shardproxy/router/shardkey"
)

// checkMerge runs a statement without parameters by its Merge, and compares the rows and their order with want.
func (c *cluster) checkMerge(t *testing.T, m *Merge, sql string, pieces []Piece, want []string) {
	t.Helper()
	ctx := context.Background()
	order := mergeOrder(ctx, t, c.shards[pieces[0].Shard], m)
	if order == nil {
		return
	}
	offset, limit := 0, int64(-1)
	if m.Limits.SQL != "" {
		var count, from *int64
		if err := c.whole.QueryRow(ctx, m.Limits.SQL).Scan(&count, &from); err != nil {
			t.Errorf("%s\n%s: %v", sql, m.Limits.SQL, err)
			return
		}
		if count != nil {
			limit = *count
		}
		if from != nil {
			offset = int(*from)
		}
	}
	var rows [][][]byte
	for _, p := range pieces {
		text, refused := m.From.Fragment(c.snap.Foreign(p.Shard))
		if refused != nil {
			return
		}
		of, err := keyedRows(ctx, c.shards[p.Shard], text, len(m.Keys))
		if err != nil {
			t.Errorf("%s\n%s: %v", sql, text, err)
			return
		}
		if !slices.IsSortedFunc(of, func(a, b [][]byte) int { return order.Compare(a, b, 0) }) {
			t.Errorf("%s\n%s\nis not in our order: %q", sql, text, of)
		}
		rows = append(rows, of...)
	}
	slices.SortStableFunc(rows, func(a, b [][]byte) int { return order.Compare(a, b, 0) })
	if m.Distinct > 0 {
		rows = slices.CompactFunc(rows, func(a, b [][]byte) bool { return order.Compare(a, b, m.Distinct) == 0 })
	}
	rows = rows[min(offset, len(rows)):]
	if limit >= 0 && limit < int64(len(rows)) {
		rows = rows[:limit]
	}
	got := make([]string, len(rows))
	for i, r := range rows {
		got[i] = lineOf(r[len(m.Keys):])
	}
	top := outside(sql)
	if !strings.Contains(top, "ORDER BY") {
		if anyRows.MatchString(top) && len(got) == len(want) {
			return
		}
		want = slices.Sorted(slices.Values(want))
		slices.Sort(got)
	}
	if !slices.Equal(got, want) {
		t.Errorf("%s\n%s\nmerged %d rows, want %d\n got: %.500q\nwant: %.500q", sql, m.From.pull, len(got), len(want), got, want)
	}
	c.merged++
}

// mergeOrder asks a shard for the types and collations of the keys.
func mergeOrder(ctx context.Context, t *testing.T, conn *pgx.Conn, m *Merge) Order {
	t.Helper()
	described, err := conn.Prepare(ctx, "", m.From.pull)
	if err != nil {
		t.Errorf("%s: %v", m.From.pull, err)
		return nil
	}
	keys := make([]Column, len(m.Keys))
	for i := range keys {
		keys[i].OID = described.Fields[i].DataTypeOID
		if Collated(keys[i].OID) {
			var collation *string
			if err := conn.QueryRow(ctx, Collations(m.From.pull, len(described.Fields), []int{i})).Scan(&collation); err != nil {
				t.Errorf("%s: %v", m.From.pull, err)
			}
			if collation != nil {
				keys[i].Collation = *collation
			}
		}
	}
	return m.Order(keys)
}

// keyedRows gives rows whose first columns are in binary format.
func keyedRows(ctx context.Context, conn *pgx.Conn, sql string, keys int) (rows [][][]byte, err error) {
	described, err := conn.Prepare(ctx, "", sql)
	if err != nil {
		return nil, err
	}
	formats := make([]int16, len(described.Fields))
	for i := range keys {
		formats[i] = 1
	}
	r := conn.PgConn().ExecParams(ctx, sql, nil, nil, nil, formats)
	for r.NextRow() {
		row := make([][]byte, len(formats))
		for i, v := range r.Values() {
			if v != nil {
				row[i] = append([]byte{}, v...)
			}
		}
		rows = append(rows, row)
	}
	_, err = r.Close()
	return rows, err
}

// TestOrderIsPostgreSQLs compares random and edge values of each type that Order knows with how a server sorts them.
func TestOrderIsPostgreSQLs(t *testing.T) {
	server := pgtest.Shared(t)
	conn := server.Connect(t, server.CreateDatabase(t))
	rng := rand.New(rand.NewPCG(*exactSeed, 5))
	digits := func(n int) string {
		b := make([]byte, n)
		for i := range b {
			b[i] = byte('0' + rng.IntN(10))
		}
		return string(b)
	}
	sign := func() string { return []string{"", "-"}[rng.IntN(2)] }
	text := func() string {
		b := make([]rune, rng.IntN(6))
		for i := range b {
			b[i] = []rune("aAbBzZ _-09äÄ\u0001\u07ff\uffee\U0001f600")[rng.IntN(17)]
		}
		return string(b)
	}
	moment := func() string {
		return fmt.Sprintf("%04d-%02d-%02d %02d:%02d:%02d.%s%s", 1+rng.IntN(3000), 1+rng.IntN(12), 1+rng.IntN(28), rng.IntN(24), rng.IntN(60), rng.IntN(60),
			digits(6), []string{"", " BC"}[rng.IntN(2)])
	}
	numeric := func() string {
		return sign() + digits(1+rng.IntN(12)) +
			[]string{"", "." + digits(1+rng.IntN(12)), "." + strings.Repeat("0", rng.IntN(9)) + digits(3), "e" + sign() + digits(2)}[rng.IntN(4)]
	}
	integer := func(bits int) func() string {
		return func() string { return fmt.Sprint(int64(rng.Uint64()) >> (64 - bits + rng.IntN(bits))) }
	}
	known := map[uint32]bool{}
	for _, of := range []struct {
		oid    uint32
		name   string
		edges  string
		random func() string
	}{
		{16, "bool", "t f", nil},
		{17, "bytea", `\x \x00 \xff \xff00 \x7f80 \x80`, func() string { return "\\x" + strings.Repeat(digits(2), rng.IntN(4)) }},
		{shardkey.OIDInt8, "int8", "0 -1 1 255 256 -256 9223372036854775807 -9223372036854775808", integer(64)},
		{shardkey.OIDInt2, "int2", "0 -1 1 255 256 -256 32767 -32768", integer(16)},
		{shardkey.OIDInt4, "int4", "0 -1 1 65536 -65536 2147483647 -2147483648", integer(32)},
		{26, "oid", "0 1 2147483648 4294967295", func() string { return fmt.Sprint(rng.Uint32()) }},
		{
			700, "float4", "0 -0 NaN Infinity -Infinity 1e-45 -1e-45 3.4028235e38 1.5",
			func() string { return sign() + digits(3) + "e" + sign() + fmt.Sprint(rng.IntN(30)) },
		},
		{
			701, "float8", "0 -0 NaN Infinity -Infinity 5e-324 -5e-324 1.7976931348623157e308 1.5",
			func() string { return sign() + digits(3) + "e" + sign() + fmt.Sprint(rng.IntN(300)) },
		},
		{1700, "numeric", "0 -0 0.000 1 1.0 1.000000 -1 -1.0 NaN Infinity -Infinity 10000 9999 9999.9999 10000.0001 0.0001 0.00010 0.00001 " +
			"-0.0001 100000000 1e100 -1e100 1e-100 -1e-100 12345.6789 12345.67", numeric},
		{shardkey.OIDText, `text COLLATE "C"`, "a A b B aa ab a_ ä z", text},
		{shardkey.OIDText, "text", "a A b B aa ab a_ ä z", func() string { // the server's locale is C.UTF-8
			b := make([]rune, 1+rng.IntN(3))
			for i := range b {
				for b[i] = 0; b[i] == 0 || !utf8.ValidRune(b[i]); {
					b[i] = rng.Int32N(utf8.MaxRune+1) >> rng.IntN(21)
				}
			}
			return string(b)
		}},
		{shardkey.OIDVarchar, `varchar COLLATE "POSIX"`, "a A b B aa ab a_ ä z", text},
		{
			1082, "date", "infinity -infinity 2000-01-01 1999-12-31 4713-01-01BC 5874897-12-31",
			func() string { return strings.Replace(moment(), " ", "T", 1)[:10] },
		},
		{1083, "time", "00:00 24:00 23:59:59.999999 12:00", func() string { return moment()[11:26] }},
		{1114, "timestamp", "infinity -infinity 2000-01-01 1999-12-31T23:59:59.999999 4713-01-01BC 294276-12-31", moment},
		{1184, "timestamptz", "infinity -infinity 2000-01-01 1999-12-31T23:59:59.999999 4713-01-02BC 294276-12-30", moment},
		{
			shardkey.OIDUUID, "uuid", "00000000-0000-0000-0000-000000000000 ffffffff-ffff-ffff-ffff-ffffffffffff " +
				"7fffffff-ffff-ffff-ffff-ffffffffffff 80000000-0000-0000-0000-000000000000",
			func() string { return fmt.Sprintf("%08x-0000-4000-8000-%012x", rng.Uint32(), rng.Uint32()) },
		},
	} {
		known[of.oid] = true
		values := strings.Fields(of.edges)
		for range 300 {
			if of.random != nil {
				values = append(values, of.random())
			}
		}
		for _, by := range []struct {
			order string
			key   SortKey
		}{
			{"", SortKey{}},
			{"DESC", SortKey{Desc: true, NullsFirst: true}},
			{"NULLS FIRST", SortKey{NullsFirst: true}},
			{"DESC NULLS LAST", SortKey{Desc: true}},
		} {
			m := &Merge{Keys: []SortKey{by.key}}
			base, collation, found := strings.Cut(of.name, " COLLATE ")
			if !found {
				collation = `"C"`
			}
			order := m.Order([]Column{{OID: of.oid, Collation: collation}})
			if order == nil {
				t.Fatalf("%s has no order", of.name)
			}
			array := fmt.Sprintf("SELECT v::%s AS v FROM unnest($1::text[]) v UNION ALL SELECT NULL UNION ALL SELECT NULL", base)
			collate := strings.TrimPrefix(of.name, base)
			sql := fmt.Sprintf("SELECT v, rank() OVER (ORDER BY v%s %s) FROM (%s) q ORDER BY v%[1]s %[2]s", collate, by.order, array)
			rows, err := conn.Query(context.Background(), sql, pgx.QueryResultFormats{1, 0}, values)
			if err != nil {
				t.Fatal(err)
			}
			var last [][]byte
			var lastRank string
			for rows.Next() {
				raw := rows.RawValues()
				next, rank := [][]byte{slices.Clone(raw[0])}, string(raw[1])
				if last != nil {
					want := -1
					if rank == lastRank {
						want = 0
					}
					if got, back := order.Compare(last, next, 0), order.Compare(next, last, 0); got != want || back != -want {
						t.Fatalf("%s %s: %x and %x compare as %d and %d, want %d", of.name, by.order, last[0], next[0], got, back, want)
					}
				}
				last, lastRank = next, rank
			}
			if rows.Err() != nil {
				t.Fatalf("%s: %v", of.name, rows.Err())
			}
		}
	}
	for oid := range comparisons {
		if !known[oid] {
			t.Errorf("type %d is not tested", oid)
		}
	}
}
