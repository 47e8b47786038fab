package traffickind

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/berthd/berth/internal/core/resource"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Limits of a cluster's peerings. A cluster also enforces them on what its peers send.
const (
	MaxPeers         = 64
	MaxExports       = 256
	MaxGateways      = 64
	MaxFailover      = 8
	MaxPeerAddresses = 9 // of servers, and of a gateway
)

// AllPeers selects every peer of an exported service.
const AllPeers = "*"

// KindImport is the kind under which the resource table stores the services of peers. It is not a declared
// kind, so users cannot write them.
const KindImport = "imported_service"

// Peering is the kind "peering".
var Peering = &resource.Kind[*berthv1.Peering]{
	Info: resource.Info{
		Name: "peering", Description: "A connection to the cluster of another region. berth peer token and berth peer join create it.",
		Scope: resource.Cluster, Since: 3, Read: "cluster-read", Write: "admin", Controllers: []string{"peering"}, ValidateName: resource.CheckRegion,
		Trusts:     []string{"namespaces"},
		Persistent: true, // only a new token restores it
	},
	Example:  &berthv1.Peering{Namespaces: []string{"shop"}},
	Validate: validatePeering,
	Admit:    func(a resource.Admission, _ *berthv1.Peering) error { return checkClusterLimit(a, MaxPeers) },
	Columns: []resource.Column[*berthv1.Peering]{
		{Title: "namespaces", Value: func(p *berthv1.Peering) string { return cmp.Or(resource.Join(p.GetNamespaces()), "all") }},
	},
	Details: []resource.Detail{{Title: "state", Field: "state"}},
}

// ExportedService is the kind "exported_service".
var ExportedService = &resource.Kind[*berthv1.ExportedService]{
	Info: resource.Info{
		Name: "exported_service", Description: "Offers the service of the same name to peers.",
		Scope: resource.Namespaced, Since: 3, Read: "read", Write: "network", Controllers: []string{"exported_service"},
		Frontend: &resource.Frontend{Reaches: func(*berthv1.ServiceInstance, bool) bool { return true }},
	},
	Example:  &berthv1.ExportedService{Peers: []string{"us"}, Failover: []string{"us"}},
	Validate: validateExport,
	Admit: func(a resource.Admission, _ *berthv1.ExportedService) error {
		for _, label := range []string{a.Ref.GetNamespace(), a.Ref.GetName()} {
			if !resource.IsLabel(label) {
				return resource.Invalid("name", "%q cannot be part of a DNS name", label).WithRemedy("use up to 63 lower-case letters, digits and inner hyphens")
			}
		}
		return checkClusterLimit(a, MaxExports)
	},
	Columns: []resource.Column[*berthv1.ExportedService]{
		{Title: "peers", Value: func(e *berthv1.ExportedService) string { return resource.Join(e.GetPeers()) }},
		{Title: "protocol", Value: (*berthv1.ExportedService).GetProtocol},
		{Title: "failover", Value: func(e *berthv1.ExportedService) string { return resource.Join(e.GetFailover()) }},
	},
	Details: []resource.Detail{{Title: "dns name", Field: "dns_name"}},
}

func validatePeering(p *berthv1.Peering) error {
	const remedy = `use "HOST:PORT", such as "192.0.2.1:7465"`
	return cmp.Or(
		resource.CheckList("namespaces", p.GetNamespaces(), 256, "use exact names", func(name string) error {
			if !resource.TrustedNamespace.MatchString(name) {
				return fmt.Errorf("invalid name %.80q", name)
			}
			return nil
		}),
		resource.CheckList("advertise", p.GetAdvertise(), MaxPeerAddresses, remedy, resource.CheckHostPort),
		resource.CheckList("addresses", p.GetAddresses(), MaxPeerAddresses, remedy, resource.CheckHostPort))
}

func validateExport(e *berthv1.ExportedService) error {
	region := func(text string) error {
		if resource.CheckRegion(text) != nil {
			return fmt.Errorf("invalid region %.80q", text)
		}
		return nil
	}
	if err := resource.CheckList("failover", e.GetFailover(), MaxFailover, "use the names of regions", region); err != nil || slices.Equal(e.GetPeers(), []string{AllPeers}) {
		return err
	}
	return resource.CheckList("peers", e.GetPeers(), MaxPeers, `use the names of regions, or only "*"`, region)
}

// checkClusterLimit refuses a new resource if the cluster has limit resources of its kind.
func checkClusterLimit(a resource.Admission, limit int) error {
	if a.Resource(a.Ref) != nil {
		return nil
	}
	for range a.Resources(a.Ref.GetKind(), "") {
		limit--
	}
	if limit <= 0 {
		return resource.Conflict("name", "the cluster has reached its limit for the kind %s", a.Ref.GetKind()).WithRemedy("delete one that is not needed")
	}
	return nil
}

// PeeringStatus returns the details of a peering's status. It is empty if r is nil.
func PeeringStatus(r *berthv1.Resource) *berthv1.PeeringStatus {
	return resource.Details(r, &berthv1.PeeringStatus{})
}

// ExportStatus returns the details of an exported service's status. It is empty if r is nil.
func ExportStatus(r *berthv1.Resource) *berthv1.ExportedServiceStatus {
	return resource.Details(r, &berthv1.ExportedServiceStatus{})
}

// ImportOf decodes a resource of the kind KindImport. It returns nil if r is nil.
func ImportOf(r *berthv1.Resource) *berthv1.ImportedService {
	return (&resource.Kind[*berthv1.ImportedService]{Example: &berthv1.ImportedService{}}).Spec(r)
}

// The values of PeeringStatus.state that a snapshot restore sets.
const (
	PeeringEnded       = "ended"
	PeeringUnconfirmed = "unconfirmed"
)

// IsUnconfirmedPeering reports whether a restore has disabled a peering.
func IsUnconfirmedPeering(r *berthv1.Resource) bool {
	return r.GetStatus().GetDetails().GetFields()["state"].GetStringValue() == PeeringUnconfirmed
}
