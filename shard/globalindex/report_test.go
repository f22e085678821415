package globalindex

import (
	"encoding/hex"
	"fmt"
	"math/rand/v2"
	"strings"
	"testing"
)

// TestReadReport writes random changes as a shard tells them, and reads them.
func TestReadReport(t *testing.T) {
	r := rand.New(rand.NewPCG(36, 0))
	text := func() string {
		parts := []string{"a", "(", ")", `"`, `\`, ",", "\n", "é", "+", "-", " "}
		var s strings.Builder
		for range r.IntN(6) {
			s.WriteString(parts[r.IntN(len(parts))])
		}
		return s.String()
	}
	quote := func(s string) string { return `"` + strings.ReplaceAll(s, `"`, `""`) + `"` }
	for range 500 {
		var told strings.Builder
		var want []string
		for range r.IntN(4) {
			name, sign := "i"+text(), []string{"+", "-"}[r.IntN(2)]
			told.WriteString(sign + quote(name))
			for range 1 + r.IntN(3) {
				place := int64(r.Uint64())
				entry := fmt.Sprintf("(%d,%d,%s)", place, r.IntN(9), quote(strings.ReplaceAll(text(), `\`, `\\`)))
				told.WriteString(entry)
				want = append(want, fmt.Sprint(sign == "-", name, place, entry))
			}
		}
		for _, foreign := range []bool{false, true} {
			sent := []byte(told.String())
			if foreign {
				sent = hex.AppendEncode(nil, sent)
			}
			list, err := ReadReport(nil, sent, foreign)
			var got []string
			for _, c := range list {
				if foreign {
					c.Entry, _ = hex.AppendDecode(nil, c.Entry)
				}
				got = append(got, fmt.Sprint(c.Gone, c.Entries, c.Place, string(c.Entry)))
			}
			if err != nil || strings.Join(got, "|") != strings.Join(want, "|") {
				t.Fatalf("ReadTold(%q, %t)\n= %q, %v\nwant %q", told.String(), foreign, got, err, want)
			}
		}
	}
}

// FuzzReadReport: no text makes ReadReport fail otherwise than by an error.
func FuzzReadReport(f *testing.F) {
	f.Add([]byte(`+"i"(1,2,a@x)(3,4,"b ""c""")`))
	f.Fuzz(func(_ *testing.T, told []byte) { _, _ = ReadReport(nil, told, false) })
}
