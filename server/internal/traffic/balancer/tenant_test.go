package balancer

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/network/networkkind"
	"github.com/berthd/berth/internal/traffic/traffickind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestTenantAddresses(t *testing.T) {
	run(t, func(f *fixture) {
		const name = "berth-lb-www"
		get := func(kind resource.Definition) *berthv1.Resource {
			return f.store.View().Resource(kind.About().Ref("default", name))
		}
		finalize := func(kind resource.Definition) {
			f.must(f.change(kind, name, &berthv1.ResourceChanged{Change: &berthv1.ResourceChanged_Finalized{Finalized: kind.About().Name}}))
			synctest.Wait()
		}
		f.node("n1", nil)
		f.set(networkkind.ExternalNetwork, "public", `"physical": {"name": "up"}, "subnets": ["203.0.113.0/24"], "ranges": ["203.0.113.10-203.0.113.99"]`)
		f.set(networkkind.Network, "shop", `"subnets": ["10.0.0.0/24"], "gateway": "public"`)
		f.set(traffickind.LoadBalancer, "www", `"network": "shop", "address": "203.0.113.200", `+toWeb)
		f.status("www", "outside the ranges")
		f.set(traffickind.LoadBalancer, "www", `"network": "shop", "address": "203.0.113.80", `+toWeb)
		f.status("www", "0 of 1")
		f.replica("n1", nil)
		f.status("www", "floating_ip: assigning")
		if spec := networkkind.FloatingIP.Spec(get(networkkind.FloatingIP)); spec.GetAddress() != "203.0.113.80" || spec.GetForwards()[0].GetTarget() != "service:"+name {
			t.Error(spec)
		}
		if err := f.delete(networkkind.FloatingIP, name); err == nil || !strings.Contains(err.Error(), `belongs to load_balancer "www"`) {
			t.Errorf("a user's deletion: %v", err)
		}

		f.set(traffickind.LoadBalancer, "www", `"network": "shop", "address": "10.0.0.80", `+toWeb)
		f.status("www", "waiting for the deletion of floating_ip")
		finalize(networkkind.FloatingIP)
		f.must(f.change(networkkind.VirtualIP, name, &berthv1.ResourceChanged{Change: &berthv1.ResourceChanged_Status{Status: &berthv1.ResourceStatus{
			Ready: true, ObservedGeneration: get(networkkind.VirtualIP).GetGeneration(),
			Details: resource.Encode(&berthv1.VirtualIPStatus{Network: "shop", Addresses: []string{"10.0.0.80"}}),
		}}}))
		if got := fmt.Sprint(f.status("www", "").GetAddresses()); got != "[10.0.0.80]" {
			t.Error(got)
		}

		f.must(f.delete(traffickind.LoadBalancer, "www"))
		f.node("n1", func(n *berthv1.Node) { n.Status = berthv1.Node_down })
		f.status("www", "waiting for the deletion of virtual_ip")
		if finalize(networkkind.VirtualIP); f.store.View().Resource(traffickind.LoadBalancer.Ref("default", "www")) != nil {
			t.Error("the load balancer remains")
		}
	})
}
