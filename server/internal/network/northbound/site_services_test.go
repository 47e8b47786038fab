package northbound

import (
	"fmt"
	"io"
	"strings"
	"testing"
	"time"

	"github.com/berthd/berth/internal/network/tenantnet"
	"github.com/berthd/berth/internal/testkit/ovntest"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

func rackNetwork() *berthv1.TenantNetwork {
	return &berthv1.TenantNetwork{Subnets: []string{"10.3.0.0/24"}, Physical: &berthv1.PhysicalNetwork{Name: ovntest.Physical, Vlan: 200}}
}

func (f *fixture) runMachine(groups ...string) *workload {
	f.update(func(tx *state.Tx) {
		tx.PutNode(&berthv1.Node{Id: "m1", Name: "m1", Status: berthv1.Node_ready, Attributes: map[string]string{berthv1.MachineAttribute: "m1"}})
	})
	return f.run("a", "metal", "m1", on("rack", groups...), "10.3.0.9/24")
}

func TestMachineReachesVirtualIP(t *testing.T) {
	f := newLab(t)
	f.set("", "public", publicNetwork(100))
	f.set("a", "rack", rackNetwork())
	f.set("a", "shop", overlay("", "10.1.0.0/24"))
	f.set("a", "metal", allowing([]string{"80/tcp"}))
	f.set("a", "web", allowing(nil, "group:metal"))
	f.set("a", "web", &berthv1.VirtualIP{Network: "shop", Ports: []string{"80/tcp", "82/udp", "83/tcp"}})
	f.runMachine("metal")
	machine, stranger := f.outside(200, "metal", "10.3.0.9/24"), f.outside(200, "stranger", "10.3.0.10/24")
	f.check(machine.IP("route add default via 10.3.0.1"))
	f.check(stranger.IP("route add default via 10.3.0.1"))
	vm := f.run("a", "vm", "n2", on("rack", "metal"), "10.3.0.11/24")
	backends := []*workload{f.run("a", "first", "n1", on("shop", "web"), "10.1.0.3/24"), f.run("a", "second", "n2", on("shop", "web"), "10.1.0.4/24")}
	flow := f.flow(probe{from: machine, to: "10.1.0.254", port: "82/udp"})
	for i, gateway := range []string{"", "public"} {
		f.node([]string{"n1", "n2"}[i], "up", &berthv1.Drain{}) // the other node becomes the gateway
		f.node([]string{"n2", "n1"}[i], "up", nil)
		f.set("a", "r", &berthv1.Router{Networks: []string{"shop", "rack"}, Gateway: gateway})
		for j, w := range backends {
			f.register(w, "web", 0, true)
			f.register(backends[1-j], "web", 0, false)
			want := w.name + " 10.3.0.9."
			f.expect(
				probe{from: machine, to: "10.1.0.254", port: "80/tcp", want: want},
				probe{flow: flow, want: want},
				probe{from: vm.netns, to: "10.1.0.254", port: "80/tcp", want: w.name + " 10.3.0.11."},
				probe{from: machine, to: "10.1.0.254", port: "81/tcp"},
				probe{from: stranger, to: "10.1.0.254", port: "80/tcp"},
				probe{from: machine, to: w.grant.IPs()[0].String(), port: "80/tcp", want: want},
				probe{from: w.netns, to: "10.3.0.9", port: "80/tcp", want: "metal"},
				probe{from: w.netns, to: "10.3.0.9", port: "81/tcp"},
			)
		}
	}
	f.wantPath("metal.g[0]", "web", "80/tcp", true, "forwarded to 10.1.0.4:80")

	t.Log("an instance that is no longer ready keeps its connections")
	l, err := backends[1].netns.Listen("tcp", ":83")
	f.check(err)
	defer l.Close()
	client, err := machine.Dial(t.Context(), "tcp", "10.1.0.254:83")
	f.check(err)
	defer client.Close()
	server, err := l.Accept()
	f.check(err)
	f.register(backends[0], "web", 0, true)
	f.register(backends[1], "web", 0, false)
	f.expect(probe{from: machine, to: "10.1.0.254", port: "80/tcp", want: "first"})
	server.Write([]byte("last words"))
	server.Close()
	client.SetDeadline(time.Now().Add(timeout))
	if got, err := io.ReadAll(client); string(got) != "last words" {
		t.Errorf("got %q, %v", got, err)
	}
	f.delete(kindVirtual, "a", "web")
	f.expect(probe{from: machine, to: "10.1.0.254", port: "80/tcp"}, probe{from: machine, to: "10.1.0.3", port: "80/tcp", want: "first"})
	if rows := f.ovn.NBCtl("show"); strings.Contains(rows, "detour") {
		t.Errorf("the detour remains:\n%s", rows)
	}
}

func TestMachineDNSPlacement(t *testing.T) {
	f := newFixture(t)
	want := func(text string) {
		t.Helper()
		f.eventually(func() string {
			r := f.get(kindNetwork, "a", "rack")
			return fmt.Sprintf("%v <%s>", r.GetStatus().GetNodeIds(), detailsOf(r, &berthv1.TenantNetworkStatus{}).GetMachineDns())
		}, text)
		f.wantStatus(kindNetwork, "a", "rack", "ready")
	}
	upgrade := func(n *berthv1.Node) { n.Attributes[tenantnet.AttrSite+kindNetwork] = "true" }
	f.node("n1", "up", nil)
	f.node("n2", "up", nil)
	spec := rackNetwork()
	f.set("a", "rack", spec)
	machine := f.runMachine()
	want("[] <unavailable: no node")
	f.changeNode("n1", upgrade)
	want("[n1] <unavailable on node n1: starting>")
	f.report("n1", f.get(kindNetwork, "a", "rack"), &berthv1.SiteReport{Up: true})
	f.changeNode("n2", upgrade)
	want("[n1] <served by node n1>")
	f.changeNode("n1", func(n *berthv1.Node) { n.Status = berthv1.Node_down })
	want("[n2]")
	spec.Ranges = []string{"10.3.0.5-10.3.0.9"} // the other addresses belong to existing hosts
	f.set("a", "rack", spec)
	want("[] <>")
	f.set("a", "r", &berthv1.Router{Networks: []string{"rack"}})
	want("[n2]")
	spec.RouterAddresses = []string{"10.3.0.254"}
	f.set("a", "rack", spec)
	want("[] <>")
	spec.DnsServers = []string{"10.3.0.2"}
	f.set("a", "rack", spec)
	want("[n2]")
	f.stop(machine)
	want("[] <>")
}

func TestFloatingIPThroughNAT64(t *testing.T) {
	f := newFixture(t)
	f.siteNodes("n1")
	f.set("", "public", dualStackPublic(0))
	f.set("a", "old", overlay("", "10.1.0.0/24"))
	f.set("a", "r", &berthv1.Router{Networks: []string{"old"}, Gateway: "public"})
	f.set("a", "web", allowing([]string{"80/tcp"}, "100.127.0.0/16"))
	w := f.run("a", "web", "n1", on("old", "web"), "10.1.0.3/24")
	f.set("a", "ip", &berthv1.FloatingIP{ExternalNetwork: "public", Address: "2001:db8::50", Target: w.instance()})
	f.wantStatus(kindFloating, "a", "ip", `a nat64 gateway to router "r"`)
	f.set("a", "t", &berthv1.NAT64{Router: "r", Prefix: "64:ff9b::/96", Pool: "100.127.0.0/16"})
	f.wantStatus(kindFloating, "a", "ip", "well-known prefix")
	f.set("a", "t", &berthv1.NAT64{Router: "r", Prefix: "fd64:ff9b::/96", Pool: "100.127.0.0/16"})
	f.wantStatus(kindFloating, "a", "ip", `nat64 "t" is not translating`)
	f.report("n1", f.get(kindNAT64, "a", "t"), &berthv1.SiteReport{Up: true})
	f.wantStatus(kindFloating, "a", "ip", "ready")
	f.wantStatus(kindNAT64, "a", "t", "ready")
	f.eventually(func() string {
		return fmt.Sprint(detailsOf(f.get(kindNAT64, "a", "t"), &berthv1.NAT64Status{}).GetFloatingIps())
	}, "[ip]")
	f.wantPath("2001:db8:1::1", "ip", "80/tcp", true, "translated to IPv4")
	f.wantPath("2001:db8:1::1", "ip", "81/tcp", false, "no ingress rule")
	f.report("n1", f.get(kindNAT64, "a", "t"), &berthv1.SiteReport{Problem: "tayga is starting"})
	f.wantStatus(kindFloating, "a", "ip", "is not translating")
}
