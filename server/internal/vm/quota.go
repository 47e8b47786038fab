package vm

import (
	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/vm/vmkind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/security/projectpolicy"
	"github.com/berthd/berth/server/internal/workload/owned"
)

// tally is what the earlier VMs of a request will add to quotas and pools.
type tally struct {
	// volumes are new or larger.
	volumes []*berthv1.Volume
	// use is keyed by namespace.
	use map[string]scheduler.Use
}

func tallyOf(w *feature.Write) *tally {
	t, ok := w.Tally[vmkind.VM.Name].(*tally)
	if !ok {
		t = &tally{use: map[string]scheduler.Use{}}
		if w.Tally != nil {
			w.Tally[vmkind.VM.Name] = t
		}
	}
	return t
}

// use returns the quota that the VM needs. off is set if it is stopped.
func (d definition) use(view *state.View, off bool) (u scheduler.Use) {
	if job, err := owned.Admit(view, d.r, d.job()); err == nil {
		if g, err := scheduler.Compile(job, job.GetGroups()[0]); err == nil {
			u = g.LeastUse()
		}
	}
	if off {
		u.CPUMilli, u.MemoryMiB, u.DevicesMilli = 0, 0, nil
	}
	return u
}

// checkQuota refuses a VM whose growth exceeds the namespace's quota. VMs that are not placed yet count as used,
// and so do the earlier ones of the same request.
func checkQuota(w *feature.Write, d definition) error {
	view, name := w.View, d.r.GetNamespace()
	quota := projectpolicy.Of(view, name).Quota()
	if quota == nil || view.Namespace(name).GetBorrow() { // only the scheduler knows what can be borrowed
		return nil
	}
	var ledger scheduler.Ledger
	ledger.Open(name, quota, func(yield func(string, *berthv1.Assignment) bool) {})
	placed := map[string]bool{}
	for job := range view.Jobs(name, "") {
		for row := range view.AllocRowsByJob(name, job.GetName()) {
			if row.HoldsGrant() && view.Node(row.NodeID()) != nil {
				ledger.Hold(name, row.NodeID(), row.Assignment())
				placed[job.GetName()] = true
			}
		}
	}
	for r := range view.Resources(vmkind.VM.Name, name) {
		if !placed[r.GetName()] && r.GetDeleteTime() == nil {
			other := load(r)
			ledger.HoldUse(name, "", new(other.use(view, other.startsStopped())))
		}
	}
	earlier := tallyOf(w).use[name]
	ledger.HoldUse(name, "", &earlier)
	old, a := load(w.Stored), d.alloc(view)
	wasOff := a != nil && a.PoweredOff() || a == nil && old.startsStopped()
	off := d.spec.GetPower() == berthv1.VMStopped || a == nil && d.startsStopped() || wasOff && a != nil && d.spec.GetPower() == ""
	if off && wasOff && !proto.Equal(d.resources(), old.resources()) {
		running := d.use(view, false)
		running.DiskMiB, running.Allocs = 0, 0 // it holds these already
		if reason := ledger.OverUse(name, &running); reason != "" {
			w.Warn("the VM cannot start with this size now: %s", reason)
		}
	}
	more := d.use(view, off)
	if w.Stored != nil {
		held := old.use(view, wasOff)
		less := func(n, by uint64) uint64 { return n - min(n, by) }
		more.CPUMilli, more.MemoryMiB, more.DiskMiB, more.Allocs = less(more.CPUMilli, held.CPUMilli), less(more.MemoryMiB, held.MemoryMiB), 0, 0
		for kind, n := range more.DevicesMilli {
			more.DevicesMilli[kind] = less(n, held.DevicesMilli[kind])
		}
	}
	if reason := ledger.OverUse(name, &more); reason != "" {
		return problem.New(problem.Exhausted, "size", "%s", reason).WithRemedy("choose a smaller size, stop other VMs or jobs, or ask an operator to raise the quota")
	}
	earlier.Add(more)
	tallyOf(w).use[name] = earlier
	return nil
}
