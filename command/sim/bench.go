package sim

import (
	"fmt"
	"maps"
	"runtime"
	"slices"
	"strconv"
	"time"

	"golang.org/x/sys/unix"

	"github.com/berthd/berth/problem"
	"github.com/berthd/berth/scheduler/sim/bench"
)

// Bench runs the placement benchmark and prints its result.
func Bench(out Output, cfg bench.Config, progress func(format string, args ...any)) error {
	if err := cfg.Check(); err != nil {
		return problem.New(problem.Invalid, "sim bench", "%w", err)
	}
	runtime.LockOSThread()
	defer runtime.UnlockOSThread()
	result, err := bench.Run(cfg, newMeter(), progress)
	if err != nil {
		return err
	}
	if out.JSON {
		return out.printJSON(result)
	}
	printBench(out, result)
	return nil
}

// newMeter measures the CPU time of the calling thread and the memory of the process.
func newMeter() bench.Meter {
	var m runtime.MemStats
	return bench.Meter{
		CPU: func() time.Duration {
			var t unix.Timespec
			_ = unix.ClockGettime(unix.CLOCK_THREAD_CPUTIME_ID, &t)
			return time.Duration(t.Nano())
		},
		Mallocs: func() uint64 {
			runtime.ReadMemStats(&m) // runtime/metrics counts objects only once their span is full
			return m.Mallocs
		},
		Heap: func() uint64 {
			runtime.GC()
			runtime.GC() // collects what the first cycle finalised
			runtime.ReadMemStats(&m)
			return m.HeapAlloc
		},
	}
}

// benchRows are the rows of the result table. A row is empty where nothing was measured.
var benchRows = []struct {
	title string
	value func(*bench.Figures) string
}{
	{"placement, CPU ns", func(f *bench.Figures) string { return nanoseconds(f.PlaceCPUNS) }},
	{"  p50", func(f *bench.Figures) string { return nanoseconds(f.PlaceP50NS) }},
	{"  p99", func(f *bench.Figures) string { return nanoseconds(f.PlaceP99NS) }},
	{"release, CPU ns", func(f *bench.Figures) string { return nanoseconds(f.ReleaseCPUNS) }},
	{"heap allocations", func(f *bench.Figures) string { return fmt.Sprintf("%.2f", f.AllocsPerOp) }},
	{"asks measured", func(f *bench.Figures) string { return strconv.Itoa(f.Asks) }},
	{"instances placed", func(f *bench.Figures) string { return strconv.Itoa(f.Placed) }},
	{"asks not placed", func(f *bench.Figures) string { return strconv.Itoa(f.Unplaced) }},
	{"mismatches", func(f *bench.Figures) string { return optional(f.Mismatches) }},
	{"empty nodes at 70 %", func(f *bench.Figures) string { return optional(f.EmptyNodesAt70) }},
	{"two-cell slots left", func(f *bench.Figures) string { return optional(f.SpansLeft) }},
	{"4-GPU slots left", func(f *bench.Figures) string { return optional(f.GPUSetsLeft) }},
}

func printBench(out Output, r *bench.Result) {
	out.printf("%d nodes (%s), %d instances placed, %d shapes, seed %d\n\n", r.Nodes, r.Cells, r.Allocs, r.Shapes, r.Seed)
	names := slices.Sorted(maps.Keys(r.Reference))
	t := newTable(1, append([]string{"", "engine"}, names...)...)
	for _, row := range benchRows {
		values := []any{row.title, row.value(r.Engine)}
		for _, name := range names {
			values = append(values, row.value(r.Reference[name]))
		}
		t.Add(values...)
	}
	e := r.Engine
	out.table(t, "\nMemory: %.0f bytes per node, %.0f per node for indexes, %.0f per allocation\nCPU: %.0f ms to build the fleet, %.0f ms to index it\n",
		e.BytesPerNode, e.IndexBytesPerNode, e.BytesPerAlloc, e.FleetBuildMS, e.IndexBuildMS)
}

func nanoseconds(ns float64) string {
	if ns == 0 {
		return ""
	}
	return fmt.Sprintf("%.0f", ns)
}

func optional(n *int) string {
	if n == nil {
		return ""
	}
	return strconv.Itoa(*n)
}
