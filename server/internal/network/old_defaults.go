package network

import (
	"cmp"
	"slices"
	"strings"

	"github.com/berthd/berth/internal/security/securitykind"
	"github.com/berthd/berth/internal/vm/vmkind"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/feature"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/security/projectpolicy"
)

// findOpenNetworks lists the workloads that reach more than they would if they were submitted today.
func findOpenNetworks(r *feature.Report) {
	for _, g := range r.LiveGroups() {
		kind, _, _ := strings.Cut(g.Job.GetOwner(), "/")
		if kind != "" && kind != vmkind.VM.Name { // it runs Berth's own program
			continue
		}
		if g.Group.BehindNAT() && hasUserModeNetwork(r.View, g) {
			r.Add(g.Problem("user-network", "is on QEMU's user-mode network", "the guest reaches its node's loopback address", restart(g.Job)))
		}
		if refusal := missingGrant(r.View, g); refusal != nil {
			r.Add(g.Problem("network-grant", "uses a network without a grant", refusal.Reason, refusal.Remedy))
		} else if g.Group.GetNetwork() == nil && g.Group.HasContainers() && g.Group.UsesHostNetwork() {
			r.Add(g.Problem("host-network", "runs containers in the host's network by default", "they reach the node's loopback address",
				`add network { mode = "bridge" } with its ports, or mode = "host", and run: `+feature.Command("job run", g.Job.GetNamespace(), "FILE")))
		}
		if g.ByTenant() {
			checkEgress(r, g)
		}
	}
}

// missingGrant returns why the limits refuse the network of a tenant's group, or nil. An operator's resubmission
// keeps that network, and grants nothing.
func missingGrant(view *state.View, g feature.LiveGroup) *problem.Error {
	namespace := g.Job.GetNamespace()
	rights := securitykind.NetworkRights{Limits: projectpolicy.Of(view, namespace).Limits(projectpolicy.Tenant), Tenant: true}
	if err := rights.Check(&berthv1.Job{Namespace: namespace, Groups: []*berthv1.Group{g.Group}}, nil); err != nil && g.EverSubmittedByTenant() {
		return problem.From(feature.FirstCause(err))
	}
	return nil
}

// findSharedBridges lists the allocations that still reach another namespace's over a node's bridge. The bridge
// exempts those that an earlier release attached, so that an upgrade cuts no connection.
func findSharedBridges(r *feature.Report) {
	type member struct {
		group feature.LiveGroup
		alloc *state.AllocRow
	}
	var exempt []member
	first, shared := map[string]string{}, map[string]bool{} // by node: the first namespace, and whether there is another
	for _, g := range r.LiveGroups() {
		if g.Group.NetworkMode() != berthv1.NetworkBridge || g.Group.GetEnforceEgress() {
			continue
		}
		for a := range g.Allocs() {
			if node := a.NodeID(); feature.SetUpByOldAgent(r.View.Node(node), a.Alloc()) {
				exempt, first[node] = append(exempt, member{g, a}), cmp.Or(first[node], a.Namespace())
				shared[node] = shared[node] || first[node] != a.Namespace()
			}
		}
	}
	for _, m := range exempt {
		if shared[m.alloc.NodeID()] {
			r.Add(m.group.Problem("shared-bridge", "is not separated from other namespaces on its node's bridge", "an earlier release attached it",
				feature.Command("alloc stop", m.alloc.Namespace(), m.alloc.ID().String())))
		}
	}
}

func checkEgress(r *feature.Report, g feature.LiveGroup) {
	resubmit := "as a tenant, or in a project: " + feature.Command("job run", g.Job.GetNamespace(), "FILE")
	if securitykind.NeedsEgress(g.Group) && !g.Group.GetEnforceEgress() {
		if g.Job.GetOwner() != "" {
			resubmit = restart(g.Job)
		}
		r.Add(g.Problem("egress", "is not subject to the egress policy", "it reaches the nodes and the management network", resubmit))
	}
}

// hasUserModeNetwork reports whether a VM runs without the NAT router that its node can give it. A router has an address.
func hasUserModeNetwork(view *state.View, g feature.LiveGroup) bool {
	for row := range g.Allocs() {
		if row.PoweredOff() || view.Node(row.NodeID()).GetAttributes()[berthv1.NetworkAttribute(berthv1.NetworkBridge)] != berthv1.NetworkReady {
			continue
		}
		if slices.ContainsFunc(row.Alloc().GetTasks(), func(t *berthv1.TaskState) bool {
			return t.GetPhase() == berthv1.TaskState_started && len(t.GetAddresses()) == 0
		}) {
			return true
		}
	}
	return false
}

// restart returns the commands that replace a VM's QEMU process.
func restart(job *berthv1.Job) string {
	return feature.Command("vm stop", job.GetNamespace(), job.GetName()) + " && " + feature.Command("vm start", job.GetNamespace(), job.GetName())
}
