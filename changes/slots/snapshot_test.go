package slots

import (
	"encoding/json"
	"testing"

	"shardproxy/wire/wal"
)

func parsed(t *testing.T, text string) *Snapshot {
	t.Helper()
	s, err := ParseSnapshot(text, "0/100")
	if err != nil {
		t.Fatal(err)
	}
	return s
}

// wrapped is a snapshot whose IDs lie on both sides of 2^32.
const wrapped = "4294967290:4294967306:4294967290,4294967301"

func TestSnapshotSees(t *testing.T) {
	for _, c := range []struct {
		snapshot string
		xid      uint32
		commit   wal.LSN
		want     bool
	}{
		{"10:10:", 9, 0xff, true},
		{"10:10:", 10, 0xff, false},
		{"10:20:10,15", 14, 0xff, true},
		{"10:20:10,15", 15, 0xff, false},
		{"10:20:10,15", 14, 0x100, false}, // the same ID after a wraparound
		{wrapped, 4294967290, 0xff, false},
		{wrapped, 4294967291, 0xff, true},
		{wrapped, 4, 0xff, true},
		{wrapped, 5, 0xff, false},
		{wrapped, 10, 0xff, false},
		{"4294967290:4294967290:", 4, 0xff, false},
	} {
		if got := parsed(t, c.snapshot).Sees(c.xid, c.commit); got != c.want {
			t.Errorf("%s: Sees(%d, %s) = %v, want %v", c.snapshot, c.xid, c.commit, got, c.want)
		}
	}
}

func TestSnapshotIncludes(t *testing.T) {
	for _, c := range []struct {
		later, earlier string
		want           bool
	}{
		{"10:20:10,15", "10:20:10,15", true},
		{"15:30:15,25", "10:20:10,15", true},
		{"10:30:10,14", "10:20:10,15", false},
		{"10:19:10,15", "10:20:10,15", false},
		{wrapped, "4294967290:4294967292:4294967290", true},
	} {
		if got := parsed(t, c.later).Includes(parsed(t, c.earlier)); got != c.want {
			t.Errorf("%s: Includes(%s) = %v, want %v", c.later, c.earlier, got, c.want)
		}
	}
}

// TestStoredStart holds the format of shardproxy.streams.starts, which outlasts upgrades.
func TestStoredStart(t *testing.T) {
	for text, sees := range map[string]bool{
		`{"log":"s1","lsn":16}`: false,
		`{"log":"s1","lsn":16,"snapshot":{"xmax":20,"running":[15],"until":256}}`: true,
	} {
		var start Start
		if err := json.Unmarshal([]byte(text), &start); err != nil {
			t.Fatal(err)
		}
		if got := start.Snapshot.Sees(14, 17); got != sees {
			t.Errorf("%s: Sees(14, 17) = %v, want %v", text, got, sees)
		}
		if got, err := json.Marshal(start); err != nil || string(got) != text {
			t.Errorf("Marshal = %s, %v, want %s", got, err, text)
		}
	}
}
