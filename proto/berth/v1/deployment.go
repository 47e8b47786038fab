package berthv1

import (
	"slices"

	"google.golang.org/protobuf/proto"
)

// Active reports whether the deployment is running or paused.
func (d *Deployment) Active() bool {
	return d != nil && (d.GetStatus() == Deployment_running || d.GetStatus() == Deployment_paused)
}

// GroupNamed returns a group's progress, or nil if the deployment does not include it.
func (d *Deployment) GroupNamed(name string) *DeploymentGroup {
	for _, g := range d.GetGroups() {
		if g.GetGroup() == name {
			return g
		}
	}
	return nil
}

// GroupNamed returns the job's group with the name, or nil.
func (x *Job) GroupNamed(name string) *Group {
	for _, g := range x.GetGroups() {
		if g.GetName() == name {
			return g
		}
	}
	return nil
}

// SameHealth reports whether an instance's health carries over to another version of the group,
// because both have the same health criteria and configuration.
func (g *Group) SameHealth(other *Group) bool {
	if g.GetUpdate().GetHealth() != other.GetUpdate().GetHealth() || (g.GetUpdate() == nil) != (other.GetUpdate() == nil) {
		return false
	}
	if !slices.EqualFunc(g.GetTasks(), other.GetTasks(), func(a, b *Task) bool {
		return proto.Equal(a.GetResources(), b.GetResources()) && !a.NeedsRestart(b)
	}) {
		return false
	}
	return slices.EqualFunc(g.GetServices(), other.GetServices(), func(a, b *Service) bool {
		return a.GetName() == b.GetName() && a.GetPort() == b.GetPort() &&
			slices.EqualFunc(a.GetChecks(), b.GetChecks(), func(x, y *Check) bool { return proto.Equal(x, y) })
	})
}
