package networkkind

import (
	"cmp"
	"slices"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/network/tenantnet"
)

// CheckOnePerFamily checks a list of at most one IPv4 and one IPv6 address.
func CheckOnePerFamily(field string, list []string) error {
	if err := resource.CheckList(field, list, 2, "use an address without a prefix length", resource.Parses(tenantnet.ParseAddress)); err != nil {
		return err
	}
	if all := resource.ParseAll(list); len(all) == 2 && all[0].Is4() == all[1].Is4() {
		return resource.Invalid(field, "both addresses are of the same family").WithRemedy("use at most one IPv4 and one IPv6 address")
	}
	return nil
}

// checkGatewayAddresses checks the field external_addresses of a router or a network.
func checkGatewayAddresses(gateway string, list []string) error {
	if gateway == "" && len(list) > 0 {
		return resource.Invalid("external_addresses", "external_addresses needs a gateway").WithRemedy("set gateway, or remove external_addresses")
	}
	return CheckOnePerFamily("external_addresses", list)
}

// admitExternalAddresses refuses fixed addresses that an external network cannot assign to the admitted resource.
func admitExternalAddresses(a resource.Admission, field, network string, list ...string) error {
	external := a.Resource(ExternalNetwork.Ref("", network))
	if external == nil {
		return nil
	}
	for _, address := range resource.ParseAll(list) {
		if spec := ExternalNetwork.Spec(external); !inRanges(spec, address) {
			return resource.Conflict(field, "%s is outside the ranges of external network %q", address, network).WithRemedy("use an address in %s", resource.Join(spec.GetRanges()))
		}
		for r := range a.Others("", external.Ref()) {
			if slices.Contains(externalAddresses(r), address) {
				return resource.Conflict(field, "%s is used by %s", address, a.Describe(r)).WithRemedy("remove %s to get a free one", field)
			}
		}
	}
	return nil
}

// admitGatewayAddresses checks the gateway of a router or a network, and its fixed addresses.
func admitGatewayAddresses(a resource.Admission, gateway string, list []string) error {
	return cmp.Or(AdmitGateway(a, "gateway", gateway), admitExternalAddresses(a, "external_addresses", gateway, list...))
}
