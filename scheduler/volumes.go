package scheduler

import (
	"fmt"
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// A volume constrains placement in two ways. The node must have the volume, which is a static
// check. A write claim is also part of the grant, like a static port, and is held until the
// allocation has exited.

func (g *Group) compileVolumes(job *berthv1.Job, group *berthv1.Group) {
	for _, request := range group.GetVolumes() {
		g.checks.volumes = append(g.checks.volumes, request.Grant(job.GetNamespace()))
	}
}

// VolumeRefuses returns the reason why a node cannot serve a claim, or "" if it can. It ignores
// conflicts with other claims.
func VolumeRefuses(n *berthv1.Node, claim *berthv1.VolumeGrant) string {
	switch v := n.Volume(claim.GetNamespace(), claim.GetName()); {
	case v == nil:
		return claim.Describe() + " is not on the node"
	case v.GetStatus() != berthv1.Volume_ready:
		return claim.Describe() + " has status " + v.GetStatus().String()
	case v.GetReadOnly() && claim.GetAccess() != berthv1.AccessReadOnly:
		return claim.Describe() + " is read-only"
	}
	return ""
}

// volumeRemedies returns a remedy for each of the group's volumes that no node can serve.
func (r *nodeFinder) volumeRemedies() (remedies []string) {
	for _, claim := range r.g.checks.volumes {
		var found *berthv1.Volume
		served := slices.ContainsFunc(r.f.nodes, func(n fleetNode) bool {
			v := n.node.Volume(claim.GetNamespace(), claim.GetName())
			if v != nil {
				found = v
			}
			return v != nil && VolumeRefuses(n.node, claim) == ""
		})
		switch {
		case served:
		case found.GetReadOnly() && found.GetStatus() == berthv1.Volume_ready:
			remedies = append(remedies, `set access = "read-only" for `+claim.Describe())
		case found != nil:
			remedies = append(remedies, claim.Describe()+" is not ready: run berth volume status "+claim.GetName())
		case claim.GetNamespace() == "":
			remedies = append(remedies, "no node has "+claim.Describe()+": add it to host_volumes in an agent's configuration")
		default:
			remedies = append(remedies, fmt.Sprintf("no node has %s: if it was deleted, run berth volume restore %[2]s; for an empty one, run berth volume create %[2]s -size SIZE",
				claim.Describe(), "-namespace "+claim.GetNamespace()+" "+claim.GetName()))
		}
	}
	return append(remedies, r.poolRemedies()...)
}
