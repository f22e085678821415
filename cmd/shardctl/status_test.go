package main

import (
	"strings"
	"testing"
)

func TestPrintTableStats(t *testing.T) {
	stats := &table{columns: strings.Fields("schema name kind key_column parent bytes writes alarm hint")}
	for _, line := range []string{
		"public|visits|reference|||314572800|4000|written often|Advise.", "public|tracks|sharded|project_id|public.projects||7||",
		"public|users|sharded|id||8192|0||",
	} {
		var r record
		for i, value := range strings.Split(line, "|") {
			r.add(stats.columns[i], value, false)
		}
		stats.rows = append(stats.rows, r.rows[0])
	}
	var out strings.Builder
	if err := printTableStats(&out, stats, 2); err != nil {
		t.Fatal(err)
	}
	const want = "TABLE KIND KEY_COLUMN PARENT SIZE WRITES_5_MIN ALARM public.visits reference - - 300 MB 4000 written often " +
		"public.tracks sharded project_id public.projects - 7 - and 1 more: shardctl table stats For a table with an alarm: Advise."
	if got := strings.Join(strings.Fields(out.String()), " "); got != want {
		t.Errorf("printTableStats prints\n%s\nwant the words\n%s", out.String(), want)
	}
}
