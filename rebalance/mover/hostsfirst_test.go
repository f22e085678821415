package mover

import (
	"fmt"
	"testing"

	"shardproxy/topology"
)

func TestHostsFirst(t *testing.T) {
	var s shape
	for _, names := range [][2]string{{"plays", "tracks"}, {"tracks", "projects"}, {"users", ""}, {"projects", ""}, {"covers", "projects"}} {
		of := Table{TableName: topology.TableName{Name: names[0]}}
		if names[1] != "" {
			of.Colocation = &Colocation{Colocation: topology.Colocation{Table: topology.TableName{Name: names[1]}}}
		}
		s = append(s, &table{Table: of})
	}
	var got [][]string
	for _, level := range s.parentsFirst() {
		var names []string
		for _, of := range level {
			names = append(names, of.Name)
		}
		got = append(got, names)
	}
	if want := "[[users projects] [tracks covers] [plays]]"; fmt.Sprint(got) != want {
		t.Errorf("hostsFirst() = %v, want %s", got, want)
	}
}
