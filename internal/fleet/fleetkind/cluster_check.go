package fleetkind

import (
	"cmp"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/core/resource"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// The values of ClusterCheckStatus.State.
const (
	CheckWaiting    = "waiting"
	CheckRunning    = "running"
	CheckPassed     = "passed"
	CheckFailed     = "failed"
	CheckIncomplete = "incomplete"
)

const clusterCheckKind = "cluster_check"

// ClusterCheck is the kind "cluster_check".
var ClusterCheck = &resource.Kind[*berthv1.ClusterCheck]{
	Info: resource.Info{
		Name: clusterCheckKind, Description: "A run that tests hosts, their network, pools and backups, and its report.",
		Scope: resource.Cluster, Since: 5, Read: "cluster-read", Write: "cluster-write", Controllers: []string{clusterCheckKind}, OneTime: true,
	},
	Example:  &berthv1.ClusterCheck{Pool: "gpu"},
	Validate: func(s *berthv1.ClusterCheck) error { return checkNodeNames("nodes", s.GetNodes()) },
	Admit:    admitClusterCheck,
	Needs: func(*berthv1.ClusterCheck) []resource.Need {
		return []resource.Need{{Capability: "node-write", Field: "nodes"}} // its jobs also run on ineligible nodes
	},
	Columns: []resource.Column[*berthv1.ClusterCheck]{
		{Title: "nodes", Value: func(s *berthv1.ClusterCheck) string { return cmp.Or(resource.Join(s.GetNodes()), "all") }},
		{Title: "pool", Value: func(s *berthv1.ClusterCheck) string { return cmp.Or(s.GetPool(), "all") }},
	},
	Details: []resource.Detail{{Title: "result", Field: "state"}},
}

// CheckStatus returns the report of a cluster check, which may be nil.
func CheckStatus(r *berthv1.Resource) *berthv1.ClusterCheckStatus {
	status := &berthv1.ClusterCheckStatus{State: CheckWaiting}
	if details := r.GetStatus().GetDetails(); details != nil {
		resource.DecodeStored(details, status)
	}
	return status
}

// admitClusterCheck refuses every change, because the report describes the stored selection.
func admitClusterCheck(a resource.Admission, s *berthv1.ClusterCheck) error {
	stored, old := a.Resource(a.Ref), &berthv1.ClusterCheck{}
	if stored == nil {
		return nil
	}
	if resource.DecodeStored(stored.GetSpec(), old); !proto.Equal(old, s) {
		return resource.Conflict("spec", "cluster check %q runs only once, and cannot change", a.Ref.GetName()).WithRemedy("use another name")
	}
	return nil
}
