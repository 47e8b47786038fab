package server

import (
	"os"
	"runtime/debug"

	"github.com/KimMachineGun/automemlimit/memlimit"
)

// gcPercent is the heap growth between collections, in percent. Each collection scans the whole
// state and all session stacks, and allocating goroutines must assist. At Go's default of 100,
// garbage collection used a third of the CPU at the full placement rate. At 200, throughput is the
// same as at 400, but the slowest small jobs wait 50% longer.
const gcPercent = 400

// memoryLimitFraction is the fraction of available memory above which collections become more frequent.
const memoryLimitFraction = 0.75

// TuneGC configures the garbage collector for a server process. GOGC and GOMEMLIMIT take
// precedence.
func TuneGC() {
	if os.Getenv("GOGC") == "" {
		debug.SetGCPercent(gcPercent)
	}
	// Use the cgroup's limit or the host's memory. If neither is readable, there is no limit.
	_, _ = memlimit.Set(memlimit.WithRatio(memoryLimitFraction), memlimit.WithProvider(memlimit.ApplyFallback(memlimit.FromCgroup, memlimit.FromSystem)))
}
