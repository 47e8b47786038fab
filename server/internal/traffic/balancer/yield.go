package balancer

import (
	"context"
	"errors"
	"net/netip"
	"slices"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/network/networkkind"
	"github.com/berthd/berth/internal/traffic/traffickind"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/workload/owned"
)

// yield releases the addresses that another resource requests and that the spec replaces or hands over.
// Load balancers that exchange their addresses would otherwise wait for each other.
func (b *balancer) yield(ctx context.Context, l controllers.Leader) error {
	if b.r.GetGeneration() < 2 || b.r.Ready() {
		return nil
	}
	if a := b.details.GetAnnounced(); a != nil {
		for _, address := range []*string{&a.Address, &a.Ipv6Address} {
			if b.wantedElsewhere(*address, "") {
				*address = ""
			}
		}
		if len(traffickind.AnnouncedAddresses(a)) == 0 {
			b.details.Announced = nil
		}
	}
	for _, f := range frontsOf(b.r) {
		namespace := ""
		if f.kind == networkkind.VirtualIP { // other tenants' networks have the same addresses
			namespace = b.r.GetNamespace()
		}
		for _, held := range f.kind.About().Addressing.Held(b.stored(f), b.view.Resource) {
			if !slices.ContainsFunc(held, func(text string) bool { return b.wantedElsewhere(text, namespace) }) {
				continue
			}
			if err := owned.DeleteResource(ctx, l, b.r, f.kind, f.name); err != nil && !errors.As(err, new(controllers.Waiting)) {
				return err
			}
			b.view = l.Store.View()
		}
	}
	return nil
}

// wantedElsewhere reports whether another resource's spec has an address, and the load balancer's own does not.
// An empty namespace stands for all.
func (b *balancer) wantedElsewhere(text, namespace string) bool {
	address, err := netip.ParseAddr(text)
	if err != nil || resource.Requests(b.r, address) {
		return false
	}
	if !traffickind.LoadBalancer.Addressing.Releases(b.r, b.r.GetSpec(), b.view.Resource) {
		return resource.HandsOver(b.view, b.r, address)
	}
	for _, kind := range resource.Kinds() {
		if kind.About().Addressing == nil {
			continue
		}
		for r := range b.view.Resources(kind.About().Name, namespace) {
			if r.GetOwner() == "" && resource.Requests(r, address) {
				return true
			}
		}
	}
	return false
}
