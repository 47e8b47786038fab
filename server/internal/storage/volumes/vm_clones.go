package volumes

import (
	"context"
	"crypto/rand"
	"strings"
	"time"

	"github.com/berthd/berth/internal/vm/vmkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// ReserveTemporary returns a name with which SnapshotVM takes a temporary snapshot. The leader deletes that snapshot
// once release was called or the server has stopped, and no clone needs it.
func (m *Manager) ReserveTemporary() (name string, release func()) {
	name = "clone-" + strings.ToLower(rand.Text()[:10])
	m.temporary.Store(name, true)
	return name, func() { m.temporary.Delete(name) }
}

func (m *Manager) isReserved(snapshot string) bool {
	_, reserved := m.temporary.Load(snapshot)
	return reserved
}

// dropTemporary begins the deletion of a temporary snapshot. It returns a positive delay if the volume has one.
func (m *Manager) dropTemporary(ctx context.Context, v *berthv1.Volume) (again time.Duration) {
	for _, s := range volumerules.VMSnapshotsOn(v) {
		if !s.GetVm().GetTemporary() {
			continue
		}
		if again = recheck; !m.isReserved(s.GetName()) && m.backoff(v, stepOperation) == 0 {
			// It is refused while a clone needs the volume.
			if _, err := m.begin(ctx, v, &berthv1.VolumeOperation{Action: berthv1.VolumeOperation_delete_snapshot, Name: s.GetName()}); err == nil {
				break
			}
		}
	}
	return again
}

// pendingClone returns the name of a volume that a new VM has yet to clone from a snapshot of v, or "".
func pendingClone(view *state.View, v *berthv1.Volume) string {
	if len(volumerules.VMSnapshotsOn(v)) == 0 {
		return ""
	}
	namespace := v.GetNamespace()
	pending := func(name string, spec *berthv1.VolumeSpec) bool {
		source, snapshot, _ := strings.Cut(spec.GetClone(), "@")
		return source == v.GetName() && volumerules.SnapshotOf(v, snapshot).GetVm() != nil && volumerules.Find(view, namespace, name) == nil
	}
	for r := range view.Resources(vmkind.VM.Name, namespace) {
		if r.GetDeleteTime() != nil || view.Job(namespace, r.GetName()) != nil {
			continue
		}
		for _, disk := range vmkind.VMResolved(r).GetDisks() {
			if name := r.GetName() + "." + disk.GetName(); pending(name, disk.GetVolume()) {
				return name
			}
		}
	}
	for job := range view.Jobs(namespace, "") {
		for _, g := range job.GetGroups() {
			for _, request := range g.GetVolumes() {
				if name := volumerules.GrantOf(request, namespace, 0).GetName(); !job.GetStopped() && pending(name, request.GetPerInstance()) {
					return name
				}
			}
		}
	}
	return ""
}
