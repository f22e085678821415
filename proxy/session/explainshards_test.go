package session

import (
	"strings"
	"testing"
)

func TestPlansInJSON(t *testing.T) {
	const plan = "[\n  {\n    \"Plan\": {\n      \"Node Type\": \"Seq Scan\"\n    },\n    \"Execution Time\": 1.5\n  }\n]"
	got, err := appendPlansJSON([]shardPlan{{"s1", []string{plan}}, {`s"2`, strings.Split(plan, "\n")}})
	if err != nil {
		t.Fatal(err)
	}
	flat := strings.Join(strings.Fields(strings.Join(got, "")), "")
	const want = `[{"Plan":{"NodeType":"Append","Plans":[{"Shard":"s1","NodeType":"SeqScan"},{"Shard":"s\"2","NodeType":"SeqScan"}]},"ExecutionTime":3}]`
	if flat != want {
		t.Errorf("got %s\nwant %s", flat, want)
	}
}
