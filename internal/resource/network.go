package resource

import berthv1 "github.com/berthd/berth/proto/berth/v1"

// Network is the kind "network".
var Network = &Kind[*berthv1.TenantNetwork]{
	Info: Info{
		Name: "network", Description: "A layer 2 network that spans nodes.",
		Scope: Namespaced, Since: 3, Read: "read", Write: "network", Controllers: []string{"network"},
		UsedBy: attached(func(a *berthv1.NetworkAttach) []string { return []string{a.GetNetwork()} }),
	},
	Example: &berthv1.TenantNetwork{Subnets: []string{"10.20.0.0/24", "fd20::/64"}},
}

// attached returns a UsedBy that collects names from a job's attach blocks.
func attached(names func(*berthv1.NetworkAttach) []string) func(*berthv1.Job) []string {
	return func(job *berthv1.Job) (all []string) {
		for _, g := range job.GetGroups() {
			for _, a := range g.GetNetwork().GetAttachments() {
				all = append(all, names(a)...)
			}
		}
		return all
	}
}
