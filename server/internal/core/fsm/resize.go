package fsm

import (
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
)

// resizeVersion is the log format version that added grant changes and the reason for a skipped
// scheduled run. An older server stops at such an entry instead of ignoring the new fields.
const resizeVersion = 3

// resize replaces an allocation's grant on its node with the grant for its new job version.
func (a *applier) resize(stored *berthv1.Alloc, c *berthv1.AllocChange) error {
	if !stored.Wanted() || stored.Terminal() {
		return problem.New(problem.Conflict, "alloc "+stored.GetId(), "the allocation has terminated or is stopping")
	}
	if c.GetAssignment().GetStopped() && !stored.Stopped() && !stored.Halted() {
		return problem.New(problem.Conflict, "alloc "+stored.GetId(), "the VM may still be running")
	}
	job, err := a.placeableJob(stored.GetNamespace(), stored.GetJob(), c.GetJobVersion())
	if err != nil {
		return err
	}
	if err := a.checkAttachments(job.GroupNamed(stored.GetGroup()), stored, c.GetAssignment().GetAttachments()); err != nil {
		return err
	}
	next := stored.ShallowCopy()
	next.Assignment, next.JobVersion, next.Incoming = c.GetAssignment(), c.GetJobVersion(), false
	volumes, err := a.bindVolumes(next, stored.GetAssignment())
	if err == nil {
		err = a.grants.swap(stored, c.GetAssignment())
	}
	if err == nil {
		a.recordClaims(volumes)
	}
	return err
}

// swap replaces an allocation's grant, and keeps the old one on error. Any increase is charged to
// the quota.
func (g *grants) swap(stored *berthv1.Alloc, to *berthv1.Assignment) error {
	usage, err := g.usage(stored.GetNodeId())
	if err != nil {
		return err
	}
	if err := scheduler.GrantInto(&g.scratch, to); err != nil {
		return problem.New(problem.Invalid, "assignment", "%w", err)
	}
	growth := scheduler.Growth(stored.GetAssignment(), to)
	if err := g.checkQuota(stored.GetNamespace(), &growth); err != nil {
		return err
	}
	old, err := scheduler.GrantOf(stored.GetAssignment())
	if err != nil {
		return problem.New(problem.Invalid, "assignment", "%w", err)
	}
	usage.Remove(&old)
	if err := g.take(usage, stored.GetNodeId(), &g.scratch); err != nil {
		usage.Force(&old)
		return err
	}
	g.quotas.Release(stored.GetNamespace(), stored.GetNodeId(), stored.GetAssignment())
	g.quotas.Hold(stored.GetNamespace(), stored.GetNodeId(), to)
	return nil
}
