package config

import (
	"slices"
	"strings"
	"testing"

	"shardproxy/topology"
)

func TestPlacementFile(t *testing.T) {
	name := func(table string) topology.TableName { return topology.TableName{Schema: "public", Name: table} }
	want := []topology.PlacementStep{
		{Table: name("a.b"), To: topology.Placement{Key: `Repo"Id`}},
		{Table: name("plans")},
		{Table: name("jobs"), To: topology.Placement{Key: topology.SingleKey}},
		{Table: name("tracks"), To: topology.Placement{Parent: "project_id"}},
		{Table: name("tracks"), IDs: topology.IDEntriesOff},
		{Table: name("posts"), IDs: topology.IDEntriesOn},
	}
	for _, want := range [][]topology.PlacementStep{want, nil} {
		text, err := FormatPlacements(want)
		if err != nil {
			t.Fatal(err)
		}
		if got, err := ParsePlacements("f", text); err != nil || !slices.Equal(got, want) {
			t.Errorf("ParsePlacements(%s) = %v, %v, want %v", text, got, err, want)
		}
	}
	for text, want := range map[string]string{
		"explicit = ['a.b']\nreference = ['a']": "f: tables.reference[0]: table public.a is listed twice",
		"children = ['a']":                      "f: tables.children[0]: \"a\" is not of the form",
		"child = ['a.b']":                       "f:2:1: unknown key tables.child",
	} {
		if _, err := ParsePlacements("f", []byte("[tables]\n"+text)); err == nil || !strings.HasPrefix(err.Error(), want) {
			t.Errorf("ParsePlacements(%q) = %v, want %s", text, err, want)
		}
	}
}
