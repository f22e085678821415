package marker

import (
	"reflect"
	"strings"
	"testing"
)

func TestParseReadsWhatCallWrites(t *testing.T) {
	for _, want := range []Marker{
		{Kind: Tick},
		{Kind: After, LSN: 0x1_0000_002a, Epoch: 7, Shards: []string{"east 1"}},
		{Kind: Decides, GID: "shardproxy:a b:s1:00ff", Shards: []string{"s2", "s3"}},
		{Kind: Part, GID: "g", Shards: []string{"s1"}},
	} {
		content := strings.Split(want.Call(), "'")[3]
		if got := Parse([]byte(content)); !reflect.DeepEqual(got, want) {
			t.Errorf("Parse(%q) = %+v, want %+v", content, got, want)
		}
	}
	for _, damaged := range []string{"after", "after\t1\tx\ts1", "part\t1\tg", "part\tx\tg\ts1", "decides"} {
		if got := Parse([]byte(damaged)); got.Kind != "" {
			t.Errorf("Parse(%q) = %+v, want no mark", damaged, got)
		}
	}
}
