package shardkey

import (
	"fmt"
	"math/rand/v2"
	"slices"
	"strconv"
	"testing"

	"shardproxy/internal/pgtest"
	"shardproxy/topology"
)

// randomSpelling returns a text for a type: a usual one, an unusual one, or an invalid one.
func randomSpelling(rng *rand.Rand, name string) (text string) {
	pick := func(list ...string) string { return list[rng.IntN(len(list))] }
	switch name {
	case "bool":
		return pick("t", "TRUE", "1", "F", "false", "0", "on", "no", " t", "2", "", "NULL")
	case "bytea", "text":
		text = pick(`\x`, `\x`, "", "", `\X`)
		for range rng.IntN(30) {
			text += fmt.Sprintf(pick("%02x", "%02X"), rng.IntN(256))
		}
		return pick(text, text, text+pick("a", " 00", `\\`, `\001`, "É", "I", "J@z"), pick("NULL", "", `\x`))
	}
	text = fmt.Sprintf("%04d-%02d-%02d", []int{rng.IntN(40), 1990 + rng.IntN(40), rng.IntN(11000)}[rng.IntN(3)], 1+rng.IntN(13), 1+rng.IntN(31))
	if rng.IntN(4) == 0 {
		return pick(text, text, text, text+" BC", text[2:], "infinity", "epoch")
	}
	text += fmt.Sprintf("%s%02d:%02d:%02d", pick(" ", "T"), rng.IntN(25), rng.IntN(61), rng.IntN(61))
	text += pick("", fmt.Sprintf(".%08d", rng.IntN(1e8))[:2+rng.IntN(8)])
	offset := fmt.Sprintf("%s%02d", pick("+", "-"), rng.IntN(17))
	return text + pick("", "Z", " EST", "-00:30", offset, offset, fmt.Sprintf("%s:%02d", offset, rng.IntN(61)))
}

// TestIndexTypesAgreeWithServer compares each hash that the proxy is certain of with the server's, under various settings.
func TestIndexTypesAgreeWithServer(t *testing.T) {
	s, rng := pgtest.Shared(t), pgtest.Random(t)
	conn := s.Connect(t, s.CreateDatabase(t)).PgConn()
	check := func(of IndexType, array bool, text string) (certain bool) {
		given, value := "$1::"+of.Name, "v"
		from := "ARRAY[" + given + "]"
		if array {
			given, from = given+"[]", given+"[]"
		}
		if of.Name == "text" {
			value = "lower(v)"
		}
		sql := fmt.Sprintf("SELECT hash_record_extended(ROW(%s), 8816678312871386365), %s FROM unnest(%s) v WHERE v IS NOT NULL", value, given, from)
		r := conn.ExecParams(t.Context(), sql, [][]byte{[]byte(text)}, nil, nil, []int16{0, 1}).Read()
		var want []topology.KeyHash
		params := map[bool][]byte{false: []byte(text)}
		for _, row := range r.Rows {
			hash, _ := strconv.ParseInt(string(row[0]), 10, 64)
			want, params[true] = append(want, topology.FromSigned(hash)), row[1]
		}
		for isBinary, param := range params {
			hash, ok := of.Hash(param, isBinary, of.oid)
			got := []topology.KeyHash{hash}
			if array {
				got, ok = of.HashElements(param, isBinary, of.arrayOID)
			}
			if ok && (r.Err != nil || !slices.Equal(got, want)) || !ok && isBinary && of.Name != "text" {
				t.Errorf("hashes of %s = %q (binary %v) = %v, %v, want %v, %v", given, text, isBinary, got, ok, want, r.Err)
			}
			certain = certain || ok && !isBinary
		}
		return certain
	}
	for _, settings := range []string{
		"SET datestyle = 'ISO, MDY'; SET timezone = UTC",
		"SET datestyle = 'German, DMY'; SET timezone = 'Asia/Kathmandu'; SET array_nulls = off",
		"SET datestyle = 'SQL, YMD'; SET timezone = 'America/New_York'; SET timezone_abbreviations = 'Australia'",
	} {
		if _, err := conn.Exec(t.Context(), settings).ReadAll(); err != nil {
			t.Fatal(err)
		}
		for _, of := range append(slices.Clone(indexTypes), *Lowered()) {
			const tries = 200
			certain := 0
			for range tries {
				text := randomSpelling(rng, of.Name)
				if check(of, false, text) {
					certain++
					check(of, true, fmt.Sprintf("{%q,%q}", text, randomSpelling(rng, of.Name)))
					check(of, true, fmt.Sprintf("{%q,NULL}", text))
				}
			}
			if certain < tries/10 {
				t.Errorf("%d of %d texts of type %s were hashed, want a tenth or more", certain, tries, of.Name)
			}
		}
	}
}
