package router

import "testing"

func TestUnionNumbersParameters(t *testing.T) {
	got := Union([]Arm{
		{Text: Text{SQL: "SELECT a FROM t WHERE b = $1 AND c = ANY ($2)", Params: []int{4}}, Values: true, Columns: []Column{{Type: "int"}}},
		{Text: Text{SQL: "SELECT '$1' FROM u WHERE d = $2 + $1", Params: []int{1, 4}}, Columns: []Column{{Type: "text"}}},
	})
	const want = "SELECT 0, q.*, NULL::text FROM (SELECT a FROM t WHERE b = $2 AND c = ANY ($3)) AS q UNION ALL SELECT 1, NULL::int, q.* FROM " +
		"(SELECT '$1' FROM u WHERE d = $2 + $1) AS q"
	if got.SQL != want || len(got.Params) != 2 || got.Params[0] != 1 {
		t.Errorf("Union() = %s with %v, want %s with [1 4]", got.SQL, got.Params, want)
	}
}
