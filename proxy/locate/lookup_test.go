package locate

import (
	"reflect"
	"testing"

	"shardproxy/router"
	"shardproxy/topology"
	"shardproxy/wire"
)

// A value without an entry must be known to have no row, or it would be looked up again.
func TestNoteEntries(t *testing.T) {
	finder := router.Finder{Entries: &topology.Table{Columns: []topology.Column{{}, {Type: wire.OIDInt8}}}}
	wanted := []router.Entry{{Finder: finder, Place: -1}, {Finder: finder, Place: 2}, {Finder: finder, Place: 3}}
	known := map[router.Entry][]topology.KeyHash{wanted[2]: {topology.HashInt(9)}}
	err := noteEntries(known, wanted, [][]string{{"-1", "7", "f"}, {"2", "", "t"}, {"-1", "8", "f"}})
	want := map[router.Entry][]topology.KeyHash{wanted[0]: {topology.HashInt(7), topology.HashInt(8)}, wanted[1]: {topology.NullKey}, wanted[2]: {}}
	if err != nil || !reflect.DeepEqual(known, want) {
		t.Errorf("noteEntries = %v, %v, want %v", known, err, want)
	}
	for _, row := range [][]string{{"x", "7", "f"}, {"2", "x", "f"}} {
		if noteEntries(known, wanted, [][]string{row}) == nil {
			t.Errorf("noteEntries(%q) = nil, want an error", row)
		}
	}
}
