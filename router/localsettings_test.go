package router

import "testing"

func TestValuesOfCustomSettingsShareAPlan(t *testing.T) {
	r, err := New(DefaultConfig())
	if err != nil {
		t.Fatal(err)
	}
	plan := func(arguments string) *Template {
		got, err := r.Template(nil, &Env{ID: 1, StdStrings: true}, "SELECT set_config("+arguments+")", new(Scratch))
		if err != nil {
			t.Fatal(err)
		}
		return got
	}
	for pair, want := range map[[2]string]bool{
		{"'a.b', '1', true", "'a.b', '2', true"}:                                                      true,
		{"'a.b', '1', true", "'a.c', '1', true"}:                                                      false,
		{"'a.b', '1', 't'", "'a.b', '1', 'f'"}:                                                        false,
		{"CAST('a.b' AS text), '1', true", "CAST('a.c' AS text), '1', true"}:                          false,
		{"'session_replication_role', 'origin', true", "'session_replication_role', 'replica', true"}: false,
	} {
		if got := plan(pair[0]) == plan(pair[1]); got != want {
			t.Errorf("%q share a plan: %v, want %v", pair, got, want)
		}
	}
}
