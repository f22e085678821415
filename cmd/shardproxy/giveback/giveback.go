// Package giveback returns memory to the operating system when the process has become quiet.
//
// Go collects garbage when a program allocates, and else every two minutes. So without this package the garbage of a
// burst, and the stacks of goroutines that have ended, stay for minutes.
package giveback

import (
	"context"
	"runtime"
	"runtime/debug"
	"runtime/metrics"
	"time"

	"shardproxy/internal/sleep"
)

const (
	every      = time.Second
	spareMin   = 2 << 20 // bytes; less spare memory is not worth two garbage collections
	spareShare = 8       // spare memory must also be 1/spareShare of the memory held after the last release: a large heap is costly to collect
	// The process is quiet if it has allocated at most 1/quietShare of the spare memory since the last reading. So a load that
	// would fill the memory again within quietShare seconds is never disturbed.
	quietShare = 16
	stackBytes = 8 << 10 // of a goroutine that has served a client
)

// Run looks at the runtime once a second, and gives memory back when that pays, until ctx ends.
func Run(ctx context.Context) error {
	limitMalloc()
	gauges := newGauges()
	var j judge
	j.begin(gauges.read())
	for range sleep.Ticks(ctx, every) {
		if j.due(gauges.read()) {
			release()
			j.begin(gauges.read())
		}
	}
	return ctx.Err()
}

// release collects twice, because a sync.Pool keeps its content over one collection.
func release() {
	runtime.GC()
	debug.FreeOSMemory()
	trimMalloc()
}

// reading is the state of the runtime at one moment.
type reading struct {
	held       int64 // bytes that Go has from the system
	free       int64 // of these, bytes that are known to be unused
	allocated  int64 // bytes since the start
	goroutines int64
}

type gauges []metrics.Sample

func newGauges() gauges {
	return gauges{
		{Name: "/memory/classes/total:bytes"},
		{Name: "/memory/classes/heap/released:bytes"},
		{Name: "/memory/classes/heap/free:bytes"},
		{Name: "/gc/heap/allocs:bytes"},
		{Name: "/sched/goroutines:goroutines"},
	}
}

func (g gauges) read() reading {
	metrics.Read(g)
	value := func(i int) int64 { return int64(g[i].Value.Uint64()) }
	return reading{held: value(0) - value(1), free: value(2), allocated: value(3), goroutines: value(4)}
}

// judge decides when to give memory back.
type judge struct {
	base      reading // right after the last release
	allocated int64   // at the last reading
}

func (j *judge) begin(now reading) { j.base, j.allocated = now, now.allocated }

// due records a reading, and reports whether to release memory now. Only a collection can identify garbage, so all growth counts as spare.
func (j *judge) due(now reading) bool {
	recent := now.allocated - j.allocated
	j.allocated = now.allocated
	j.base.held = min(j.base.held, now.held) // Go also gives back by itself, slowly
	spare := max(now.held-j.base.held, now.free-j.base.free, 0) + max(j.base.goroutines-now.goroutines, 0)*stackBytes
	return spare >= max(spareMin, j.base.held/spareShare) && recent <= spare/quietShare
}
