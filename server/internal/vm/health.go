package vm

import (
	"context"
	"slices"
	"time"

	"github.com/berthd/berth/internal/storage/persist"
	"github.com/berthd/berth/internal/vm/vmkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
)

// changeGrace is how long a VM may take to be created, started, stopped or updated. Its job reports faults meanwhile.
const changeGrace = 30 * time.Minute

const (
	// abandonedAfter is how long an import may have no client.
	abandonedAfter = 15 * time.Minute
	// stalledAfter is how long an upload may make no progress, as while a node zeroes or verifies a large disk.
	stalledAfter = 2 * time.Hour
)

func (s *service) health(_ context.Context, r *feature.Report) {
	r.Unready(vmkind.VM.About(), func(res *berthv1.Resource, p *feature.Problem) {
		p.NextStep = feature.Command("vm status", p.Namespace, p.Name)
		switch text(res.GetStatus().GetDetails(), "state") {
		case berthv1.VMFailed:
			p.Summary = "has failed"
		case berthv1.VMUnknown:
			p.Summary, p.Critical, p.Settling = "has an unknown state", true, false
		case berthv1.VMWaiting:
			p.Summary, p.Critical = "is waiting for a host", true
		case berthv1.VMRestoring:
			p.Summary, p.Settling = "is being restored", false
		case berthv1.VMImporting:
			judgeImport(r, s.uploads.progress(r.View, load(res)), p)
		default:
			p.Settling = p.Settling || r.Within(p.Since, changeGrace) || r.Within(res.GetCreateTime().AsTime(), changeGrace)
		}
	})
}

// judgeImport reports an import only if it has stopped making progress.
func judgeImport(r *feature.Report, progress *berthv1.VMImportProgress, p *feature.Problem) {
	limit := abandonedAfter
	p.Summary, p.Cause = "has an abandoned import", "no client is uploading its disks; repeat berth vm import, or delete the VM"
	if progress.GetConnected() {
		limit, p.Summary, p.Cause = stalledAfter, "has a stalled import", "the upload makes no progress; check the source and the pool, and repeat berth vm import"
	}
	p.Since = progress.GetUpdateTime().AsTime()
	p.Settling = r.Within(p.Since, limit) || r.Leading < limit
}

// findRootVMs reports the VMs whose agents have found that an earlier release started them as root.
func findRootVMs(r *feature.Report) {
	for _, g := range r.LiveGroups() {
		if !slices.ContainsFunc(g.Group.GetTasks(), (*berthv1.Task).HasVirtualCPUs) {
			continue
		}
		for a := range g.Allocs() {
			if slices.ContainsFunc(a.Alloc().GetTasks(), func(t *berthv1.TaskState) bool { return t.GetHardware().GetStartedAsRoot() }) {
				r.Add(g.Problem("vm-root", "runs a VM's QEMU or its helpers as the node's root", "an earlier release started it; a live migration also corrects that",
					feature.Command("alloc restart", a.Namespace(), a.ID().String())))
				break
			}
		}
	}
}

// findExposedDisks reports the allocations in which an earlier release has left a VM's directory within the reach of tasks.
func findExposedDisks(r *feature.Report) {
	for _, g := range r.LiveGroups() {
		if !persist.WritesFiles(g.Group) || !mayHoldVMDisks(r, g) {
			continue
		}
		for a := range g.Allocs() {
			if feature.PlacedOnOldAgent(r.View.Node(a.NodeID()), a.Alloc()) {
				r.Add(g.Problem("vm-directory", "has tasks that can change a VM's directory, and thereby the node's files", "an earlier release created the allocation",
					feature.Command("alloc stop", a.Namespace(), a.ID().String())))
				break
			}
		}
	}
}

// mayHoldVMDisks reports whether a group has a VM, or a sticky disk that the VM of an earlier version may have used.
func mayHoldVMDisks(r *feature.Report, g feature.LiveGroup) bool {
	hadVM := func(job *berthv1.Job) bool {
		return job.GetVersion() < g.Job.GetVersion() && persist.HasVM(job.GroupNamed(g.Group.GetName()))
	}
	return persist.HasVM(g.Group) ||
		g.Group.GetStateful().GetStickyDisk() && slices.ContainsFunc(r.View.JobVersions(g.Job.GetNamespace(), g.Job.GetName()), hadVM)
}
