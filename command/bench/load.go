package bench

import (
	"context"
	"fmt"
	"runtime"
	"syscall"
	"time"

	"golang.org/x/sync/errgroup"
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

// smallJobInterval is the interval between one-allocation jobs under load.
const smallJobInterval = 50 * time.Millisecond

// submitSmall submits one-allocation jobs concurrently with the large ones, until stop is called.
func (r *run) submitSmall(ctx context.Context, group *errgroup.Group) (stop func()) {
	submitCtx, cancel := context.WithCancel(ctx)
	done := make(chan struct{})
	group.Go(func() error {
		defer close(done)
		tick := time.NewTicker(smallJobInterval)
		defer tick.Stop()
		for i := 0; ; i++ {
			select {
			case <-submitCtx.Done():
				return nil
			case <-tick.C:
			}
			if err := r.submitJob(submitCtx, r.addresses[i%len(r.addresses)], fmt.Sprintf(smallPrefix+"%05d", i), 1); err != nil && submitCtx.Err() == nil {
				return err
			}
		}
	})
	return func() {
		cancel()
		<-done
	}
}
