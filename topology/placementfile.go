package topology

import (
	"fmt"
	"slices"
)

// PlacementStep is one change of one table: its rows get a placement, or the entries of its ids are switched.
type PlacementStep struct {
	Table TableName
	To    Placement // counts only if IDs is 0
	IDs   IDEntries
}

// IDEntries is a value of the option shardproxy.id_entries. 0 stands for a step that is not about the option.
type IDEntries uint8

const (
	IDEntriesOn IDEntries = iota + 1
	IDEntriesOff
)

// Statement returns the ALTER TABLE that makes the step in one transaction.
func (s PlacementStep) Statement() string {
	if s.IDs == 0 {
		return s.To.AlterTable(s.Table.SQL())
	}
	return "ALTER TABLE " + s.Table.SQL() + " SET (shardproxy." + s.option() + ")"
}

// String describes the step for people: "public.issue: key repo_id".
func (s PlacementStep) String() string { return s.Table.String() + ": " + s.option() }

func (s PlacementStep) option() string {
	switch s.IDs {
	case IDEntriesOn:
		return "id_entries = on"
	case IDEntriesOff:
		return "id_entries = off"
	}
	name, column := s.To.Option()
	if column == "" {
		return name
	}
	return name + " " + column
}

// FilePlacements is the section [tables] of a placement file. Names have the form of FileTables, and the first three keys are the same as there.
type FilePlacements struct {
	Explicit     []string `toml:"explicit,multiline,omitempty"`
	Reference    []string `toml:"reference,multiline,omitempty"`
	Single       []string `toml:"single,multiline,omitempty"`
	Children     []string `toml:"children,multiline,omitempty"` // table.column, where the column refers to the parent
	IDEntriesOff []string `toml:"id_entries_off,multiline,omitempty"`
	IDEntriesOn  []string `toml:"id_entries_on,multiline,omitempty"`
}

// FilePlacementsOf returns steps for a file.
func FilePlacementsOf(steps []PlacementStep) (f FilePlacements) {
	for _, s := range steps {
		list, name := &f.Reference, joinName(s.Table.Schema, s.Table.Name)
		switch {
		case s.IDs == IDEntriesOn:
			list = &f.IDEntriesOn
		case s.IDs == IDEntriesOff:
			list = &f.IDEntriesOff
		case s.To.Kind().OnFirstShard():
			list = &f.Single
		case s.To.Key != "":
			list, name = &f.Explicit, name+"."+joinName(s.To.Key)
		case s.To.Parent != "":
			list, name = &f.Children, name+"."+joinName(s.To.Parent)
		}
		*list = append(*list, name)
		slices.Sort(*list)
	}
	return f
}

// Steps reads f. A table may have one placement and one value of id_entries.
func (f *FilePlacements) Steps() (steps []PlacementStep, err error) {
	type subject struct {
		table TableName
		ids   bool
	}
	seen := make(map[subject]bool)
	for _, list := range []struct {
		key   string
		names []string
		step  PlacementStep
		place func(column string) Placement // nil: the names have no column
	}{
		{"explicit", f.Explicit, PlacementStep{}, func(column string) Placement { return Placement{Key: column} }},
		{"reference", f.Reference, PlacementStep{}, nil},
		{"single", f.Single, PlacementStep{To: Placement{Key: SingleKey}}, nil},
		{"children", f.Children, PlacementStep{}, func(column string) Placement { return Placement{Parent: column} }},
		{"id_entries_off", f.IDEntriesOff, PlacementStep{IDs: IDEntriesOff}, nil},
		{"id_entries_on", f.IDEntriesOn, PlacementStep{IDs: IDEntriesOn}, nil},
	} {
		for i, name := range list.names {
			s := list.step
			if list.place == nil {
				s.Table, err = ParseTableName(name, "public")
			} else {
				var column string
				s.Table, column, err = ParseColumnName(name, "public")
				s.To = list.place(column)
			}
			of := subject{s.Table, s.IDs != 0}
			if err == nil && seen[of] {
				err = fmt.Errorf("table %v is listed twice", s.Table)
			}
			if err != nil {
				return nil, fmt.Errorf("tables.%s[%d]: %w", list.key, i, err)
			}
			seen[of], steps = true, append(steps, s)
		}
	}
	return steps, nil
}
