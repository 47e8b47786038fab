package networkkind

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/network/tenantnet"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// FloatingIP is the kind "floating_ip".
var FloatingIP = &resource.Kind[*berthv1.FloatingIP]{
	Info: resource.Info{
		Name: "floating_ip", Description: "An address on an external network that leads to workloads.",
		Scope: resource.Namespaced, Since: 3, Read: "read", Write: "network", Controllers: []string{"floating_ip"},
		Addressing: &resource.Addressing{
			Sources: []string{"external_network", "ipv6", "use_router_address"},
			Held: func(r *berthv1.Resource, _ resource.Getter) resource.Addresses {
				return resource.Addresses{"address": ownAddress(r)}
			},
		},
		Health: floatingHealth,
	},
	Example:  &berthv1.FloatingIP{ExternalNetwork: "public", Target: "shop.web[0]"},
	Validate: validateFloatingIP,
	Refs: func(f *berthv1.FloatingIP) []resource.Ref {
		return append(resource.RefsTo("external_network", f.GetExternalNetwork()), resource.RefsTo("network", f.GetNetwork())...)
	},
	Columns: []resource.Column[*berthv1.FloatingIP]{
		{Title: "external network", Value: (*berthv1.FloatingIP).GetExternalNetwork},
		{Title: "target", Value: func(f *berthv1.FloatingIP) string {
			var forwards []string
			for _, p := range f.GetForwards() {
				forwards = append(forwards, p.GetPort()+"="+p.GetTarget())
			}
			return f.GetTarget() + resource.Join(forwards)
		}},
	},
	Details: []resource.Detail{{Title: "address", Field: "address"}},
}

// ownAddress returns the address in a status, unless it is a router's.
func ownAddress(r *berthv1.Resource) []string {
	if len(resource.DetailValues(r, "router")) > 0 {
		return nil
	}
	return resource.DetailValues(r, "address")
}

// FloatingWarning follows the name of a target in the key of a warning in FloatingIPStatus.targets.
const FloatingWarning = " (warning)"

// floatingHealth lists the targets that receive nothing although the floating IP is ready.
func floatingHealth(r *berthv1.Resource) resource.Health {
	var warnings []string
	targets := resource.Details(r, &berthv1.FloatingIPStatus{}).GetTargets()
	for _, key := range slices.Sorted(maps.Keys(targets)) {
		if target, ok := strings.CutSuffix(key, FloatingWarning); ok {
			warnings = append(warnings, target+" "+targets[key])
		}
	}
	return resource.Health{Summary: strings.Join(warnings, "; ")}
}

// floatingTargets returns the targets of a floating IP, and the field of each.
func floatingTargets(f *berthv1.FloatingIP) (targets, fields []string) {
	if f.GetTarget() != "" {
		targets, fields = []string{f.GetTarget()}, []string{"target"}
	}
	for i, p := range f.GetForwards() {
		targets, fields = append(targets, p.GetTarget()), append(fields, fmt.Sprintf("forwards[%d].target", i))
	}
	return targets, fields
}

func validateFloatingIP(f *berthv1.FloatingIP) error {
	if err := cmp.Or(resource.CheckNames("external_network", 1, f.GetExternalNetwork()), resource.CheckOptionalName("network", f.GetNetwork()), resource.CheckLength("forwards", len(f.GetForwards()), 128)); err != nil {
		return err
	}
	address, err := tenantnet.ParseAddress(f.GetAddress())
	if f.GetAddress() != "" && err != nil {
		return resource.Invalid("address", "%w", err)
	}
	if f.GetTarget() != "" && len(f.GetForwards()) > 0 {
		return resource.Invalid("target", "target receives all ports, so there can be no forward blocks").WithRemedy("remove one of them")
	}
	if f.GetIpv6() && address.Is4() {
		return resource.Invalid("ipv6", "ipv6 is set, but %s is an IPv4 address", address).WithRemedy("remove one of them")
	}
	if err := checkForwards(f); err != nil {
		return err
	}
	targets, fields := floatingTargets(f)
	for i, text := range targets {
		service, isService := strings.CutPrefix(text, tenantnet.ServiceTarget)
		switch t, _ := tenantnet.ParseTarget(text); {
		case isService && (fields[i] == "target" || !tenantnet.IsName(service)):
			return resource.Invalid(fields[i], "invalid target %.80q", text).WithRemedy(`use a service such as "service:web" in a forward block`)
		case isService && f.GetNetwork() == "":
			return resource.Invalid("network", "the target %s is a service, so its network must be named", text)
		case isService:
		case t.Instance:
		case !t.Address.IsValid():
			return resource.Invalid(fields[i], "invalid target %.80q", text).WithRemedy(`use an instance such as "shop.web[0]", or an address`)
		case f.GetNetwork() == "":
			return resource.Invalid("network", "the target %s is an address, so its network must be named", t.Address)
		case t.Address.Is6() != (address.Is6() || f.GetIpv6()):
			return resource.Invalid(fields[i], "the target %s and the floating IP are of different address families", t.Address)
		}
	}
	return nil
}

func admitFloatingIP(a resource.Admission, f *berthv1.FloatingIP) error {
	if err := AdmitGateway(a, "external_network", f.GetExternalNetwork()); err != nil {
		return err
	}
	if network := a.Resource(Network.Ref(a.Ref.GetNamespace(), f.GetNetwork())); network != nil {
		subnets := tenantnet.Subnets(Network.Spec(network))
		targets, fields := floatingTargets(f)
		for i, text := range targets {
			t, _ := tenantnet.ParseTarget(text)
			if t.Address.IsValid() && !slices.ContainsFunc(subnets, func(s tenantnet.Subnet) bool { return s.Assignable(t.Address) }) {
				return resource.Conflict(fields[i], "%s is not a workload address on network %q", t.Address, f.GetNetwork())
			}
		}
	}
	return cmp.Or(admitForwards(a, f), admitExternalAddresses(a, "address", f.GetExternalNetwork(), f.GetAddress()))
}
