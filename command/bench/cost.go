package bench

import (
	"runtime"
	"syscall"
	"time"
)

// cpuTimes is cumulative CPU time. Agents that run in this process are included in servers.
type cpuTimes struct{ servers, agents time.Duration }

func (r *run) cpu() (t cpuTimes) {
	var u syscall.Rusage
	if syscall.Getrusage(syscall.RUSAGE_SELF, &u) == nil {
		t.servers = time.Duration(u.Utime.Nano() + u.Stime.Nano())
	}
	if pid := int(r.fleet.Load()); pid != 0 {
		t.agents = cpuTimeOf([]int{pid})
	}
	return t
}

// heapAfterGC returns the size of the live heap.
func heapAfterGC() uint64 {
	runtime.GC()
	runtime.GC() // a second cycle frees objects held by finalizers and pools
	var m runtime.MemStats
	runtime.ReadMemStats(&m)
	return m.HeapAlloc
}
