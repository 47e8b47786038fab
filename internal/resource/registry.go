package resource

import (
	"cmp"
	"slices"
	"strings"

	"github.com/berthd/berth/internal/lazyregexp"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// MaxResources is the number of resources that a cluster can hold.
const MaxResources = 500_000

// registry lists the kinds. It is filled in init, because validation can refer to other kinds.
var registry []Definition

func init() {
	Register(
		AddressPool,
		ACMEIssuer,
		AdmissionWebhook,
		ApplySet,
		BackupTarget,
		BGP,
		Bucket,
		Ceph,
		ClusterBackup,
		ClusterPackArchive,
		ClusterPackRelease,
		DefaultLimits,
		DNSZone,
		ExportedService,
		ExternalNetwork,
		FloatingIP,
		IdleGPUPolicy,
		ImagePolicy,
		Limits,
		LoadBalancer,
		Maintenance,
		MetricsSource,
		NAT64,
		Network,
		NodePool,
		Notification,
		OVN,
		Pack,
		PackArchive,
		PackRelease,
		PeerGateway,
		Peering,
		Prices,
		ProjectTemplate,
		PoolMirror,
		RebalancePolicy,
		Remediation,
		Replication,
		Router,
		SecurityGroup,
		ServicePolicy,
		ServiceRoute,
		Sidecar,
		Silence,
		SSHKey,
		StoragePool,
		TrafficMirror,
		VirtualIP,
		VM,
		VMSize,
		VPN,
		WorkloadDefaults,
	)
}

// Register adds kinds. Apart from this package, only tests call it, from init.
func Register(kinds ...Definition) {
	registry = append(registry, kinds...)
	slices.SortFunc(registry, func(a, b Definition) int { return cmp.Compare(a.About().Name, b.About().Name) })
}

// Kinds returns all kinds by name. The caller must not modify the slice.
func Kinds() []Definition { return registry }

// Lookup returns a kind, or nil.
func Lookup(name string) Definition {
	if i := slices.IndexFunc(registry, func(d Definition) bool { return d.About().Name == name }); i >= 0 {
		return registry[i]
	}
	return nil
}

// Find is like Lookup, but returns an error for an unknown kind.
func Find(name string) (Definition, error) {
	if d := Lookup(name); d != nil {
		return d, nil
	}
	var names []string
	for _, d := range registry {
		names = append(names, d.About().Name)
	}
	return nil, problem.New(problem.Invalid, "kind", "unknown kind %.80q", name).WithRemedy("use one of %s", strings.Join(names, ", "))
}

// Ref returns the reference to a resource of the kind. namespace matters only for the scope Namespaced.
func (k *Info) Ref(namespace, name string) *berthv1.ResourceRef {
	switch k.Scope {
	case Cluster:
		namespace = ""
	case PerNamespace:
		namespace = name
	}
	return &berthv1.ResourceRef{Kind: k.Name, Namespace: namespace, Name: name}
}

var validName = lazyregexp.New(`^[a-z0-9-]{1,64}$`)

// CheckName validates the name of a new resource.
func (k *Info) CheckName(name string) error {
	if k.FixedName != "" && name != k.FixedName {
		return problem.New(problem.Invalid, "name", "a %s has only one %s resource", k.Scope, k.Name).WithRemedy("name it %q", k.FixedName)
	}
	if k.ValidateName != nil {
		return k.ValidateName(name)
	}
	if !validName.MatchString(name) {
		return problem.New(problem.Invalid, "name", "invalid %s name %.80q", k.Name, name).WithRemedy("use 1 to 64 lower-case letters, digits and hyphens")
	}
	return nil
}
