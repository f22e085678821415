package main

import (
	"context"
	"fmt"
	"io"
	"slices"
)

// scaleMin leaves TPC-H ten suppliers, and the events a hundred users.
const scaleMin = 0.001

// dataSet has tables at one scale, and the queries over them.
type dataSet struct {
	name      string
	scale     float64
	schema    []string // statements before the rows are loaded
	tables    []table
	indexes   []string // statements after the rows are loaded
	queries   []query
	workloads []workload
}

type table struct {
	name string
	csv  func(io.Writer) error // writes the same rows at each call
}

type query struct{ name, sql string }

// workload is a data set in one placement.
type workload struct {
	name      string
	shardKeys map[string]string // by table; the other tables are reference tables
	indexes   []string          // statements for the indexes that depend on the placement; they replace those of another workload
}

// generator makes a data set, without its workloads.
type generator struct {
	generate  func(ctx context.Context, scale float64) (dataSet, error)
	workloads []workload
}

func generators() []generator {
	return []generator{{generateTPCH, tpchWorkloads()}, {generateEvents, eventsWorkloads()}}
}

func workloadNames() (names []string) {
	for _, g := range generators() {
		for _, w := range g.workloads {
			names = append(names, w.name)
		}
	}
	return names
}

// chooseDataSets generates the data sets for the flags, and leaves in them the chosen workloads and queries.
func chooseDataSets(ctx context.Context, o options) (sets []dataSet, err error) {
	unknown := slices.Clone(o.queries)
	for _, g := range generators() {
		workloads := slices.DeleteFunc(g.workloads, func(w workload) bool { return !slices.Contains(o.workloads, w.name) })
		if len(workloads) == 0 {
			continue
		}
		for _, scale := range o.scales {
			set, err := g.generate(ctx, scale)
			if err != nil {
				return nil, err
			}
			set.workloads = workloads
			set.queries = slices.DeleteFunc(set.queries, func(q query) bool { return len(o.queries) > 0 && !slices.Contains(o.queries, q.name) })
			for _, q := range set.queries {
				unknown = slices.DeleteFunc(unknown, func(name string) bool { return name == q.name })
			}
			if len(set.queries) > 0 {
				sets = append(sets, set)
			}
		}
	}
	if len(unknown) > 0 {
		return nil, fmt.Errorf("-queries: %v are not in the workloads %v", unknown, o.workloads)
	}
	return sets, nil
}

// placementFlags returns the flags of shardproxy dev that place the tables.
func (w workload) placementFlags(tables []table) (flags []string) {
	for _, t := range tables {
		if key, ok := w.shardKeys[t.name]; ok {
			flags = append(flags, "--table", t.name+"."+key)
		} else {
			flags = append(flags, "--reference", t.name)
		}
	}
	return flags
}
