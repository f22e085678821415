package wal

import (
	"testing"

	"pgregory.net/rapid"
)

func TestLSN(t *testing.T) {
	rapid.Check(t, func(t *rapid.T) {
		l := LSN(rapid.Uint64().Draw(t, "lsn"))
		if got, err := ParseLSN(l.String()); err != nil || got != l {
			t.Fatalf("%s is read as %s, %v", l, got, err)
		}
	})
	for _, bad := range []string{"", "1", "1/", "/1", "x/1", "1/100000000"} {
		if _, err := ParseLSN(bad); err == nil {
			t.Errorf("%q is an LSN", bad)
		}
	}
}
