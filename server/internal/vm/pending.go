package vm

import (
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/vm/vmkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/plan"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/workload/owned"
)

// Pending returns the jobs that the controller has yet to write for stored VMs, with their volumes as they will be.
func Pending(view *state.View) (h plan.Hypothesis) {
	for r := range view.Resources(vmkind.VM.Name, "") {
		if r.GetDeleteTime() != nil || !isPending(r) && view.Job(r.GetNamespace(), r.GetName()) != nil {
			continue
		}
		d := load(r)
		job, err := owned.Admit(view, r, d.job())
		if err != nil { // the VM cannot start, and its status has the reason
			continue
		}
		volumes, err := d.planVolumes(&withVolumes{View: view})
		if err != nil {
			continue
		}
		for _, disk := range d.resolved.GetDisks() {
			if v := d.volume(view, disk.GetName()); v.GetStatus() == berthv1.Volume_creating && v != nil {
				volumes = append(volumes, v)
			}
		}
		h.Jobs, h.Volumes = append(h.Jobs, job), append(h.Volumes, asReady(volumes)...)
	}
	return h
}

// asReady returns copies of volumes whose creation has finished.
func asReady(volumes []*berthv1.Volume) (ready []*berthv1.Volume) {
	for _, v := range volumes {
		v = proto.CloneOf(v)
		v.Status, v.State.AwaitsUpload = berthv1.Volume_ready, false
		ready = append(ready, v)
	}
	return ready
}

// restores reports whether a disk of the VM comes from a backup, the recycle bin or another site.
func (d definition) restores() bool {
	return slices.ContainsFunc(d.resolved.GetDisks(), func(disk *berthv1.VMOwnedDisk) bool {
		return disk.GetRecycledId() != "" || disk.GetVolume().GetRestore() != ""
	})
}
