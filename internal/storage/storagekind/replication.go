package storagekind

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/berthd/berth/internal/core/resource"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// PoolMirror is the kind "pool_mirror".
var PoolMirror = &resource.Kind[*berthv1.PoolMirror]{
	Info: resource.Info{
		Name: "pool_mirror", Description: "Lets the rbd storage pool of the same name replicate to a peer, and from it.",
		Scope: resource.Cluster, Since: 4, Read: "cluster-read", Write: "admin", Controllers: []string{"pool_mirror"}, Trusts: []string{"credentials/", "namespaces"},
	},
	Example: &berthv1.PoolMirror{Peer: "us", Namespaces: []string{"shop"}},
	Validate: func(m *berthv1.PoolMirror) error {
		if resource.CheckRegion(m.GetPeer()) != nil {
			return resource.Invalid("peer", "invalid region %.80q", m.GetPeer()).WithRemedy("use a region from berth peer list")
		}
		return cmp.Or(resource.MatchAll("namespaces", resource.TrustedNamespace, "default", m.GetNamespaces()...),
			resource.MatchAll("credentials", resource.ObjectRef, "default/ceph-peer", cmp.Or(m.GetCredentials(), "default/unset")))
	},
	Variables: resource.Credentials[*berthv1.PoolMirror],
	Admit:     admitPoolMirror,
	Columns: []resource.Column[*berthv1.PoolMirror]{
		{Title: "peer", Value: (*berthv1.PoolMirror).GetPeer},
		{Title: "namespaces", Value: func(m *berthv1.PoolMirror) string { return resource.Join(m.GetNamespaces()) }},
	},
	Details: []resource.Detail{{Title: "node", Field: "node"}},
}

func admitPoolMirror(a resource.Admission, m *berthv1.PoolMirror) error {
	if peer := a.Resource(a.Ref).GetSpec().GetFields()["peer"].GetStringValue(); peer != "" && peer != m.GetPeer() {
		return resource.Conflict("peer", "the pool is paired with region %s", peer).WithRemedy("delete the pool_mirror first")
	}
	rbdOf := func(name string) *berthv1.RBDPool {
		return StoragePool.Spec(a.Resource(StoragePool.Ref("", name))).GetRbd()
	}
	own := rbdOf(a.Ref.GetName())
	for r := range a.Resources(a.Ref.GetKind(), "") { // rbd-mirror has one peer for each Ceph pool
		other := rbdOf(r.GetName())
		shared := slices.ContainsFunc(own.GetMonitors(), func(m string) bool { return slices.Contains(other.GetMonitors(), m) })
		if !a.IsAdmitted(r) && (own.GetCeph() != "" && other.GetCeph() != "" || shared && own.GetPool() == other.GetPool()) {
			return resource.Conflict("name", "storage pool %s is in the same Ceph pool, and has a mirror", r.GetName())
		}
	}
	return nil
}

// Replication is the kind "replication".
var Replication = &resource.Kind[*berthv1.Replication]{
	Info: resource.Info{
		Name: "replication", Description: "Copies a VM or a volume to a second site on a schedule.",
		Scope: resource.Namespaced, Since: 4, Read: "read", Write: "storage", Controllers: []string{"replication"}, Persistent: true, Order: resource.AfterJobs,
		Health: func(r *berthv1.Resource) resource.Health {
			s := ReplicationStatus(r)
			return resource.Health{Failed: s.GetDiverged(), Summary: fmt.Sprintf("%s; the other site is %s", s.GetRole(), s.GetPeer())}
		},
		ExportNote: func(r *berthv1.Resource) string {
			if s := ReplicationStatus(r); s.GetRole() == berthv1.RoleStandby {
				return fmt.Sprintf("Replication %s/%s is a standby. Its data comes from region %s.", r.GetNamespace(), r.GetName(), s.GetPeer())
			}
			return ""
		},
	},
	Example: &berthv1.Replication{Vm: "db", Schedule: "@every 15m"},
	Validate: func(r *berthv1.Replication) error {
		switch {
		case (r.GetVm() == "") == (r.GetVolume() == ""):
			return resource.Invalid("vm", "a replication needs exactly one of vm and volume")
		case r.GetVm() != "" && !resource.VMName.MatchString(r.GetVm()):
			return resource.Invalid("vm", "invalid vm name %.80q", r.GetVm())
		case r.GetVm() == "" && !berthv1.ValidVolumeName(r.GetVolume()):
			return resource.Invalid("volume", "invalid volume name %.80q", r.GetVolume())
		case r.GetVm() == "" && r.GetConsistent():
			return resource.Invalid("consistent", "consistent applies only to a VM").WithRemedy("remove it; a mounted volume is always frozen")
		}
		return nil
	},
	Needs: func(r *berthv1.Replication) []resource.Need {
		if r.GetVm() != "" {
			return []resource.Need{{Capability: "submit", Field: "vm"}}
		}
		return nil
	},
	Admit: admitReplication,
	Columns: []resource.Column[*berthv1.Replication]{
		{Title: "of", Value: ReplicationSubject},
		{Title: "schedule", Value: (*berthv1.Replication).GetSchedule},
	},
	Details: []resource.Detail{{Title: "role", Field: "role"}, {Title: "peer", Field: "peer"}, {Title: "copy from", Field: "copy_time"}},
}

// ReplicationSubject returns "vm/NAME" or "volume/NAME".
func ReplicationSubject(r *berthv1.Replication) string {
	if r.GetVm() != "" {
		return "vm/" + r.GetVm()
	}
	return "volume/" + r.GetVolume()
}

// ReplicationStatus returns a copy of the details in the status of a replication, which may be nil.
func ReplicationStatus(r *berthv1.Resource) *berthv1.ReplicationStatus {
	return resource.Details(r, &berthv1.ReplicationStatus{})
}

func admitReplication(a resource.Admission, spec *berthv1.Replication) error {
	subject := ReplicationSubject(spec)
	for r := range a.Resources(a.Ref.GetKind(), a.Ref.GetNamespace()) {
		switch other := ReplicationSubject((&resource.Kind[*berthv1.Replication]{}).Spec(r)); {
		case a.IsAdmitted(r) && other != subject:
			return resource.Conflict("spec", "the replication copies %s, which cannot change", other).WithRemedy("create another replication")
		case !a.IsAdmitted(r) && other == subject:
			return resource.Conflict("spec", "%s already copies %s", a.Describe(r), subject)
		}
	}
	return nil
}
