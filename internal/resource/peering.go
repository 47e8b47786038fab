package resource

import (
	"cmp"
	"fmt"
	"net/netip"
	"slices"
	"strconv"
	"strings"

	"github.com/berthd/berth/internal/lazyregexp"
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
var Peering = &Kind[*berthv1.Peering]{
	Info: Info{
		Name: "peering", Description: "A connection to the cluster of another region. berth peer token and berth peer join create it.",
		Scope: Cluster, Since: 3, Read: "cluster-read", Write: "admin", Controllers: []string{"peering"}, ValidateName: CheckRegion,
		Trusts:     []string{"namespaces"},
		Persistent: true, // only a new token restores it
	},
	Example:  &berthv1.Peering{Namespaces: []string{"shop"}},
	Validate: validatePeering,
	Admit:    func(a Admission, _ *berthv1.Peering) error { return a.checkClusterLimit(MaxPeers) },
	Columns: []Column[*berthv1.Peering]{
		{"namespaces", func(p *berthv1.Peering) string { return cmp.Or(join(p.GetNamespaces()), "all") }},
	},
	Details: []Detail{{"state", "state"}},
}

// ExportedService is the kind "exported_service".
var ExportedService = &Kind[*berthv1.ExportedService]{
	Info: Info{
		Name: "exported_service", Description: "Offers the service of the same name to peers.",
		Scope: Namespaced, Since: 3, Read: "read", Write: "network", Controllers: []string{"exported_service"},
		Frontend: &Frontend{Reaches: func(*berthv1.ServiceInstance, bool) bool { return true }},
	},
	Example:  &berthv1.ExportedService{Peers: []string{"us"}, Failover: []string{"us"}},
	Validate: validateExport,
	Admit: func(a Admission, _ *berthv1.ExportedService) error {
		for _, label := range []string{a.Ref.GetNamespace(), a.Ref.GetName()} {
			if !IsLabel(label) {
				return invalid("name", "%q cannot be part of a DNS name", label).WithRemedy("use up to 63 lower-case letters, digits and inner hyphens")
			}
		}
		return a.checkClusterLimit(MaxExports)
	},
	Columns: []Column[*berthv1.ExportedService]{
		{"peers", func(e *berthv1.ExportedService) string { return join(e.GetPeers()) }},
		{"protocol", (*berthv1.ExportedService).GetProtocol},
		{"failover", func(e *berthv1.ExportedService) string { return join(e.GetFailover()) }},
	},
	Details: []Detail{{"dns name", "dns_name"}},
}

var dnsLabel = lazyregexp.New(`^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$`)

// IsLabel reports whether text is a DNS label in lower case.
func IsLabel(text string) bool { return dnsLabel.MatchString(text) }

// CheckRegion returns an error unless a cluster with this region can have peers.
func CheckRegion(region string) error {
	if !IsLabel(region) || region == "node" || region == "addr" {
		return invalid("region", "region %.80q cannot be part of a service's DNS name", region).
			WithRemedy(`use up to 63 lower-case letters, digits and inner hyphens, other than "node" and "addr"`)
	}
	return nil
}

// CheckHostPort returns an error unless text is a host name or an IP address with a port.
func CheckHostPort(text string) error {
	host, port, _ := strings.Cut(text, ":")
	n, badPort := strconv.ParseUint(port, 10, 16)
	if ip, _ := netip.ParseAddrPort(text); ip.Port() == 0 && (badPort != nil || n == 0 || !berthv1.IsDomainName(host)) {
		return fmt.Errorf("invalid address %.80q", text)
	}
	return nil
}

func validatePeering(p *berthv1.Peering) error {
	const remedy = `use "HOST:PORT", such as "192.0.2.1:7465"`
	return cmp.Or(
		checkList("namespaces", p.GetNamespaces(), 256, "use exact names", func(name string) error {
			if !trustedNamespace.MatchString(name) {
				return fmt.Errorf("invalid name %.80q", name)
			}
			return nil
		}),
		checkList("advertise", p.GetAdvertise(), MaxPeerAddresses, remedy, CheckHostPort),
		checkList("addresses", p.GetAddresses(), MaxPeerAddresses, remedy, CheckHostPort))
}

func validateExport(e *berthv1.ExportedService) error {
	region := func(text string) error {
		if CheckRegion(text) != nil {
			return fmt.Errorf("invalid region %.80q", text)
		}
		return nil
	}
	if err := checkList("failover", e.GetFailover(), MaxFailover, "use the names of regions", region); err != nil || slices.Equal(e.GetPeers(), []string{AllPeers}) {
		return err
	}
	return checkList("peers", e.GetPeers(), MaxPeers, `use the names of regions, or only "*"`, region)
}

// checkClusterLimit refuses a new resource if the cluster has limit resources of its kind.
func (a Admission) checkClusterLimit(limit int) error {
	if a.Resource(a.Ref) != nil {
		return nil
	}
	for range a.Resources(a.Ref.GetKind(), "") {
		limit--
	}
	if limit <= 0 {
		return conflict("name", "the cluster has reached its limit for the kind %s", a.Ref.GetKind()).WithRemedy("delete one that is not needed")
	}
	return nil
}

// PeeringStatus returns the details of a peering's status. It is empty if r is nil.
func PeeringStatus(r *berthv1.Resource) *berthv1.PeeringStatus {
	return Details(r, &berthv1.PeeringStatus{})
}

// ExportStatus returns the details of an exported service's status. It is empty if r is nil.
func ExportStatus(r *berthv1.Resource) *berthv1.ExportedServiceStatus {
	return Details(r, &berthv1.ExportedServiceStatus{})
}

// ImportOf decodes a resource of the kind KindImport. It returns nil if r is nil.
func ImportOf(r *berthv1.Resource) *berthv1.ImportedService {
	return (&Kind[*berthv1.ImportedService]{Example: &berthv1.ImportedService{}}).Spec(r)
}
