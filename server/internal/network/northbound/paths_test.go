package northbound

import (
	"fmt"
	"os/exec"
	"strings"
	"testing"
	"time"

	"github.com/berthd/berth/internal/testkit/ovntest"
	"github.com/berthd/berth/internal/testkit/wiring"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// packetSizes surround the MTUs of a narrow network, an overlay and a physical network.
var packetSizes = []int{100, 1300, 1301, 1442, 1443, 1446, 1447, 1500, 1501, 4000, 8900}

// payload returns the size of the UDP payload in an IP packet to an address.
func payload(packet int, to string) int {
	if strings.Contains(to, ":") {
		return packet - 48
	}
	return packet - 28
}

// forgetMTUs removes what ICMP errors have taught some hosts.
func (f *fixture) forgetMTUs(hosts ...wiring.Namespace) {
	for _, n := range hosts {
		f.eventually(func() string { // it fails if an entry disappears meanwhile
			return fmt.Sprint(n.Do(exec.CommandContext(f.Context(), "sh", "-ec", "ip -4 route flush cache; ip -6 route flush cache").Run))
		}, "<nil>")
	}
}

// wantSizes opens a flow with each size. A datagram that does not fit is answered only if an ICMP
// error has made its sender fragment it, and the same holds for the answer.
func (f *fixture) wantSizes(server wiring.Namespace, p probe, sizes ...int) {
	f.Helper()
	f.forgetMTUs(p.from, server)
	for _, size := range sizes {
		p.size = payload(size, p.to)
		for deadline := time.Now().Add(timeout); !strings.HasPrefix(p.try(), p.want); time.Sleep(10 * time.Millisecond) {
			if time.Now().After(deadline) {
				f.Errorf("%s, to %s %s: packets of %d bytes are lost", p.comment, p.to, p.port, size)
				return
			}
		}
	}
}

func dualStackPublic(vlan uint32) *berthv1.ExternalNetwork {
	e := publicNetwork(vlan)
	e.Subnets, e.Ranges = append(e.Subnets, "2001:db8::/64"), append(e.Ranges, "2001:db8::10-2001:db8::99")
	return e
}

func TestEverySizeOnEveryPath(t *testing.T) {
	f := newLab(t)
	f.node("n2", "up", &berthv1.Drain{}) // n1 is the gateway
	f.set("", "public", dualStackPublic(100))
	out, rack := f.outside(100, "outside", "203.0.113.1/24"), f.outside(200, "rack", "10.3.0.9/24")
	f.check(out.IP("address add 2001:db8::1/64 dev eth0 nodad"))
	f.check(rack.IP("address add fd00:3::9/64 dev eth0 nodad", "route add default via 10.3.0.1", "route add default via fd00:3::1"))
	f.set("a", "shop", overlay("", "10.1.0.0/24", "fd00:1::/120"))
	f.set("a", "narrow", &berthv1.TenantNetwork{Subnets: []string{"10.2.0.0/24", "fd00:2::/120"}, Mtu: 1300})
	f.set("a", "rack", &berthv1.TenantNetwork{Subnets: []string{"10.3.0.0/24", "fd00:3::/64"}, Physical: &berthv1.PhysicalNetwork{Name: ovntest.Physical, Vlan: 200}})
	f.set("a", "main", &berthv1.Router{Networks: []string{"shop", "rack"}, Gateway: "public", Peers: []string{"side"}})
	f.set("a", "side", &berthv1.Router{Networks: []string{"narrow"}, Peers: []string{"main"}})
	f.set("a", "udp", allowing([]string{"82/udp"}))
	near := f.run("a", "near", "n1", on("shop", "udp"), "10.1.0.3/24", "fd00:1::3/120")
	far := f.run("a", "far", "n2", on("shop", "udp"), "10.1.0.4/24", "fd00:1::4/120")
	thin := f.run("a", "thin", "n2", on("narrow", "udp"), "10.2.0.3/24", "fd00:2::3/120")
	f.check(thin.netns.IP("link set eth0 mtu 1300"))
	for w, ports := range map[*workload][]string{far: {"53/udp", "54/udp"}, thin: {"53/udp"}} {
		f.set("a", w.name, &berthv1.VirtualIP{Network: w.grant.GetNetwork(), Ports: ports})
		f.register(w, w.name, 82, true)
	}
	var forwards []*berthv1.PortForward
	for i := range 20 {
		forwards = append(forwards, &berthv1.PortForward{Port: fmt.Sprint(50+i, "/udp"), To: 82, Target: []*workload{near, far}[i%2].instance()})
	}
	for i, prefix := range []string{"203.0.113.", "2001:db8::"} {
		f.set("a", fmt.Sprint("whole", i), &berthv1.FloatingIP{ExternalNetwork: "public", Address: prefix + "50", Target: far.instance()})
		f.set("a", fmt.Sprint("ports", i), &berthv1.FloatingIP{ExternalNetwork: "public", Address: prefix + "51", Forwards: forwards})
	}
	f.set("a", "shared", &berthv1.FloatingIP{ExternalNetwork: "public", Network: "shop", UseRouterAddress: true, Forwards: forwards})
	f.wantStatus(kindFloating, "a", "shared", "ready")
	f.sync()
	for _, c := range []struct {
		path, addresses, port string
		from                  wiring.Namespace
		to                    *workload
	}{
		{"one network", "10.1.0.4 fd00:1::4", "82", near.netns, far},
		{"routed to a narrow network", "10.2.0.3 fd00:2::3", "82", near.netns, thin},
		{"routed from a narrow network", "10.1.0.3 fd00:1::3", "82", thin.netns, near},
		{"routed from a VLAN", "10.1.0.4 fd00:1::4", "82", rack, far},
		{"routed to a VLAN", "10.3.0.9 fd00:3::9", "82", far.netns, &workload{name: "rack", netns: rack}},
		{"SNAT", "203.0.113.1 2001:db8::1", "82", near.netns, &workload{name: "outside", netns: out}},
		{"floating IP", "203.0.113.50 2001:db8::50", "82", out, far},
		{"floating IP from inside", "203.0.113.50 2001:db8::50", "82", near.netns, far},
		{"forward to the gateway's node", "203.0.113.51 2001:db8::51", "50", out, near},
		{"forward to another node", "203.0.113.51 2001:db8::51", "69", out, far},
		{"router's address to the gateway's node", "203.0.113.10", "50", out, near},
		{"router's address to another node", "203.0.113.10", "69", out, far},
		{"forward from inside", "203.0.113.51 2001:db8::51", "69", near.netns, far},
		{"virtual IP", "10.1.0.254 fd00:1::ff", "53", near.netns, far},
		{"virtual IP from a narrow network", "10.1.0.254 fd00:1::ff", "54", thin.netns, far},
		{"virtual IP on a narrow network", "10.2.0.254 fd00:2::ff", "53", near.netns, thin},
		{"virtual IP from a VLAN", "10.1.0.254 fd00:1::ff", "54", rack, far},
		{"peer's virtual IP from a VLAN", "10.2.0.254 fd00:2::ff", "53", rack, thin},
		{"own forward", "203.0.113.51 2001:db8::51", "69", far.netns, far},
		{"own virtual IP", "10.2.0.254 fd00:2::ff", "53", thin.netns, thin},
		{"own virtual IP with two ports", "10.1.0.254 fd00:1::ff", "54", far.netns, far},
	} {
		for address := range strings.FieldsSeq(c.addresses) {
			p := probe{comment: c.path, from: c.from, to: address, port: c.port + "/udp", want: c.to.name}
			f.wantSizes(c.to.netns, p, packetSizes...)
			if c.path != "virtual IP on a narrow network" { // the userspace datapath cannot translate that error
				f.wantSizes(c.to.netns, p, 5000) // the first error quotes a fragment
			}
		}
	}
}
