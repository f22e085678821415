package explain

import (
	"slices"
	"strings"
	"testing"

	"shardproxy/router"
)

func TestPlansInJSON(t *testing.T) {
	const plan = "[\n  {\n    \"Plan\": {\n      \"Node Type\": \"Seq Scan\"\n    },\n    \"Execution Time\": 1.5\n  }\n]"
	got, err := Append(router.PlanJSON, []ShardPlan{{"s1", []string{plan}}, {`s"2`, strings.Split(plan, "\n")}})
	if err != nil {
		t.Fatal(err)
	}
	flat := strings.Join(strings.Fields(strings.Join(got, "")), "")
	const want = `[{"Plan":{"NodeType":"Append","Plans":[{"Shard":"s1","NodeType":"SeqScan"},{"Shard":"s\"2","NodeType":"SeqScan"}]},"ExecutionTime":3}]`
	if flat != want {
		t.Errorf("got %s\nwant %s", flat, want)
	}
}

func TestPlansInText(t *testing.T) {
	got, _ := Append(router.PlanText, []ShardPlan{{"s1", []string{"Seq Scan on t", "  Filter: v", "Execution Time: 1 ms"}}})
	want := []string{"Append", "  ->  Seq Scan on t", "        Shard: s1", "        Filter: v", "        Execution Time: 1 ms"}
	if !slices.Equal(got, want) {
		t.Errorf("Append = %q, want %q", got, want)
	}
}
