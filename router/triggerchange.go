package router

import (
	"reflect"
	"slices"

	"shardproxy/topology"
)

// Changed returns Refusal.Triggers for new triggers and changed functions. A rewritten function also reports to proxies with an older schema.
func Changed(before, now *topology.Schema, env *Env) []string {
	a := newAnalysis(nil, env, "", nil)
	a.schema = now
	for name, table := range now.Special() {
		if len(table.Fires) == 0 || table.Kind == topology.View {
			continue
		}
		old := before.Tables[name]
		added := old == nil || old != table && !reflect.DeepEqual(old.Fires, table.Fires)
		for i := range table.Fires {
			t := &table.Fires[i]
			was, is := before.Routine(t.Function), now.Routine(t.Function)
			if is != nil && (added || was == nil || !reflect.DeepEqual(was, is)) {
				a.triggering().fire(table, t.Events&^topology.OnTruncate)
			}
		}
	}
	return a.deferred
}

// Refitted is Changed after a new placement. The functions of the role then stop deferring the statements that all their triggers can run on their shards.
func Refitted(schema *topology.Schema, env *Env) (blocks []string) {
	a := newAnalysis(nil, env, "", nil)
	a.schema = schema
	readers := make(map[*topology.Routine]*triggerReader) // the first one of each function, which collects what the others find
	for _, table := range schema.Special() {
		for i := range table.Fires {
			t, fn := &table.Fires[i], schema.Routine(table.Fires[i].Function)
			if fn == nil || fn.Sending == "" {
				continue
			}
			if readers[fn] == nil {
				readers[fn] = a.triggering().readFunction(table, t, readRoutine(fn.Definition))
				continue
			}
			first := readers[fn]
			for _, s := range a.triggering().readFunction(table, t, first.r).deferred {
				if !slices.Contains(first.deferred, s) {
					first.deferred = append(first.deferred, s)
				}
			}
		}
	}
	for fn, b := range readers {
		if _, now, _, _ := topology.CutBody(fn.Sending); b.why != nil || len(b.sentBefore(now)) == 0 {
			continue
		}
		if body, _ := b.rewritten(fn, b.deferred); body != "" {
			blocks = append(blocks, b.replacing(fn, body, "pg_catalog.pg_has_role(p.proowner, 'USAGE')"))
		}
	}
	slices.Sort(blocks)
	return blocks
}
