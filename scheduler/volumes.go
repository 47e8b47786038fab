package scheduler

import (
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/topology"
)

// A volume constrains placement twice. Its presence on a node is a static check. A claim to
// write is part of the grant, like a static port, and is held until the allocation has exited.

// volumeReleased ends the text of a volume's shortfall.
const volumeReleased = " to be released by its writer"

func (g *Group) compileVolumes(job *berthv1.Job, group *berthv1.Group) {
	for _, request := range group.GetVolumes() {
		g.checks.volumes = append(g.checks.volumes, request.Grant(job.GetNamespace()))
	}
	g.writes = appendWriters(nil, g.checks.volumes...)
}

// appendWriters appends the claims that can conflict with others.
func appendWriters(claims []topology.VolumeClaim, grants ...*berthv1.VolumeGrant) []topology.VolumeClaim {
	for _, v := range grants {
		if v.GetAccess() != berthv1.AccessReadOnly {
			claims = append(claims, topology.VolumeClaim{Namespace: v.GetNamespace(), Name: v.GetName(), Exclusive: v.GetAccess() != berthv1.AccessShared})
		}
	}
	return claims
}

// VolumeRefuses returns why a node cannot serve a claim regardless of other claims, or "".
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

// lackingVolumes returns a shortfall for each of the group's claims that conflicts on a node.
func (g *Group) lackingVolumes(u *topology.Usage) (short []*berthv1.Shortfall) {
	for _, v := range g.checks.volumes {
		if c := appendWriters(nil, v); len(c) > 0 && !u.VolumeFree(c[0]) {
			short = append(short, &berthv1.Shortfall{Resource: topology.Volume, Cell: topology.NodeWide, Wanted: 1, Text: v.Describe() + volumeReleased})
		}
	}
	return short
}

// writesVolume reports whether an assignment writes to the volume of a shortfall.
func writesVolume(a *berthv1.Assignment, s *berthv1.Shortfall) bool {
	return slices.ContainsFunc(a.GetVolumes(), func(v *berthv1.VolumeGrant) bool {
		return v.GetAccess() != berthv1.AccessReadOnly && v.Describe()+volumeReleased == s.GetText()
	})
}

// volumeRemedies returns a remedy for each of the group's volumes that no node can serve.
func (r *run) volumeRemedies() (remedies []string) {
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
			remedies = append(remedies, claim.Describe()+" is not ready: berth volume status "+claim.GetName())
		case claim.GetNamespace() == "":
			remedies = append(remedies, "no node has "+claim.Describe()+": add it to host_volumes in an agent's configuration")
		default:
			remedies = append(remedies, "no node has "+claim.Describe()+": berth volume create -namespace "+claim.GetNamespace()+" "+claim.GetName())
		}
	}
	return remedies
}
