package northbound

import (
	"errors"
	"fmt"
	"net"
	"os"
	"strings"
	"testing"
	"time"

	"github.com/berthd/berth/internal/testkit/wiring"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// wantPath checks the result of a trace in the namespace "a", and a part of its text.
func (f *fixture) wantPath(from, to, port string, allowed bool, want string) {
	f.Helper()
	if got, text := f.trace("a", from, to, port); got != allowed || !strings.Contains(text, want) {
		f.Errorf("trace from %s to %s %s: allowed is %t, want %t and %q in:\n%s", from, to, port, got, allowed, want, text)
	}
}

func (f *fixture) wantDetail(kind, namespace, name, want string) {
	f.Helper()
	f.eventually(func() string { return fmt.Sprint(f.get(kind, namespace, name).GetStatus().GetDetails().AsMap()) }, want)
}

const internet4, internet6 = "198.18.0.1", "2001:db8:ffff::1"

// provider returns an upstream router that has the addresses of the internet, and routes only to its own
// blocks. It answers no ARP request from another subnet.
func (f *fixture) provider(name, v4, v6 string, routes ...string) wiring.Namespace {
	n := f.outside(0, name, v4)
	f.check(n.IP("link set lo up", "address add "+v6+" dev eth0 nodad", "address add "+internet4+" dev lo", "address add "+internet6+" dev lo"))
	f.check(n.Do(func() error {
		return errors.Join(os.WriteFile("/proc/sys/net/ipv4/conf/all/arp_announce", []byte("2"), 0), os.WriteFile("/proc/sys/net/ipv4/conf/all/arp_ignore", []byte("2"), 0))
	}))
	for _, route := range routes {
		source := internet4
		if strings.Contains(route, ":") {
			source = internet6
		}
		f.eventually(func() string { return fmt.Sprint(n.IP("route replace " + route + " src " + source)) }, "<nil>")
	}
	return n
}

func TestSeveralBlocks(t *testing.T) {
	f := newLab(t)
	one := f.provider("one", "203.0.113.1/24", "2001:db8:1::1/64", "203.0.113.0/24 dev eth0",
		"198.19.0.0/29 via 203.0.113.2", "2001:db8:3::/64 via 2001:db8:1::2", "198.19.1.0/30 dev eth0")
	two := f.provider("two", "198.51.100.14/28", "2001:db8:2::1/64", "198.51.100.0/28 dev eth0", "2001:db8:2::/64 dev eth0 metric 1")
	public := publicNetwork(0)
	public.Subnets, public.Ranges = append(public.Subnets, "2001:db8:1::/64"), []string{"203.0.113.10", "2001:db8:1::10"}
	f.set("", "public", public)
	f.set("a", "shop", overlay("public", "10.1.0.0/24", "fd00:1::/64"))
	f.set("a", "open", allowing(nil))
	var w []*workload
	for i := range 5 {
		w = append(w, f.run("a", fmt.Sprint("w", i), fmt.Sprint("n", 1+i%2), on("shop", "open"), fmt.Sprintf("10.1.0.1%d/24", i), fmt.Sprintf("fd00:1::1%d/64", i)))
	}
	unchanged := probe{from: w[0].netns, to: internet4, port: "80/tcp", want: "one 203.0.113.10."}
	f.expect(unchanged)
	alive := f.openStream(w[0].netns, one, internet4)
	f.set("a", "waiting", &berthv1.FloatingIP{ExternalNetwork: "public", Target: "w1.g[0]"})
	f.wantStatus(kindFloating, "a", "waiting", "no free IPv4 address")

	t.Log("a second block on the link has its own router")
	public.Subnets, public.RouterAddresses = append(public.Subnets, "198.51.100.0/28", "2001:db8:2::/64"), []string{"198.51.100.14"}
	public.Ranges = append(public.Ranges, "198.51.100.1-198.51.100.13", "2001:db8:2::10-2001:db8:2::1f")
	f.set("", "public", public)
	f.set("a", "six", &berthv1.FloatingIP{ExternalNetwork: "public", Ipv6: true, Target: "w1.g[0]"})
	onLink := []probe{
		unchanged,
		{from: two, to: "198.51.100.1", port: "80/tcp", want: "w1 " + internet4},
		{from: two, to: "2001:db8:2::10", port: "80/tcp", want: "w1 " + internet6},
		{from: w[1].netns, to: internet4, port: "80/tcp", want: "two 198.51.100.1."},
		{from: w[1].netns, to: internet6, port: "80/tcp", want: "two 2001:db8:2::10."},
		{from: w[0].netns, to: "198.51.100.1", port: "80/tcp", want: "w1 203.0.113.10."},
	}
	f.expect(onLink...)
	forward := func(name, address, port string) {
		f.set("a", name, &berthv1.FloatingIP{ExternalNetwork: "public", Address: address, Forwards: []*berthv1.PortForward{{Port: port, Target: "w0.g[0]"}}})
	}
	forward("ports", "198.51.100.5", "81/tcp")
	forward("datagrams", "198.51.100.6", "82/udp")
	f.expect(append(onLink,
		probe{from: two, to: "198.51.100.5", port: "81/tcp", want: "w0 " + internet4},
		probe{from: two, to: "198.51.100.6", port: "82/udp", want: "w0 " + internet4},
		probe{from: two, to: "198.51.100.6", port: "82/udp", want: "w0 " + internet4, size: 4000},
		probe{from: two, to: "198.51.100.5", port: "80/tcp"})...)
	f.wantDetail(kindExternal, "", "public", "198.51.100.0/28:3 of 13 addresses used")
	f.wantPath("w1.g[0]", internet4, "80/tcp", true, "in block 198.51.100.0/28")

	t.Log("routed blocks, with and without a next hop, are usable from their first to their last address")
	public.Routed = []*berthv1.RoutedBlock{{Subnet: "198.19.0.0/29", Via: "203.0.113.2"}, {Subnet: "2001:db8:3::/64", Via: "2001:db8:1::2"}, {Subnet: "198.19.1.0/30"}}
	public.Ranges = append(public.Ranges, "198.19.0.0-198.19.0.7", "2001:db8:3::1-2001:db8:3::9", "198.19.1.0-198.19.1.3")
	f.set("", "public", public)
	routed := []probe{unchanged}
	for i, address := range []string{"198.19.0.0", "2001:db8:3::1", "198.19.1.0"} {
		f.set("a", w[2+i].name, &berthv1.FloatingIP{ExternalNetwork: "public", Address: address, Target: w[2+i].instance()})
		routed = append(routed, probe{from: one, to: address, port: "80/tcp", want: w[2+i].name}, probe{from: w[0].netns, to: address, port: "80/tcp", want: w[2+i].name})
	}
	forward("via", "198.19.0.7", "80/tcp")
	forward("interface", "198.19.1.3", "80/tcp")
	other := overlay("public", "10.1.0.0/24", "fd00:1::/64")
	other.ExternalAddresses = []string{"198.19.0.3", "2001:db8:3::3"}
	f.set("b", "shop", other)
	rival := f.run("b", "rival", "n1", on("shop"), "10.1.0.10/24", "fd00:1::10/64")
	routed = append(routed,
		probe{from: one, to: "198.19.0.7", port: "80/tcp", want: "w0 " + internet4},
		probe{from: one, to: "198.19.1.3", port: "80/tcp", want: "w0 " + internet4},
		probe{from: one, to: "198.19.0.5", port: "80/tcp"},
		probe{from: w[2].netns, to: internet4, port: "80/tcp", want: "one 198.19.0.0."},
		probe{from: rival.netns, to: internet4, port: "80/tcp", want: "one 198.19.0.3."},
		probe{from: rival.netns, to: internet6, port: "80/tcp", want: "one 2001:db8:3::3."})
	f.expect(append(routed, onLink...)...)
	f.wantPath(internet4, "w2", "80/tcp", true, "203.0.113.2 next hop of the routed block 198.19.0.0/29")

	t.Log("the quota spans the blocks")
	public.Quota = 11
	f.set("", "public", public)
	f.set("a", "extra", &berthv1.FloatingIP{ExternalNetwork: "public"})
	f.wantStatus(kindFloating, "a", "extra", "quota of 11")

	t.Log("a block is removed while the others are in use")
	for _, name := range []string{"extra", "waiting", "six", "ports", "datagrams"} {
		f.delete(kindFloating, "a", name)
	}
	public.Subnets, public.RouterAddresses, public.Ranges = public.Subnets[:2], nil, append(public.Ranges[:2], public.Ranges[4:]...)
	f.set("", "public", public)
	f.expect(append(routed, probe{from: w[1].netns, to: internet4, port: "80/tcp", want: "one 203.0.113.10."}, probe{from: two, to: "198.51.100.1", port: "80/tcp"})...)
	alive()

	t.Log("the next hop moves with the gateways")
	for _, links := range [][2]string{{"down", "up"}, {"up", "down"}} {
		for i, id := range []string{"n1", "n2"} {
			f.node(id, links[i], nil)
			f.check(f.chassis[id].Namespace.IP("link set physical " + links[i]))
		}
		f.expect(probe{from: one, to: "198.19.0.0", port: "80/tcp", want: "w2"})
	}
	f.node("n1", "down", nil)
	f.wantStatus(kindFloating, "a", "w2", "no node has a working link")
}

// openStream opens a TCP connection, and returns a function that checks that it still carries data both ways.
func (f *fixture) openStream(from, to wiring.Namespace, address string) (check func()) {
	f.Helper()
	l, err := to.Listen("tcp", net.JoinHostPort(address, "0"))
	f.check(err)
	defer l.Close()
	client, err := from.Dial(f.Context(), "tcp", l.Addr().String())
	f.check(err)
	server, err := l.Accept()
	f.check(err)
	f.Cleanup(func() { client.Close(); server.Close() })
	return func() {
		f.Helper()
		for _, ends := range [][2]net.Conn{{server, client}, {client, server}} {
			ends[0].Write([]byte{1})
			ends[1].SetDeadline(time.Now().Add(timeout))
			_, err := ends[1].Read(make([]byte, 1))
			f.check(err)
		}
	}
}
