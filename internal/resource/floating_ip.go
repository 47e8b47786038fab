package resource

import (
	"cmp"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/berthd/berth/internal/tenantnet"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// FloatingIP is the kind "floating_ip".
var FloatingIP = &Kind[*berthv1.FloatingIP]{
	Info: Info{
		Name: "floating_ip", Description: "An address on an external network that leads to workloads.",
		Scope: Namespaced, Since: 3, Read: "read", Write: "network", Controllers: []string{"floating_ip"},
		Addressing: &Addressing{
			Sources: []string{"external_network", "ipv6", "use_router_address"},
			Held:    func(r *berthv1.Resource, _ Getter) Addresses { return Addresses{"address": ownAddress(r)} },
		},
		Health: floatingHealth,
	},
	Example:  &berthv1.FloatingIP{ExternalNetwork: "public", Target: "shop.web[0]"},
	Validate: validateFloatingIP,
	Refs: func(f *berthv1.FloatingIP) []Ref {
		return append(refsTo("external_network", f.GetExternalNetwork()), refsTo("network", f.GetNetwork())...)
	},
	Columns: []Column[*berthv1.FloatingIP]{
		{"external network", (*berthv1.FloatingIP).GetExternalNetwork},
		{"target", func(f *berthv1.FloatingIP) string {
			var forwards []string
			for _, p := range f.GetForwards() {
				forwards = append(forwards, p.GetPort()+"="+p.GetTarget())
			}
			return f.GetTarget() + join(forwards)
		}},
	},
	Details: []Detail{{"address", "address"}},
}

// ownAddress returns the address in a status, unless it is a router's.
func ownAddress(r *berthv1.Resource) []string {
	if len(detail(r, "router")) > 0 {
		return nil
	}
	return detail(r, "address")
}

// FloatingWarning follows the name of a target in the key of a warning in FloatingIPStatus.targets.
const FloatingWarning = " (warning)"

// floatingHealth lists the targets that receive nothing although the floating IP is ready.
func floatingHealth(r *berthv1.Resource) Health {
	var warnings []string
	targets := Details(r, &berthv1.FloatingIPStatus{}).GetTargets()
	for _, key := range slices.Sorted(maps.Keys(targets)) {
		if target, ok := strings.CutSuffix(key, FloatingWarning); ok {
			warnings = append(warnings, target+" "+targets[key])
		}
	}
	return Health{Summary: strings.Join(warnings, "; ")}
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
	if err := cmp.Or(checkNames("external_network", 1, f.GetExternalNetwork()), checkOptionalName("network", f.GetNetwork()), checkLength("forwards", len(f.GetForwards()), 128)); err != nil {
		return err
	}
	address, err := tenantnet.ParseAddress(f.GetAddress())
	if f.GetAddress() != "" && err != nil {
		return invalid("address", "%w", err)
	}
	if f.GetTarget() != "" && len(f.GetForwards()) > 0 {
		return invalid("target", "target receives all ports, so there can be no forward blocks").WithRemedy("remove one of them")
	}
	if f.GetIpv6() && address.Is4() {
		return invalid("ipv6", "ipv6 is set, but %s is an IPv4 address", address).WithRemedy("remove one of them")
	}
	if err := checkForwards(f); err != nil {
		return err
	}
	targets, fields := floatingTargets(f)
	for i, text := range targets {
		service, isService := strings.CutPrefix(text, tenantnet.ServiceTarget)
		switch t, _ := tenantnet.ParseTarget(text); {
		case isService && (fields[i] == "target" || !tenantnet.IsName(service)):
			return invalid(fields[i], "invalid target %.80q", text).WithRemedy(`use a service such as "service:web" in a forward block`)
		case isService && f.GetNetwork() == "":
			return invalid("network", "the target %s is a service, so its network must be named", text)
		case isService:
		case t.Instance:
		case !t.Address.IsValid():
			return invalid(fields[i], "invalid target %.80q", text).WithRemedy(`use an instance such as "shop.web[0]", or an address`)
		case f.GetNetwork() == "":
			return invalid("network", "the target %s is an address, so its network must be named", t.Address)
		case t.Address.Is6() != (address.Is6() || f.GetIpv6()):
			return invalid(fields[i], "the target %s and the floating IP are of different address families", t.Address)
		}
	}
	return nil
}

func admitFloatingIP(a Admission, f *berthv1.FloatingIP) error {
	if err := admitGateway(a, "external_network", f.GetExternalNetwork()); err != nil {
		return err
	}
	if network := a.Resource(Network.Ref(a.Ref.GetNamespace(), f.GetNetwork())); network != nil {
		subnets := tenantnet.Subnets(Network.Spec(network))
		targets, fields := floatingTargets(f)
		for i, text := range targets {
			t, _ := tenantnet.ParseTarget(text)
			if t.Address.IsValid() && !slices.ContainsFunc(subnets, func(s tenantnet.Subnet) bool { return s.Assignable(t.Address) }) {
				return conflict(fields[i], "%s is not a workload address on network %q", t.Address, f.GetNetwork())
			}
		}
	}
	return cmp.Or(admitForwards(a, f), admitExternalAddresses(a, "address", f.GetExternalNetwork(), f.GetAddress()))
}
