package runner

import (
	"context"
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/berthd/berth/drivers"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler/topology"
)

// The assignment alone determines whether a task is on standby, and drivers apply it like any other
// change of limits. A restarted agent therefore needs no further state.

const (
	// pageOutDelay lets the requests in flight finish before a task is first paged out.
	pageOutDelay = 2 * time.Second
	// pageOutPeriod is the interval at which a task is paged out again if it exceeds its grant.
	pageOutPeriod = 30 * time.Second
	// pageOutTimeout limits one attempt. The next one continues.
	pageOutTimeout = time.Minute
	// maxPagingOut limits the tasks of a node that are paged out concurrently.
	maxPagingOut = 2
	// standbyPoolShare sizes the CPU pool of standby tasks: one in this many shared CPUs.
	standbyPoolShare = 8
	// standbyPrefix starts the result of formatLimits for a task on standby.
	standbyPrefix = "standby with "
)

// standbyState is the progress of a task on standby. It is zero for any other task.
type standbyState struct {
	pageOutAt time.Time
	// warming is set for one period after a task has restarted on standby. It may use all shared
	// CPUs meanwhile, so that it starts quickly and sizes its thread pools as usual.
	warming bool
	// pagedOut is set after the first complete attempt.
	pagedOut bool
}

// setCPUs sets the task's shared CPUs and its standby grant. shared is the list for the grant that
// the task holds.
func (s *spec) setCPUs(shared string, warming bool) {
	if !slices.ContainsFunc(s.grant().GetCells(), func(c *berthv1.CellGrant) bool { return c.GetCpus() != "" }) {
		s.sharedCPUs = shared
	}
	if !s.alloc.Reduced() {
		return
	}
	s.standby = &drivers.Standby{CPUs: shared}
	if s.node.GetHardware().GetSimulated() != "" {
		s.standby.CPUs = "" // see unpinSimulated
	} else if !warming {
		s.standby.CPUs = standbyPool(shared)
	}
	var full uint64
	for _, c := range s.grant().GetCells() {
		full += c.GetMemoryMib() << 20
	}
	for _, c := range s.heldGrant().GetCells() {
		s.standby.CPUMilli += c.GetCpuMilli()
		s.standby.MemoryBytes += c.GetMemoryMib() << 20
	}
	s.standby.SwapBytes = full - min(full, s.standby.MemoryBytes)
}

// standbyPool returns the CPUs that standby tasks share: the last of the shared CPUs, which are the
// last to be granted exclusively.
func standbyPool(shared string) string {
	set, err := topology.ParseCPUSet(shared)
	if err != nil || set.Empty() {
		return shared
	}
	cpus := slices.Collect(set.All())
	pool := topology.NewCPUSet(cpus[len(cpus)-max(1, len(cpus)/standbyPoolShare):]...)
	return pool.String()
}

// noteStandby records the state that the driver has just applied to the task, or started it with.
func (t *task) noteStandby(dt *drivers.Task, started bool) {
	switch {
	case dt.Standby == nil:
		t.unsaved = t.unsaved || t.rec.State.GetStandby() != nil
		t.standby, t.rec.State.Standby = standbyState{}, nil
	case started:
		t.standby = standbyState{pageOutAt: time.Now().Add(pageOutPeriod), warming: true}
	case t.standby.pageOutAt.IsZero():
		t.standby.pageOutAt = time.Now().Add(pageOutDelay)
	}
}

// pageOut pages out a task on standby: all of it at first, and later whenever it exceeds its grant.
// Any request interrupts it, so that waking the task does not wait.
func (t *task) pageOut(ctx context.Context, wakes uint64) {
	if t.standby.warming {
		t.standby.warming = false
		t.updateAndWake(func() { t.outdated = true })
		return
	}
	d, _ := t.driver()
	pager, ok := drivers.As[drivers.Pager](d, drivers.CapStandby)
	dt, _ := t.build()
	if t.standby.pageOutAt = time.Now().Add(pageOutPeriod); !ok || dt.Standby == nil {
		return
	}
	keep := uint64(0)
	if dt.Standby.SwapBytes == 0 {
		keep = math.MaxUint64
	} else if t.standby.pagedOut {
		keep = dt.Standby.MemoryBytes
	}
	opCtx, release := t.interruptible(ctx, wakes, false)
	defer release()
	r, err := t.m.pageOut(opCtx, pager, dt.ID, keep)
	if opCtx.Err() != nil {
		t.standby.pageOutAt = time.Now().Add(pageOutDelay)
		return
	}
	t.standby.pagedOut = err == nil
	t.recordResidency(r, err)
}

// pageOut calls the driver once it is the task's turn.
func (m *Manager) pageOut(ctx context.Context, pager drivers.Pager, id string, keep uint64) (drivers.Residency, error) {
	select {
	case m.pagingOut <- struct{}{}:
		defer func() { <-m.pagingOut }()
	case <-ctx.Done():
		return drivers.Residency{}, ctx.Err()
	}
	ctx, cancel := context.WithTimeout(ctx, pageOutTimeout)
	defer cancel()
	return pager.PageOut(ctx, id, keep)
}

// recordResidency reports where the task's memory is. Reports are replicated, so small changes are
// left out.
func (t *task) recordResidency(r drivers.Residency, err error) {
	before, after := t.rec.State.GetStandby(), &berthv1.TaskStandby{ResidentBytes: r.ResidentBytes, SwappedBytes: r.SwappedBytes}
	if err != nil {
		after.Error = err.Error()
	}
	const minChange = 4 << 20
	low, high := min(before.GetResidentBytes(), r.ResidentBytes), max(before.GetResidentBytes(), r.ResidentBytes)
	if before == nil || before.GetError() != after.GetError() || high-low > max(minChange, low/2) {
		t.rec.State.Standby = after
		t.publish(false)
	}
}

// resetLiveness makes the failing liveness checks of a woken allocation start over. Their failures
// were ignored on standby. The caller holds mu, and calls syncChecks next.
func (a *alloc) resetLiveness() {
	for key, rc := range a.monitor.checks {
		if isLiveness(rc.spec) && rc.state.Status == berthv1.CheckState_failing {
			rc.check.Stop()
			delete(a.monitor.checks, key)
		}
	}
}

// describeLimitChange returns the event for a change between two results of formatLimits.
func describeLimitChange(from, to string) (kind, message string) {
	if reduced, ok := strings.CutPrefix(to, standbyPrefix); ok {
		return "standby", "reduced to " + reduced
	}
	if strings.HasPrefix(from, standbyPrefix) {
		return "woken", "restored to " + to
	}
	return "limits changed", fmt.Sprintf("from %s to %s", from, to)
}
