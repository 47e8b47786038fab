// Package platform determines the virtual hardware that an agent may give a VM.
package platform

import (
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// Of returns Alloc.vm_platforms for an allocation of a group.
func Of(view *state.View, g *berthv1.Group, a *berthv1.Alloc) map[string]*berthv1.VMPlatform {
	all, previous := map[string]*berthv1.VMPlatform{}, view.Alloc(a.GetPreviousAlloc())
	for _, t := range g.GetTasks() {
		if t.HasVirtualCPUs() {
			all[t.GetName()] = &berthv1.VMPlatform{Previous: previous.VMHardware(t.GetName()).WithoutCPU()}
		}
	}
	return all
}
