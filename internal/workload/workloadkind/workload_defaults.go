package workloadkind

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/core/resource"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// firstAssignedPort is the lowest number for a port without one, in a group that joins the default network.
const firstAssignedPort = 20000

// WorkloadDefaults is the kind "workload_defaults".
var WorkloadDefaults = &resource.Kind[*berthv1.WorkloadDefaults]{
	Info: resource.Info{
		Name: "workload_defaults", Description: "The network of the namespace's new workloads, and the backup policy of its data.",
		Scope: resource.Namespaced, FixedName: "default", Since: 4, Read: "read", Write: "network",
	},
	Example: &berthv1.WorkloadDefaults{Network: "shop"},
	Validate: func(d *berthv1.WorkloadDefaults) error {
		if d.GetNetwork() == "" && len(d.GetSecurityGroups()) > 0 {
			return resource.Invalid("security_groups", "security_groups has no effect without network")
		}
		if keep := d.GetKeepDeletedVmBackups(); keep != nil && keep.AsDuration() < time.Hour {
			return resource.Invalid("keep_deleted_vm_backups", "the retention is less than 1h").WithRemedy(`use a duration such as "720h", or omit it to keep the backups`)
		}
		return cmp.Or(resource.CheckOptionalName("network", d.GetNetwork()), resource.CheckNames("security_groups", 16, d.GetSecurityGroups()...),
			resource.CheckOptionalName("backup.target", d.GetBackup().GetTarget()))
	},
	Needs: func(d *berthv1.WorkloadDefaults) []resource.Need {
		if d.GetBackup() != nil {
			return []resource.Need{{Capability: "storage", Field: "backup"}}
		} else if d.GetKeepDeletedVmBackups() != nil {
			return []resource.Need{{Capability: "storage", Field: "keep_deleted_vm_backups"}}
		}
		return nil
	},
	Refs: func(d *berthv1.WorkloadDefaults) []resource.Ref {
		target := d.GetBackup().GetTarget()
		if target == "default" && d.GetBackup().GetSchedule() == "" {
			target = "" // an opt-out is valid without a target
		}
		return slices.Concat(resource.RefsTo("network", d.GetNetwork()), resource.RefsTo("security_group", d.GetSecurityGroups()...), resource.RefsTo("backup_target", target))
	},
	Columns: []resource.Column[*berthv1.WorkloadDefaults]{
		{Title: "network", Value: (*berthv1.WorkloadDefaults).GetNetwork},
		{Title: "security groups", Value: func(d *berthv1.WorkloadDefaults) string { return resource.Join(d.GetSecurityGroups()) }},
		{Title: "backups", Value: func(d *berthv1.WorkloadDefaults) string { return d.GetBackup().GetSchedule() }},
	},
}

// DefaultsOf returns the workload defaults of a namespace, or nil. get returns a stored resource, or nil.
func DefaultsOf(get func(*berthv1.ResourceRef) *berthv1.Resource, namespace string) *berthv1.WorkloadDefaults {
	return WorkloadDefaults.Spec(get(WorkloadDefaults.Ref(namespace, WorkloadDefaults.FixedName)))
}

// CompleteJob returns a job as it was sent, on the default network of its namespace. A group that the stored
// job has outside it stays there, so that new defaults restart nothing. d and stored may be nil. It does
// not modify its arguments.
func CompleteJob(d *berthv1.WorkloadDefaults, sent, stored *berthv1.Job) (_ *berthv1.Job, warnings []string) {
	if d == nil || sent == nil {
		return sent, nil
	}
	job := proto.CloneOf(sent)
	for _, g := range job.GetGroups() {
		old := stored.GroupNamed(g.GetName())
		switch {
		case d.GetNetwork() == "" || choosesNetwork(g):
		case old != nil && len(old.GetNetwork().GetAttachments()) == 0:
			warnings = append(warnings, fmt.Sprintf("group %q stays outside the default network; to move it there, add attach %q {} to its network block", g.GetName(), d.GetNetwork()))
		default:
			for _, p := range g.GetNetwork().GetPorts() {
				if p.GetStatic() != 0 {
					warnings = append(warnings, fmt.Sprintf("group %q joins network %q, so port %q is not published on the node; use a load_balancer or a floating_ip for outside access",
						g.GetName(), d.GetNetwork(), p.GetName()))
				}
			}
			JoinDefaultNetwork(d, g)
		}
		if d.GetBackup() != nil {
			keepCopiedBackups(d.GetBackup(), g, old)
		}
	}
	return job, warnings
}

// choosesNetwork reports whether a group specifies how it is connected, or cannot join an overlay.
func choosesNetwork(g *berthv1.Group) bool {
	hasNICs := func(t *berthv1.Task) bool {
		config := t.GetConfig().GetFields()
		return t.HasNetworkStack() && (config["nic"] != nil || config["nics"] != nil)
	}
	return g.GetNetwork().GetMode() != "" || len(g.GetNetwork().GetAttachments()) > 0 || g.MetalTask() != nil || slices.ContainsFunc(g.GetTasks(), hasNICs)
}

// JoinDefaultNetwork attaches a group to the default network, and converts its ports of the node to ports on that network.
func JoinDefaultNetwork(d *berthv1.WorkloadDefaults, g *berthv1.Group) {
	n := cmp.Or(g.GetNetwork(), &berthv1.Network{})
	n.Attachments = []*berthv1.NetworkAttach{{
		Network: d.GetNetwork(), SecurityGroups: slices.Clone(d.GetSecurityGroups()), IngressMbit: n.GetIngressMbit(), EgressMbit: n.GetEgressMbit(),
	}}
	g.Network, n.Mode, n.IngressMbit, n.EgressMbit = n, "", 0, 0
	next := uint32(firstAssignedPort)
	for _, p := range n.GetPorts() {
		p.To, p.Static = cmp.Or(p.GetTo(), p.GetStatic()), 0
		if end := p.GetTo() + max(1, p.GetCount()); p.GetTo() < 2*firstAssignedPort {
			next = max(next, end)
		}
	}
	for _, p := range n.GetPorts() {
		if p.GetTo() == 0 {
			p.To, next = next, next+max(1, p.GetCount())
		}
	}
}

// keepCopiedBackups keeps the copies of a policy that were stored in per-instance volumes before feature level 5,
// because their removal would replace the group's allocations. old may be nil.
func keepCopiedBackups(policy *berthv1.BackupPolicy, g, old *berthv1.Group) {
	for _, v := range g.GetVolumes() {
		copied := func(o *berthv1.VolumeRequest) bool {
			return o.GetName() == v.GetName() && proto.Equal(o.GetPerInstance().GetBackup(), policy)
		}
		if spec := v.GetPerInstance(); spec != nil && spec.GetBackup() == nil && slices.ContainsFunc(old.GetVolumes(), copied) {
			spec.Backup = proto.CloneOf(policy)
		}
	}
}
