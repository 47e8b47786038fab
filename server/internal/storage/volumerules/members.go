package volumerules

import (
	"fmt"
	"slices"
	"strings"

	"github.com/berthd/berth/internal/packs/packkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// memberGroup returns the group that has the volumes PREFIX-INDEX, in the job INSTALLATION or else PREFIX. Both may be nil.
func memberGroup(view *state.View, namespace, installation, prefix string) (*berthv1.Job, *berthv1.Group) {
	isData := func(v *berthv1.VolumeRequest) bool {
		return v.GetPerInstance() != nil && v.Grant(namespace).GetName() == prefix
	}
	for _, job := range []*berthv1.Job{view.Job(namespace, installation), view.Job(namespace, prefix)} {
		for _, g := range job.GetGroups() {
			if slices.ContainsFunc(g.GetVolumes(), isData) {
				return job, g
			}
		}
	}
	return nil, nil
}

// ReadyMembers returns the sorted indexes of an installation's ready instances that have the volumes PREFIX-INDEX, and the
// number of such instances that their job declares. An instance without a service is never ready.
func ReadyMembers(view *state.View, namespace, installation, prefix string) (ready []uint32, count uint32) {
	job, g := memberGroup(view, namespace, installation, prefix)
	if g == nil {
		return nil, 0
	}
	for a := range view.AllocsByJob(job.GetNamespace(), job.GetName()) {
		instances := slices.Collect(view.ServicesOfAlloc(a.GetId()))
		if a.GetGroup() == g.GetName() && slices.ContainsFunc(instances, (*berthv1.ServiceInstance).GetReady) &&
			!slices.ContainsFunc(instances, func(i *berthv1.ServiceInstance) bool { return !i.GetReady() && !i.LacksOnlyRole() }) {
			ready = append(ready, a.GetIndex())
		}
	}
	slices.Sort(ready)
	return slices.Compact(ready), g.GetCount()
}

// Lags reports whether a volume belongs to a replicated store's member that is not ready while another is. Its
// backup would be the store's newest, but lack the newest data.
func Lags(view *state.View, v *berthv1.Volume) bool {
	prefix := strings.TrimRight(v.GetName(), "0123456789")
	for r := range view.Resources(packkind.Pack.Name, v.GetNamespace()) {
		if packkind.Pack.Spec(r).GetRefuseRevert()[prefix] != "" {
			ready, _ := ReadyMembers(view, r.GetNamespace(), r.GetName(), strings.TrimSuffix(prefix, "-"))
			return len(ready) > 0 && !slices.ContainsFunc(ready, func(i uint32) bool { return fmt.Sprint(prefix, i) == v.GetName() })
		}
	}
	return false
}
