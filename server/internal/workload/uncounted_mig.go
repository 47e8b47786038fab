package workload

import (
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/security/projectpolicy"
)

// findUncountedMIG lists the allocations whose MIG instances are missing from their namespace's use of GPUs.
func findUncountedMIG(r *feature.Report) {
	uncounted := func(d *berthv1.DeviceGrant) bool { return d.GetKind() == "mig" && d.GetGpuMilli() == 0 }
	for _, g := range r.LiveGroups() {
		if projectpolicy.Of(r.View, g.Job.GetNamespace()).Quota().GetDevicesMilli()["gpu"] == 0 || !slices.ContainsFunc(g.Group.GetTasks(), requestsMIG) {
			continue
		}
		for a := range g.Allocs() {
			if slices.ContainsFunc(a.Assignment().GetTasks(), func(t *berthv1.TaskGrant) bool { return slices.ContainsFunc(t.GetDevices(), uncounted) }) {
				r.Add(g.Problem("uncounted-mig", "holds MIG instances that the quota of GPUs does not count", "an earlier release granted them",
					feature.Command("alloc stop", a.Namespace(), a.ID().String())))
				break
			}
		}
	}
}

func requestsMIG(t *berthv1.Task) bool {
	return slices.ContainsFunc(t.GetResources().GetDevices(), func(d *berthv1.DeviceAsk) bool { return d.GetKind() == "mig" })
}
