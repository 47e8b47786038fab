package berthv1

import (
	"net/netip"

	"google.golang.org/protobuf/types/known/structpb"
)

// KindVirtualIP is the kind of the resources whose spec is a VirtualIP.
const KindVirtualIP = "virtual_ip"

// VirtualAddresses returns the network and the addresses in the status of a virtual IP. It returns
// nothing for other kinds.
func (x *Resource) VirtualAddresses() (network string, addresses []netip.Addr) {
	return x.addressesIn(x.GetStatus().GetDetails())
}

// RequestedVirtualAddresses is like VirtualAddresses for the spec.
func (x *Resource) RequestedVirtualAddresses() (network string, addresses []netip.Addr) {
	return x.addressesIn(x.GetSpec())
}

func (x *Resource) addressesIn(s *structpb.Struct) (network string, addresses []netip.Addr) {
	if x.GetKind() != KindVirtualIP {
		return "", nil
	}
	for _, v := range s.GetFields()["addresses"].GetListValue().GetValues() {
		if a, err := netip.ParseAddr(v.GetStringValue()); err == nil {
			addresses = append(addresses, a)
		}
	}
	return s.GetFields()["network"].GetStringValue(), addresses
}
