package vm

import (
	"fmt"
	"net/netip"
	"slices"
	"strings"

	"google.golang.org/protobuf/types/known/structpb"

	"github.com/berthd/berth/internal/resource"
	"github.com/berthd/berth/internal/tenantnet"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/state"
)

// recoveredKey names the resolved value, next to those of VMResolved, with the addresses that a recovered VM has
// taken back: a space-separated list for each network. They are fixed in the job and not in the spec, so that
// applying the VM's declaration changes nothing.
const recoveredKey = "recovered_addresses"

// recovered returns the addresses that the VM has taken back on a network.
func (d definition) recovered(network string) []string {
	return strings.Fields(text(block(d.r.GetResolved(), recoveredKey), network))
}

func setRecovered(resolved *structpb.Struct, network string, addresses []string) {
	if len(addresses) == 0 {
		return
	}
	if resolved.Fields[recoveredKey] == nil {
		resolved.Fields[recoveredKey] = structpb.NewStructValue(&structpb.Struct{Fields: map[string]*structpb.Value{}})
	}
	block(resolved, recoveredKey).Fields[network] = structpb.NewStringValue(strings.Join(addresses, " "))
}

// keepRecovered carries the recovered addresses over to a new spec, unless that changes a network's fixed ones.
func (x resolver) keepRecovered() {
	for _, n := range x.networks() {
		if slices.ContainsFunc(x.old.networks(), func(old *berthv1.VMNetwork) bool {
			return old.GetName() == n.GetName() && slices.Equal(old.GetAddresses(), n.GetAddresses())
		}) {
			setRecovered(x.Next.GetResolved(), n.GetName(), x.old.recovered(n.GetName()))
		}
	}
}

// recoverAddresses returns resolved values with those assigned addresses of a deleted VM that are still free.
// A MAC address needs no record, because it derives from the first IP address.
func (d definition) recoverAddresses(view *state.View, namespace string) (resolved *structpb.Struct, warnings []string) {
	resolved = &structpb.Struct{Fields: map[string]*structpb.Value{}}
	for _, n := range d.networks() {
		var free []string
		name := n.GetName()
		network := resource.Network.Spec(view.Resource(resource.Network.Ref(namespace, name)))
		for _, s := range tenantnet.Subnets(network) {
			for _, old := range resource.Details(d.r, &berthv1.VMStatus{}).GetAddresses() {
				switch address, _ := netip.ParseAddr(old); {
				case !s.Prefix.Contains(address) || slices.ContainsFunc(attachmentOf(n).FixedAddresses(), s.Prefix.Contains):
				case view.PortAt(namespace, name, address) != nil || view.VirtualIPAt(namespace, name, address) != nil || view.AddressDeclared(namespace, name, address) ||
					!slices.ContainsFunc(s.Pool(network), func(r tenantnet.Range) bool { return r.Contains(address) }):
					warnings = append(warnings, fmt.Sprintf("address %s on network %s is no longer free, so the VM gets another one, and its MAC address may change", old, name))
				default:
					free = append(free, old)
				}
			}
		}
		setRecovered(resolved, name, free)
	}
	return resolved, warnings
}
