package runner

import (
	"context"
	"strings"
	"sync"
	"time"

	"github.com/berthd/berth/agent/internal/core/store"
	"github.com/berthd/berth/scheduler/topology"
)

// cpuOwners tracks the exclusive CPUs that running tasks actually hold. The servers may grant CPUs
// to another task as soon as the previous holder is resized. The new task may use them only after
// the driver has released them.
type cpuOwners struct {
	mu   sync.Mutex
	cpus map[*task]topology.CPUSet
}

// acquire adds CPUs to a task's set. It returns false if another task still holds some of them.
func (o *cpuOwners) acquire(t *task, cpus topology.CPUSet) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	for other, held := range o.cpus {
		if other != t && held.Overlaps(cpus) {
			return false
		}
	}
	o.cpus[t] = o.cpus[t].Union(cpus)
	return true
}

// set replaces a task's set of CPUs.
func (o *cpuOwners) set(t *task, cpus topology.CPUSet) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if cpus.Empty() {
		delete(o.cpus, t)
		return
	}
	o.cpus[t] = cpus
}

const (
	cpuPollInterval = 20 * time.Millisecond // polling interval while CPUs are held by another task
	// cpuWaitTimeout limits how long a running task waits for CPUs, because two tasks may each be
	// waiting for CPUs that the other holds.
	cpuWaitTimeout = 5 * time.Second
)

// acquireCPUs acquires a task's exclusive CPUs. It returns false if they are not free yet.
func (t *task) acquireCPUs(ctx context.Context, cpus topology.CPUSet) bool {
	waited := time.Since(t.cpuWaitStart)
	switch {
	case cpus.Empty(), t.m.cpuOwners.acquire(t, cpus), !t.cpuWaitStart.IsZero() && t.rec.Phase == store.Running && waited > cpuWaitTimeout:
		t.cpuWaitStart = time.Time{}
		return true
	case t.cpuWaitStart.IsZero():
		t.cpuWaitStart = time.Now()
	case waited > time.Second && t.lastReason == "":
		t.lastReason = "another task still holds some of its CPUs"
		t.event("waiting", t.lastReason)
		t.publish(false)
	}
	t.sleep(ctx, cpuPollInterval)
	return false
}

// exclusiveCPUs extracts the CPUs from the result of formatLimits.
func exclusiveCPUs(limits string) (cpus topology.CPUSet) {
	for field := range strings.SplitSeq(limits, ", ") {
		if list, ok := strings.CutPrefix(field, cpuPrefix); ok {
			set, _ := topology.ParseCPUSet(list) // formatLimits wrote the list
			cpus.AddAll(set)
		}
	}
	return cpus
}
