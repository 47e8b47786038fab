package fsm

import (
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// setServices stores the service instances that an agent reports for an allocation. Duplicates and
// services that its group does not declare are dropped.
func (a *applier) setServices(alloc string, reported []*berthv1.ServiceInstance) {
	row := a.AllocRow(alloc)
	if !row.Exists() {
		return
	}
	declared := map[string]bool{}
	for _, g := range a.JobVersion(row.Namespace(), row.Job(), row.JobVersion()).GetGroups() {
		if g.GetName() == row.Group() {
			for _, s := range g.GetServices() {
				declared[s.GetName()] = true
			}
		}
	}
	var instances []*berthv1.ServiceInstance
	for _, i := range reported {
		if declared[i.GetService()] {
			declared[i.GetService()] = false
			instances = append(instances, i)
		}
	}
	a.SetServices(alloc, instances)
}
