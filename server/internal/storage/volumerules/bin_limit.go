package volumerules

import (
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/storage/footprint"
)

// MaxDeleted limits the volumes in a namespace's recycle bin and, separately, its footprint.DefinitionOnly records.
const MaxDeleted = 1000

// CheckBinLimit returns an error if the recycle bin cannot hold another record like v.
func CheckBinLimit(s State, v *berthv1.Volume) error {
	switch {
	case s.RecycledCount(v.GetNamespace(), footprint.DefinitionOnly(v)) < MaxDeleted:
		return nil
	case footprint.DefinitionOnly(v):
		return problem.New(problem.Exhausted, "name", "the recycle bin of namespace %q has reached its limit of %d VMs without volumes", v.GetNamespace(), MaxDeleted).
			WithRemedy("remove some with %s", problem.Command("berth recycle delete"))
	}
	return problem.New(problem.Exhausted, "purge", "the recycle bin of namespace %q has reached its limit of %d volumes", v.GetNamespace(), MaxDeleted).
		WithRemedy("use %s, or remove volumes from the recycle bin", problem.Flag("purge"))
}

// maxRecycledInstances limits the volumes of instances in a namespace's recycle bin, which accepts them all.
const maxRecycledInstances = 10000

// CheckInstanceBinLimit returns an error if a namespace must not get more instances with persistent disks.
func CheckInstanceBinLimit(s State, namespace string) error {
	count := 0
	for v := range s.InstanceVolumes(namespace) {
		if Deleted(v) {
			count++
		}
	}
	if count < maxRecycledInstances {
		return nil
	}
	return problem.New(problem.Exhausted, "namespace", "the recycle bin of namespace %q has reached its limit of %d disks of jobs", namespace, maxRecycledInstances).
		WithRemedy("remove some with %s, and set %s in groups whose disks are disposable", problem.Command("berth recycle delete"), problem.Attribute("ephemeral", true))
}
