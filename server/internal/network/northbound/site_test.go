package northbound

import (
	"fmt"
	"slices"
	"strings"
	"testing"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/internal/network/tenantnet"
	"github.com/berthd/berth/internal/testkit/ovntest"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

func (f *fixture) changeNode(id string, change func(*berthv1.Node)) {
	f.update(func(tx *state.Tx) {
		node := proto.CloneOf(tx.Node(id))
		change(node)
		tx.PutNode(node)
	})
}

// siteNodes stores nodes that have all daemons.
func (f *fixture) siteNodes(ids ...string) {
	for _, id := range ids {
		f.node(id, "up", nil)
		f.changeNode(id, func(n *berthv1.Node) {
			for _, kind := range []string{kindBGP, kindVPN, kindNAT64} {
				n.Attributes[tenantnet.AttrSite+kind] = "true"
			}
		})
	}
}

func (f *fixture) report(id string, r *berthv1.Resource, report *berthv1.SiteReport) {
	report.Resource, report.Generation = r.GetCreateRevision(), r.GetGeneration()
	f.changeNode(id, func(n *berthv1.Node) { n.Sites = []*berthv1.SiteReport{report} })
}

// wantRoutes waits until a router has exactly these routes, as "PREFIX>NEXTHOP".
func (f *fixture) wantRoutes(router string, want ...string) {
	f.Helper()
	slices.Sort(want)
	f.eventually(func() string {
		var routes []string
		for line := range strings.Lines(f.ovn.NBCtl("lr-route-list", router)) {
			if words := strings.Fields(line); len(words) > 2 && words[2] == "dst-ip" {
				routes = append(routes, strings.TrimSuffix(words[0], "/32")+">"+words[1])
			}
		}
		slices.Sort(routes)
		return fmt.Sprint(routes)
	}, fmt.Sprint(want))
}

func TestBGPRoutes(t *testing.T) {
	f := newFixture(t)
	f.siteNodes("n1", "n2")
	f.set("", "public", publicNetwork(0))
	f.set("", "edge", &berthv1.BGP{
		ExternalNetwork: "public", Physical: &berthv1.PhysicalNetwork{Name: ovntest.Physical, Vlan: 9},
		Gateways: []*berthv1.BGPGateway{{Name: "n1", Addresses: []string{"203.0.113.2"}}, {Name: "n2", Addresses: []string{"203.0.113.3"}}},
		Subnets:  []*berthv1.BGPSubnet{{Namespace: "a", Within: "10.64.0.0/16"}},
	})
	wantAnnounced := func(want string) {
		t.Helper()
		f.eventually(func() string {
			var all []string
			for _, r := range detailsOf(f.get(kindBGP, "", "edge"), &berthv1.BGPStatus{}).GetAnnounced() {
				all = append(all, r.GetTo())
			}
			return fmt.Sprint(all)
		}, "["+want+"]")
	}
	// Namespace b has a subnet of a's delegation, and a has one outside it.
	for _, namespace := range []string{"a", "b"} {
		f.set(namespace, "in", overlay("", map[string]string{"a": "10.64.1.0/24", "b": "10.64.2.0/24"}[namespace]))
		f.set(namespace, "out", overlay("", "10.65.0.0/24"))
		f.set(namespace, "r", &berthv1.Router{Networks: []string{"in", "out"}, Gateway: "public", Snat: new(false)})
		f.settle()
	}
	f.set("a", "ip", &berthv1.FloatingIP{ExternalNetwork: "public", Address: "203.0.113.80", Target: "web.g[0]"})
	const always = "10.64.1.0/24 203.0.113.10/32 203.0.113.11/32"
	wantAnnounced(always)
	web := f.run("a", "web", "n1", on("in"), "10.64.1.5/24")
	wantAnnounced(always + " 203.0.113.80/32")
	f.stop(web)
	wantAnnounced(always)

	edge := f.get(kindBGP, "", "edge")
	learned := func(prefixes ...string) *berthv1.SiteReport {
		report := &berthv1.SiteReport{}
		for _, to := range prefixes {
			report.Learned = append(report.Learned, &berthv1.SiteRoute{To: to, Via: "198.51.100.1"})
		}
		return report
	}
	f.report("n1", edge, learned("0.0.0.0/0", "172.20.0.0/16", "10.65.0.128/25"))
	f.report("n2", edge, learned("172.20.0.0/16"))
	f.wantRoutes("berth-router.a.r", "0.0.0.0/0>203.0.113.2", "172.20.0.0/16>203.0.113.2", "172.20.0.0/16>203.0.113.3")
	f.wantStatus(kindBGP, "", "edge", "ready")
	f.changeNode("n1", func(n *berthv1.Node) { n.Status = berthv1.Node_down })
	f.wantRoutes("berth-router.a.r", "0.0.0.0/0>203.0.113.1", "172.20.0.0/16>203.0.113.3")
	f.wantStatus(kindBGP, "", "edge", "node n1 is not responding")
	for _, id := range []string{"n1", "n2"} {
		f.node(id, "down", nil)
	}
	wantAnnounced("")
	f.delete(kindBGP, "", "edge")
	f.wantRoutes("berth-router.a.r", "0.0.0.0/0>203.0.113.1")
}

func TestVPNPlacement(t *testing.T) {
	f := newFixture(t)
	f.node("plain", "up", nil)
	f.set("", "public", publicNetwork(0))
	f.set("a", "net", overlay("", "10.1.0.0/24"))
	f.set("a", "r", &berthv1.Router{Networks: []string{"net"}, Peers: []string{"b/r"}})
	f.set("a", "v", &berthv1.VPN{Router: "r", ExternalNetwork: "public", RemoteAddress: "198.51.100.7", RemoteSubnets: []string{"192.168.0.0/16"}})
	f.wantStatus(kindVPN, "a", "v", "apt install charon-systemd")
	f.wantRoutes("berth-router.a.r", "192.168.0.0/16>169.254.1.2")

	// A peer cannot take over a remote subnet.
	f.set("b", "net", overlay("", "192.168.1.0/24"))
	f.set("b", "r", &berthv1.Router{Networks: []string{"net"}, Peers: []string{"a/r"}})
	f.wantStatus(kindRouter, "a", "r", "refused")

	f.siteNodes("n1")
	f.wantStatus(kindVPN, "a", "v", "starting on node n1")
	f.changeNode("n1", func(n *berthv1.Node) {
		n.Attributes[tenantnet.AttrPhysical+publicNetwork(0).GetPhysical().GetName()] = "down"
	})
	f.wantStatus(kindVPN, "a", "v", "no node that can run the vpn has a working link")
	f.siteNodes("n1", "n2", "n3")
	f.report("n1", f.get(kindVPN, "a", "v"), &berthv1.SiteReport{Up: true})
	f.wantStatus(kindVPN, "a", "v", "ready")
	f.changeNode("n2", func(n *berthv1.Node) { n.Drain = &berthv1.Drain{} })
	f.changeNode("n1", func(n *berthv1.Node) { n.Status = berthv1.Node_down })
	f.wantStatus(kindVPN, "a", "v", "starting on node n3")
	if got := f.get(kindVPN, "a", "v").GetStatus().GetNodeIds(); !slices.Equal(got, []string{"n3"}) {
		t.Errorf("the nodes that get the key are %v", got)
	}
	f.delete(kindVPN, "a", "v")
	f.wantStatus(kindRouter, "a", "r", "ready")
}

func TestApplianceAvoidsFullDisk(t *testing.T) {
	f := newFixture(t)
	fill := func(n *berthv1.Node) { n.Conditions = []*berthv1.NodeCondition{{Type: berthv1.ConditionDiskPressure}} }
	f.siteNodes("n1")
	f.set("a", "net", overlay("", "fd60::/64"))
	f.set("a", "r", &berthv1.Router{Networks: []string{"net"}})
	f.set("a", "t", &berthv1.NAT64{Router: "r", Prefix: "fd64:ff9b::/96", Pool: "100.127.0.0/16"})
	f.wantStatus(kindNAT64, "a", "t", "starting on node n1")
	f.siteNodes("n2", "n3", "n4", "n5")
	for _, id := range []string{"n1", "n2", "n3", "n5"} {
		f.changeNode(id, fill)
	}
	f.settle()
	f.wantStatus(kindNAT64, "a", "t", "starting on node n1")
	f.changeNode("n1", func(n *berthv1.Node) { n.Status = berthv1.Node_down })
	f.wantStatus(kindNAT64, "a", "t", "starting on node n4")
}
