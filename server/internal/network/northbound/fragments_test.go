package northbound

import (
	"fmt"
	"net"
	"strings"
	"testing"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// The copies of ACLs for later fragments ignore ports, so only the first fragment decides.
func TestFragmentsToClosedPortAreNotDelivered(t *testing.T) {
	f := newLab(t)
	f.set("", "public", publicNetwork(0))
	out := f.outside(0, "outside", "203.0.113.1/24")
	f.set("a", "shop", overlay("public", "10.1.0.0/24", "fd00:1::/120"))
	f.set("a", "in", allowing([]string{"82/udp", "90-99/udp"}))
	f.set("a", "out", &berthv1.SecurityGroup{Egress: []*berthv1.SecurityRule{{Ports: []string{"82/udp"}}}})
	server := f.run("a", "server", "n1", on("shop", "in"), "10.1.0.3/24", "fd00:1::3/120")
	near := f.run("a", "near", "n1", on("shop"), "10.1.0.4/24", "fd00:1::4/120")
	far := f.run("a", "far", "n2", on("shop"), "10.1.0.5/24", "fd00:1::5/120")
	limited := f.run("a", "limited", "n2", on("shop", "out"), "10.1.0.6/24", "fd00:1::6/120")
	f.set("a", "whole", &berthv1.FloatingIP{ExternalNetwork: "public", Address: "203.0.113.50", Target: server.instance()})
	f.sync()
	// No ingress rule admits port 83, and the egress rule does not admit port 90.
	listeners := []net.PacketConn{f.listenUDP(server.netns, "udp", ":83"), f.listenUDP(server.netns, "udp", ":90")}
	for i, p := range []probe{
		{from: near.netns, to: "10.1.0.3", port: "83"}, {from: near.netns, to: "fd00:1::3", port: "83"},
		{from: far.netns, to: "10.1.0.3", port: "83"}, {from: far.netns, to: "fd00:1::3", port: "83"},
		{from: out, to: "203.0.113.50", port: "83"},
		{from: limited.netns, to: "10.1.0.3", port: "90"}, {from: limited.netns, to: "fd00:1::3", port: "90"},
	} {
		flow, path := f.flow(probe{from: p.from, to: p.to, port: "82", size: 4000}), fmt.Sprint("path ", i, " to ", p.to, ": ")
		open := func() string { return path + flow() }
		f.eventually(open, path+"server") // the copies are installed
		c, err := p.from.Dial(f.Context(), "udp", net.JoinHostPort(p.to, p.port))
		f.check(err)
		f.Cleanup(func() { c.Close() })
		for _, size := range []int{1450, 4000, 8000, 4000, 1} { // the last would pass if fragments had opened the flow
			_, err := c.Write(fmt.Appendf(nil, "%-*s", size, c.LocalAddr().String()+" to "+p.to))
			f.check(err)
			f.eventually(open, path+"server")
		}
	}
	for _, l := range listeners {
		buf := make([]byte, maxDatagram)
		f.check(l.SetReadDeadline(time.Now().Add(time.Second)))
		if n, _, err := l.ReadFrom(buf); err == nil {
			t.Errorf("%s received %d bytes from %s", l.LocalAddr(), n, strings.TrimSpace(string(buf[:n])))
		}
	}
}

// The kernel datapath passes both; see TestKernelDatapathGuest.
func TestUserspaceDropsSmallFragments(t *testing.T) {
	f := newLab(t)
	f.set("a", "shop", overlay("", "10.1.0.0/24"))
	f.run("a", "server", "n1", on("shop"), "10.1.0.3/24")
	var probes []probe
	for i, c := range []struct{ mtu, want string }{{"404", "server"}, {"300", ""}} {
		client := f.run("a", "mtu"+c.mtu, "n2", on("shop"), fmt.Sprintf("10.1.0.%d/24", i+4))
		f.check(client.netns.IP("route add 10.1.0.3 dev eth0 mtu lock " + c.mtu))
		probes = append(probes, probe{from: client.netns, to: "10.1.0.3", port: "82/udp", want: "server"},
			probe{from: client.netns, to: "10.1.0.3", port: "82/udp", size: 1000, want: c.want})
	}
	f.expect(probes...)
}
