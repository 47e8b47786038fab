package balancer

import (
	"fmt"
	"testing"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/network/networkkind"
	"github.com/berthd/berth/internal/traffic/traffickind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const dual = `"dual_stack": true, `

func TestDualStackKeepsPoolAddresses(t *testing.T) {
	run(t, func(f *fixture) {
		f.node("n1", nil)
		f.set(traffickind.LoadBalancer, "www", dual+toWeb)
		f.status("www", "dual_stack needs an address pool")
		f.set(traffickind.AddressPool, "default", `"ranges": ["2001:db8::/64"]`)
		f.status("www", "has no IPv4 address")
		f.set(traffickind.AddressPool, "default", `"ranges": ["2001:db8::/64", "192.0.2.100-192.0.2.101"]`)
		for _, step := range []struct{ name, fields, want string }{
			{"www", `"address": "2001:db8::7", `, "map[address:[2001:db8::7]]"},
			{"www", dual, "map[address:[192.0.2.100] ipv6_address:[2001:db8::7]]"},
			{"www", dual + `"ipv6_address": "2001:db8::1", `, "map[address:[192.0.2.100] ipv6_address:[2001:db8::1]]"},
			{"api", dual, "map[address:[192.0.2.101] ipv6_address:[2001:db8::2]]"},
			{"www", "", "map[address:[192.0.2.100]]"},
		} {
			f.set(traffickind.LoadBalancer, step.name, step.fields+toWeb)
			f.status(step.name, "0 of 1")
			get := f.store.View().Resource
			if got := fmt.Sprint(traffickind.LoadBalancer.Addressing.Held(get(traffickind.LoadBalancer.Ref("default", step.name)), get)); got != step.want {
				t.Fatalf("%+v: got %s", step, got)
			}
		}
		taken := &berthv1.LoadBalancerStatus{Announced: &berthv1.AnnouncedAddress{Pool: "default", Address: "192.0.2.100", Ipv6Address: "2001:db8::2"}}
		if f.change(traffickind.LoadBalancer, "www", &berthv1.ResourceChanged{Change: &berthv1.ResourceChanged_Status{
			Status: &berthv1.ResourceStatus{ObservedGeneration: 5, Details: resource.Encode(taken)},
		}}) == nil {
			t.Error("the FSM granted an IPv6 address twice")
		}
		f.set(traffickind.LoadBalancer, "third", dual+toWeb)
		f.status("third", "no free IPv4 address")
	})
}

func TestDualStackPrefersANodeWithBothFamilies(t *testing.T) {
	run(t, func(f *fixture) {
		report := func(node, failure6, reason, holder string) {
			t.Helper()
			f.node(node, func(n *berthv1.Node) { n.Announcements = map[string]string{"192.0.2.100": "", "2001:db8::1": failure6} })
			if got := f.status("www", reason).GetAnnounced().GetNodeId(); got != holder {
				t.Fatalf("the holder is %q, want %q", got, holder)
			}
		}
		f.set(traffickind.AddressPool, "default", `"ranges": ["2001:db8::1", "192.0.2.100"]`)
		f.set(traffickind.LoadBalancer, "www", dual+toWeb)
		report("n1", "no subnet", "0 of 1", "")
		report("n2", "no subnet", "0 of 2", "")
		f.replica("n1", nil)
		f.replica("n2", nil)
		report("n1", "no subnet", "cannot announce 2001:db8::1: no subnet", "n1")
		report("n2", "", "", "n2")
		report("n1", "", "", "n2")
	})
}

func TestDualStackKeepsFloatingIPs(t *testing.T) {
	run(t, func(f *fixture) {
		f.node("n1", nil)
		f.set(networkkind.ExternalNetwork, "public", `"physical": {"name": "up"}, "subnets": ["203.0.113.0/24", "2001:db8::/64"], "ranges": ["203.0.113.10-203.0.113.99", "2001:db8::10-2001:db8::99"]`)
		f.set(networkkind.Network, "four", `"subnets": ["10.0.0.0/24"], "gateway": "public"`)
		f.set(networkkind.Network, "both", `"subnets": ["10.0.1.0/24", "fd00::/64"], "gateway": "public"`)
		f.set(traffickind.LoadBalancer, "www", dual+`"network": "four", `+toWeb)
		f.status("www", `network "four" has no IPv6 address`)
		for _, step := range []struct{ fields, reason, want string }{
			{`"address": "2001:db8::80", `, "0 of 1", "map[berth-lb-www:true]"},
			{dual + `"ipv6_address": "2001:db8::80", `, "0 of 1", "map[berth-ip-www:false berth-lb-www:true]"},
			{"", "waiting for the deletion", "map[berth-ip-www:false]"},
		} {
			f.set(traffickind.LoadBalancer, "www", step.fields+`"network": "both", `+toWeb)
			f.status("www", step.reason)
			ipv6 := map[string]bool{}
			for r := range f.store.View().Resources(networkkind.FloatingIP.Name, "default") {
				if r.GetDeleteTime() == nil {
					ipv6[r.GetName()] = isIPv6(networkkind.FloatingIP.Spec(r))
				}
			}
			if fmt.Sprint(ipv6) != step.want {
				t.Fatalf("%+v: got %v", step, ipv6)
			}
		}
	})
}
