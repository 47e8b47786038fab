package northbound

import (
	"bytes"
	"fmt"
	"net"
	"os/exec"
	"slices"
	"strings"
	"sync/atomic"
	"testing"
	"time"

	"github.com/berthd/berth/internal/engine/ovn"
	"github.com/berthd/berth/internal/network/tenantnet"
	"github.com/berthd/berth/internal/testkit/ovntest"
	"github.com/berthd/berth/internal/testkit/suite"
	"github.com/berthd/berth/internal/testkit/wiring"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const broadcast = "ff:ff:ff:ff:ff:ff"

func newLab(t *testing.T) *fixture {
	suite.Full(t)
	f := newFixture(t)
	f.startChassis("n1", "n2")
	return f
}

func (f *fixture) outside(vlan int, name, address string) wiring.Namespace {
	n := f.ovn.Outside(vlan, address)
	f.serve(n, name)
	return n
}

func (f *fixture) wantNone(frames []string, payload string) {
	f.Helper()
	if slices.ContainsFunc(frames, func(frame string) bool { return strings.Contains(frame, payload) }) {
		f.Errorf("a frame with %q arrived", payload)
	}
}

func TestOutsideAccess(t *testing.T) {
	f := newLab(t)
	public := publicNetwork(100)
	public.Subnets, public.Ranges = append(public.Subnets, "2001:db8::/64"), append(public.Ranges, "2001:db8::10-2001:db8::20")
	f.set("", "public", public)
	out := f.outside(100, "outside", "203.0.113.1/24")
	f.check(out.IP("address add 2001:db8::1/64 dev eth0 nodad"))
	f.set("a", "shop", overlay("public", "10.1.0.0/24", "fd00:1::/64"))
	f.set("a", "open", allowing(nil))
	web := f.run("a", "web", "n1", on("shop", "open"), "10.1.0.3/24", "fd00:1::3/64")
	forging := on("shop")
	forging.AllowedAddresses = []string{"198.51.100.0/24"}
	db := f.run("a", "db", "n2", forging, "10.1.0.4/24")
	f.set("a", "ports", &berthv1.FloatingIP{ExternalNetwork: "public", Address: "203.0.113.50", Forwards: []*berthv1.PortForward{
		{Port: "2222/tcp", Target: "web.g[0]", To: 80}, {Port: "82/udp", Target: "web.g[0]"},
	}})
	f.set("a", "db", &berthv1.FloatingIP{ExternalNetwork: "public", Address: "203.0.113.51", Target: "db.g[0]"})
	f.set("a", "six", &berthv1.FloatingIP{ExternalNetwork: "public", Address: "2001:db8::20", Target: "web.g[0]"})
	f.check(out.IP("route add 10.1.0.0/24 via 203.0.113.10"))
	f.expect(
		probe{from: web.netns, to: "203.0.113.1", port: "80/tcp", want: "outside 203.0.113.10."},
		probe{from: web.netns, to: "2001:db8::1", port: "80/tcp", want: "outside 2001:db8::20."},
		probe{from: out, to: "2001:db8::20", port: "80/tcp", want: "web 2001:db8::1."},
		probe{from: out, to: "203.0.113.50", port: "2222/tcp", want: "web 203.0.113.1."},
		probe{from: out, to: "203.0.113.50", port: "82/udp", want: "web 203.0.113.1."},
		probe{from: db.netns, to: "203.0.113.50", port: "2222/tcp", want: "web 10.1.0.4."},
		probe{from: web.netns, to: "203.0.113.50", port: "2222/tcp", want: "web"},
		probe{from: out, to: "203.0.113.50", port: "80/tcp"},
		probe{from: out, to: "203.0.113.51", port: "80/tcp"},
		probe{from: out, to: "10.1.0.3", port: "80/tcp"},
	)

	t.Log("private addresses do not cross the external network in either direction")
	names := &world{cluster: "c"}
	inner, outer := names.mac("berth.a.shop.gw").String(), names.mac("203.0.113.10").String()
	dbTap, webTap, outTap := f.tap(db.netns, "eth0"), f.tap(web.netns, "eth0"), f.tap(out, "eth0")
	f.wantNone(outTap.until("honest", func() {
		dbTap.send(udpFrame(db.grant.GetMac(), inner, 0, "198.51.100.7", "203.0.113.1", 9, "forged"))
		webTap.send(udpFrame(web.grant.GetMac(), inner, 0, "10.1.0.77", "203.0.113.1", 9, "forged"))
		dbTap.send(udpFrame(db.grant.GetMac(), inner, 0, "10.1.0.4", "203.0.113.1", 9, "honest"))
	}), "forged")
	f.wantNone(webTap.until("public", func() {
		outTap.send(udpFrame("0a:00:00:00:ff:01", outer, 0, "10.1.0.9", "203.0.113.50", 82, "private"))
		outTap.send(udpFrame("0a:00:00:00:ff:01", outer, 0, "203.0.113.1", "10.1.0.3", 82, "private"))
		outTap.send(udpFrame("0a:00:00:00:ff:01", outer, 0, "203.0.113.1", "203.0.113.50", 82, "public"))
	}), "private")

	t.Log("a floating IP follows its instance, and the router its gateways")
	f.stop(db)
	f.run("a", "db", "n1", on("shop", "open"), "10.1.0.5/24")
	for _, links := range [][2]string{{"down", "up"}, {"up", "down"}} {
		f.node("n1", links[0], nil)
		f.node("n2", links[1], nil)
		for i, id := range []string{"n1", "n2"} {
			f.check(f.chassis[id].Namespace.IP("link set physical " + links[i]))
		}
		f.expect(probe{from: out, to: "203.0.113.51", port: "80/tcp", want: "db 203.0.113.1."})
	}
}

// Both routers outlive each move, so nothing else makes ovn-controller recompute its flows.
func TestNetworkMovesBetweenRouters(t *testing.T) {
	f := newLab(t)
	var hosts []*workload
	f.set("a", "open", allowing(nil))
	for i, name := range []string{"moving", "left", "right"} {
		f.set("a", name, overlay("", fmt.Sprintf("10.%d.0.0/24", i)))
		hosts = append(hosts, f.run("a", name, "n1", on(name, "open"), fmt.Sprintf("10.%d.0.3/24", i)))
	}
	for _, side := range []string{"left", "right", "left"} {
		f.resign() // the next leader writes both routers in one transaction
		var probes []probe
		for i, name := range []string{"left", "right"} {
			router, p := &berthv1.Router{Networks: []string{name}}, probe{from: hosts[0].netns, to: fmt.Sprintf("10.%d.0.3", i+1), port: "80/tcp"}
			if name == side {
				router.Networks, p.want = append(router.Networks, "moving"), name+" 10.0.0.3."
			}
			f.set("a", name, router)
			probes = append(probes, p)
		}
		f.lead()
		f.expect(probes...)
	}
}

func TestUpstreamRouterReplaced(t *testing.T) {
	usual := neighborSeconds
	neighborSeconds = "3"
	t.Cleanup(func() { neighborSeconds = usual })
	f := newLab(t)
	f.set("", "public", publicNetwork(100))
	out := f.outside(100, "outside", "203.0.113.1/24")
	f.set("a", "shop", overlay("public", "10.1.0.0/24"))
	web := f.run("a", "web", "n1", on("shop"), "10.1.0.3/24")
	for _, mac := range []string{"0a:00:00:00:ff:01", "0a:00:00:00:ff:02"} {
		f.check(out.IP("link set eth0 address " + mac)) // sends no gratuitous ARP
		f.expect(probe{from: web.netns, to: "203.0.113.1", port: "80/tcp", want: "outside 203.0.113.10."})
	}
}

func TestPhysicalNetworks(t *testing.T) {
	f := newLab(t)
	physical := func(subnet string, vlan uint32, trunk bool) *berthv1.TenantNetwork {
		return &berthv1.TenantNetwork{Subnets: []string{subnet, "fd00:9::/64"}, Physical: &berthv1.PhysicalNetwork{Name: ovntest.Physical, Vlan: vlan, Trunk: trunk}}
	}
	f.set("a", "vlan", physical("10.1.0.0/24", 100, false))
	f.set("a", "trunk", physical("10.2.0.0/24", 0, true))
	f.set("a", "shop", overlay("", "10.3.0.0/24"))
	f.set("a", "r", &berthv1.Router{Networks: []string{"vlan", "shop"}})
	f.set("a", "open", allowing(nil))
	v, trunk, web := f.run("a", "v", "n1", on("vlan"), "10.1.0.3/24", "fd00:9::3/64"), f.run("a", "trunk", "n2", on("trunk"), "10.2.0.3/24"), f.run("a", "web", "n2", on("shop", "open"), "10.3.0.3/24")
	on100, on200, untagged := f.outside(100, "on100", "10.1.0.200/24"), f.outside(200, "on200", "10.1.0.201/24"), f.outside(0, "untagged", "10.2.0.200/24")
	f.check(on100.IP("route add default via 10.1.0.1"))
	f.expect(
		probe{from: on100, to: "10.1.0.3", port: "80/tcp", want: "v 10.1.0.200."},
		probe{from: on200, to: "10.1.0.3", port: "80/tcp"},
		probe{from: on100, to: "10.3.0.3", port: "80/tcp", want: "web 10.1.0.200."},
		probe{from: web.netns, to: "10.1.0.200", port: "80/tcp", want: "on100 10.3.0.3."},
		probe{from: trunk.netns, to: "10.2.0.200", port: "80/tcp", want: "untagged 10.2.0.3."},
		probe{from: untagged, to: "10.2.0.3", port: "80/tcp", want: "trunk 10.2.0.200."},
	)

	t.Log("a trunk passes tags, and checks the addresses of untagged frames")
	trunkTap, tap200, mac := f.tap(trunk.netns, "eth0"), f.tap(on200, "eth0"), trunk.grant.GetMac()
	tap200.until("tagged", func() { trunkTap.send(udpFrame(mac, broadcast, 200, "10.7.0.1", "10.7.0.2", 9, "tagged")) })
	trunkTap.until("back", func() { tap200.send(udpFrame("0a:00:00:00:ff:01", mac, 0, "10.7.0.2", "10.7.0.1", 9, "back")) })
	f.wantNone(f.tap(untagged, "eth0").until("honest", func() {
		trunkTap.send(udpFrame(mac, broadcast, 0, "10.2.0.77", "10.2.0.200", 9, "forged"))
		trunkTap.send(udpFrame(mac, broadcast, 0, "10.2.0.3", "10.2.0.200", 9, "honest"))
	}), "forged")

	t.Log("a workload cannot answer DHCP requests")
	vTap := f.tap(v.netns, "eth0")
	frames := f.tap(on100, "eth0").until("honest", func() {
		vTap.send(udpFrame(v.grant.GetMac(), broadcast, 0, "10.1.0.3", "255.255.255.255", 68, "forged"))
		vTap.send(udpFrame(v.grant.GetMac(), broadcast, 0, "10.1.0.3", "255.255.255.255", 9, "honest"))
	})
	f.wantNone(frames, "forged")

	t.Log("the router gets a gateway, and the network another VLAN")
	f.set("", "public", publicNetwork(300))
	f.outside(300, "outside", "203.0.113.1/24")
	f.set("a", "r", &berthv1.Router{Networks: []string{"vlan", "shop"}, Gateway: "public"})
	f.set("a", "vlan", physical("10.1.0.0/24", 200, false))
	f.check(on200.IP("route add default via 10.1.0.1"))
	f.expect(
		probe{from: on200, to: "10.1.0.3", port: "80/tcp", want: "v"},
		probe{from: on100, to: "10.1.0.3", port: "80/tcp"},
		probe{from: on200, to: "203.0.113.1", port: "80/tcp", want: "outside 203.0.113.10."},
		probe{from: v.netns, to: "203.0.113.1", port: "80/tcp", want: "outside 203.0.113.10."},
		probe{from: on200, to: "10.3.0.3", port: "80/tcp", want: "web"},
	)
}

func TestAutoconfiguration(t *testing.T) {
	f := newLab(t)
	f.set("a", "shop", overlay("", "10.1.0.0/24", "fd00:1::/64"))
	f.set("a", "closed", &berthv1.SecurityGroup{Egress: []*berthv1.SecurityRule{{Ports: []string{"1/tcp"}}}})
	w := f.run("a", "vm", "n1", on("shop", "closed"), "10.1.0.3/24", "fd00:1::3/64")
	dns, _ := f.chassis["n1"].Workload(tenantnet.DNSPort("a", "shop"), tenantnet.DNSMAC, []string{"10.1.0.2/24"})
	f.serve(dns, "dns")
	f.expect(probe{from: w.netns, to: "10.1.0.2", port: "82/udp", want: "dns"}, probe{from: dns, to: "10.1.0.3", port: "80/tcp", want: "vm"})

	mac, _ := net.ParseMAC(w.grant.GetMac())
	discover := make([]byte, 236)
	copy(discover, []byte{1, 1, 6, 0, 1, 2, 3, 4})
	copy(discover[28:], mac)
	discover = slices.Concat(discover, []byte{99, 130, 83, 99, 53, 1, 1, 255})
	v4 := f.listenUDP(w.netns, "udp4", ":68")
	exchange := func(c net.PacketConn, request []byte, to net.Addr) string {
		f.check(w.netns.Do(func() error { c.WriteTo(request, to); return nil }))
		c.SetReadDeadline(time.Now().Add(200 * time.Millisecond))
		reply := make([]byte, 1500)
		n, _, _ := c.ReadFrom(reply)
		return string(reply[:n])
	}
	offer := func() string { return exchange(v4, discover, &net.UDPAddr{IP: net.IPv4bcast, Port: 67}) }
	const router = "\x03\x04\x0a\x01\x00\x01"
	for _, want := range []string{"\x0a\x01\x00\x03", router, "\x06\x04\x0a\x01\x00\x02", "\x1a\x02\x05\xa2", "\x01a\x05berth\x00"} {
		f.eventually(offer, want)
	}
	f.attach(w, on("first"), on("shop", "closed"))
	f.eventually(func() string {
		if got := offer(); got == "" || strings.Contains(got, router) {
			return "a default route"
		}
		return "none"
	}, "none")

	f.check(w.netns.IP("link set eth0 down", "link set eth0 up")) // derives the link-local address from the MAC
	f.eventually(func() string {
		var routes []byte
		f.check(w.netns.Do(func() (err error) { routes, err = exec.Command(ovn.Path("ip"), "-6", "route").Output(); return err }))
		return string(bytes.Join(bytes.Fields(routes), []byte(" ")))
	}, "proto ra")
	solicit := slices.Concat[[]byte]([]byte{1, 1, 2, 3, 0, 1, 0, 10, 0, 3, 0, 1}, mac, []byte{0, 3, 0, 12}, make([]byte, 12))
	solicit[len(solicit)-9] = 1 // IAID
	v6 := f.listenUDP(w.netns, "udp6", ":546")
	for _, want := range []string{"fd00:1::3", "fd00:1::2"} {
		f.eventually(func() string {
			return exchange(v6, solicit, &net.UDPAddr{IP: net.ParseIP("ff02::1:2"), Port: 547, Zone: "eth0"})
		}, string(net.ParseIP(want)))
	}
}

func TestVirtualIPAndStaticRoute(t *testing.T) {
	f := newLab(t)
	f.set("", "public", publicNetwork(0))
	out := f.outside(0, "outside", "203.0.113.1/24")
	f.set("a", "back", overlay("", "10.1.0.0/24"))
	f.set("a", "front", overlay("", "10.2.0.0/24"))
	f.set("a", "r", &berthv1.Router{Networks: []string{"back", "front"}, Gateway: "public", Routes: []*berthv1.StaticRoute{{To: "10.9.0.0/24", Via: "10.1.0.3"}}})
	f.set("a", "db", allowing(nil))
	f.set("a", "client", &berthv1.SecurityGroup{Egress: []*berthv1.SecurityRule{{To: []string{"group:db", "10.9.0.0/24"}}}})
	f.set("a", "vip", &berthv1.FloatingIP{ExternalNetwork: "public", Address: "203.0.113.50", Target: "10.1.0.100"})
	attach := on("back", "db")
	attach.AllowedAddresses = []string{"10.1.0.100", "10.9.0.0/24"}
	pair := []*workload{f.run("a", "one", "n1", attach, "10.1.0.3/24"), f.run("a", "two", "n2", attach, "10.1.0.4/24")}
	near, far := f.run("a", "near", "n1", on("back", "client"), "10.1.0.5/24"), f.run("a", "far", "n2", on("front", "client"), "10.2.0.3/24")
	f.check(pair[0].netns.IP("address add 10.9.0.7/32 dev lo"))
	f.expect(probe{from: far.netns, to: "10.9.0.7", port: "80/tcp", want: "one"})
	for _, w := range append(pair, pair[0]) {
		f.check(w.netns.IP("address add 10.1.0.100/32 dev eth0"))
		mac, _ := net.ParseMAC(w.grant.GetMac())
		all, vip := bytes.Repeat([]byte{255}, 6), []byte{10, 1, 0, 100}
		f.tap(w.netns, "eth0").send(slices.Concat[[]byte](all, mac, []byte{8, 6, 0, 1, 8, 0, 6, 4, 0, 1}, mac, vip, all, vip)) // as keepalived does
		f.expect(
			probe{from: near.netns, to: "10.1.0.100", port: "80/tcp", want: w.name},
			probe{from: far.netns, to: "10.1.0.100", port: "80/tcp", want: w.name},
			probe{from: out, to: "203.0.113.50", port: "80/tcp", want: w.name},
		)
		f.check(w.netns.IP("address del 10.1.0.100/32 dev eth0"))
		time.Sleep(time.Second) // Linux ignores a second change of a neighbor within its locktime
	}
}

func TestQoSAndMirror(t *testing.T) {
	f := newLab(t)
	f.set("a", "shop", overlay("", "10.1.0.0/24"))
	limited := f.run("a", "limited", "n1", &berthv1.NetworkAttach{Network: "shop", IngressMbit: 1, EgressMbit: 1, Dscp: new(uint32(46))}, "10.1.0.3/24")
	other := f.run("a", "other", "n1", on("shop"), "10.1.0.4/24")
	f.set("a", "m", &berthv1.TrafficMirror{Network: "shop", Sources: []string{"limited"}, Collector: f.chassis["n2"].Address, Key: 7})
	f.expect(probe{from: limited.netns, to: "10.1.0.4", port: "80/tcp", want: "other"})
	frames := f.tap(other.netns, "eth0").until("marked", func() { f.sendUDP(limited.netns, "10.1.0.4:9", "marked") })
	if dscp := frames[len(frames)-1][15] >> 2; dscp != 46 {
		t.Errorf("DSCP is %d, want 46", dscp)
	}
	collector := f.tap(f.chassis["n2"].Namespace, "underlay")
	for _, test := range []struct {
		from        *workload
		to, payload string
		key         byte
	}{{limited, "10.1.0.4:9", "outgoing", 7}, {other, "10.1.0.3:9", "incoming", 8}} {
		// The type of GRE's payload and its key precede the copied frame's destination.
		collector.until(string([]byte{0x65, 0x58, 0, 0, 0, test.key, 0x0a}), func() { f.sendUDP(test.from.netns, test.to, test.payload) })

		receiver := map[*workload]*workload{limited: other, other: limited}[test.from]
		c, start := f.listenUDP(receiver.netns, "udp", ":1000"), time.Now()
		var received atomic.Int64
		go func() {
			for n, _, err := c.ReadFrom(make([]byte, 1500)); err == nil; n, _, err = c.ReadFrom(make([]byte, 1500)) {
				received.Add(int64(n))
			}
		}()
		sender, err := test.from.netns.Dial(t.Context(), "udp", strings.Replace(test.to, ":9", ":1000", 1))
		f.check(err)
		for range 1000 { // 10 Mbit/s
			sender.Write(make([]byte, 1250))
			time.Sleep(time.Millisecond)
		}
		sender.Close()
		// A slow machine only raises the bound.
		if got, bound := received.Load(), 125_000*time.Since(start).Seconds()+2*75_000; got == 0 || float64(got) > bound {
			t.Errorf("%s: received %d bytes, want at most %.0f", test.payload, got, bound)
		}
	}
}
