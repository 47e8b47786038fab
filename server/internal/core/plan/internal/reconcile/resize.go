package reconcile

import (
	"fmt"
	"slices"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// A driver with the update capability can change the limits (CPU, memory, processes) and the live
// config fields of a running task. Reconcile treats this as a replacement (Ask.Resizes), with the
// same pacing and budget. The plan loop first tries to grant the new size on the same node. If
// that fits, it changes the allocation's grant; otherwise it replaces the allocation.

// capabilityUpdate is the driver capability to change the limits of a running task.
const capabilityUpdate = "update"

// withoutLimits clears, in place, the fields of a group that may change while its tasks run.
// jobspec.Live decides whether a given change is possible. Hugepages cannot change, because tasks
// map them at startup.
func withoutLimits(g *berthv1.Group) *berthv1.Group {
	for _, t := range g.GetTasks() {
		t.Config = nil
		r := t.GetResources()
		if r == nil {
			r = &berthv1.Resources{}
			t.Resources = r
		}
		r.Devices = nil
		r.CpuMilli, r.Cores, r.MemoryMib, r.MemoryMaxMib, r.Pids = 0, 0, 0, 0, 0
		if r.GetCoreUnit() == "" {
			r.CoreUnit = "core"
		}
	}
	return g
}

// resizeObstacle returns why an allocation cannot be resized regardless of free capacity, or "".
func (r *reconciler) resizeObstacle(g *group, a *berthv1.Alloc) string {
	if r.isGang(g) {
		return "a gang is replaced as a whole"
	}
	if g.spec.GetBestEffort() {
		return "best-effort work is not resized"
	}
	old, node := r.Version(a.GetJobVersion()).GroupNamed(g.spec.GetName()), r.Node(a.GetNodeId())
	for i, t := range g.spec.GetTasks() {
		o := old.GetTasks()[i]
		restarts := restartable(r.Job, o, t)
		if restarts {
			if reason := r.restartObstacle(a, t); reason != "" {
				return reason
			}
		}
		if proto.Equal(t.GetResources(), o.GetResources()) && (restarts || proto.Equal(t.GetConfig(), o.GetConfig())) {
			continue
		}
		if !driverCan(node, t.GetDriver(), capabilityUpdate) {
			return fmt.Sprintf("driver %s on %s cannot change the limits of a running task", t.GetDriver(), node.GetName())
		}
	}
	return ""
}

// successor returns the ask that replaces or resizes a running allocation.
func (r *reconciler) successor(g *group, a *berthv1.Alloc) Ask {
	return Ask{Index: a.GetIndex(), Previous: a, Replaces: true, Resizes: !r.draining(a) && r.updateOf(g, a) == resized}
}

// keptVolumes returns a group's volume blocks, except those of VM disks that the other version
// of the group lacks. Such a disk is attached or detached while the VM runs.
func keptVolumes(g, other *berthv1.Group) []*berthv1.VolumeRequest {
	return slices.DeleteFunc(slices.Clone(g.GetVolumes()), func(v *berthv1.VolumeRequest) bool {
		isDisk := func(t *berthv1.Task) bool {
			return slices.ContainsFunc(t.VMVolumes(), func(d berthv1.VolumeDisk) bool { return d.Volume == v.GetName() })
		}
		return slices.ContainsFunc(g.GetTasks(), isDisk) && !slices.ContainsFunc(other.GetVolumes(), func(o *berthv1.VolumeRequest) bool {
			return o.GetName() == v.GetName() || o.Grant("").GetName() == v.Grant("").GetName()
		})
	})
}
