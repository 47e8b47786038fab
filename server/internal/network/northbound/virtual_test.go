package northbound

import (
	"fmt"
	"io"
	"net"
	"strings"
	"testing"
	"time"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/network/networkkind"
	"github.com/berthd/berth/internal/testkit/wiring"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// register reports a workload as an instance of a service.
func (f *fixture) register(w *workload, service string, port uint32, ready bool) {
	f.update(func(tx *state.Tx) {
		tx.SetServices(w.alloc.GetId(), []*berthv1.ServiceInstance{{
			Service: service, Port: port, Ready: ready, Network: w.grant.GetNetwork(), Addresses: berthv1.TenantAddresses(w.grant),
		}})
	})
}

func (f *fixture) wantVirtual(name, want string) {
	f.Helper()
	f.eventually(func() string { return fmt.Sprint(f.get(kindVirtual, "a", name).VirtualAddresses()) }, want)
}

func TestVirtualAddresses(t *testing.T) {
	f := newFixture(t)
	f.node("n1", "up", nil)
	f.set("a", "shop", overlay("", "10.1.0.0/29"))
	holder := f.run("a", "holder", "n1", on("shop"), "10.1.0.6/29")
	for _, name := range []string{"first", "second", "third", "fourth"} {
		f.set("a", name, &berthv1.VirtualIP{Network: "shop", Ports: []string{"80/tcp"}})
	}
	f.wantVirtual("first", "10.1.0.5")
	f.wantVirtual("second", "10.1.0.4")
	f.wantVirtual("third", "10.1.0.3")
	f.wantStatus(kindVirtual, "a", "fourth", "no free address")
	for name, address := range map[string]string{"fourth": "10.1.0.5", "first": "10.1.0.6"} {
		status := &berthv1.ResourceStatus{Details: resource.Encode(&berthv1.VirtualIPStatus{Network: "shop", Addresses: []string{address}})}
		if networkkind.VirtualIP.AdmitStatus(resource.Admission{State: f.store.View(), Ref: networkkind.VirtualIP.Ref("a", name)}, status) == nil {
			t.Errorf("%s may take %s", name, address)
		}
	}
	f.resign()
	f.lead()
	f.stop(holder)
	f.wantVirtual("fourth", "10.1.0.6")
	f.wantVirtual("first", "10.1.0.5")
	f.wantStatus(kindVirtual, "a", "fourth", "ready")

	f.delete(kindVirtual, "a", "third")
	web := f.run("a", "web", "n1", on("shop"), "10.1.0.3/29")
	f.register(web, "first", 8080, true)
	backends := func() string { return f.ovn.NBCtl("--bare", "--columns=vips", "list", "Load_Balancer") }
	f.eventually(backends, "10.1.0.5:80=10.1.0.3:8080")
	f.ovn.NBCtl("lb-del", "berth-virtual.a.first.tcp")
	f.eventually(backends, "10.1.0.5:80=10.1.0.3:8080")
	f.register(web, "first", 8080, false)
	f.eventually(func() string { return fmt.Sprint(strings.Contains(backends(), "8080")) }, "false")
	if allowed, text := f.trace("a", web.instance(), "first", "80/tcp"); allowed || !strings.Contains(text, "no ready instance") {
		t.Errorf("trace:\n%s", text)
	}
}

// echo serves port 83, and connect returns a function that checks one long connection to it.
func (f *fixture) echo(n wiring.Namespace) {
	l, err := n.Listen("tcp", ":83")
	f.check(err)
	f.Cleanup(func() { l.Close() })
	go func() {
		for c, err := l.Accept(); err == nil; c, err = l.Accept() {
			go func() { io.Copy(c, c); c.Close() }()
		}
	}()
}

func (f *fixture) connect(from wiring.Namespace, to string) (ping func()) {
	var c net.Conn
	f.check(from.Do(func() (err error) { c, err = net.DialTimeout("tcp", to, timeout); return err }))
	f.Cleanup(func() { c.Close() })
	ping = func() {
		f.Helper()
		c.SetDeadline(time.Now().Add(timeout))
		c.Write([]byte("?"))
		if _, err := c.Read(make([]byte, 1)); err != nil {
			f.Errorf("the connection to %s broke: %v", to, err)
		}
	}
	ping()
	return ping
}

func TestVirtualIPTraffic(t *testing.T) {
	f := newLab(t)
	f.set("", "public", publicNetwork(0))
	out := f.outside(0, "outside", "203.0.113.1/24")
	f.set("a", "shop", overlay("", "10.1.0.0/24", "fd00:1::/120"))
	f.set("a", "office", overlay("", "10.2.0.0/24", "fd00:2::/120"))
	f.set("a", "main", &berthv1.Router{Networks: []string{"shop", "office"}, Gateway: "public"})
	f.set("a", "web", allowing([]string{"80/tcp", "82/udp", "83/tcp"}, "10.1.0.16/28", "fd00:1::10/124", "network:office", "203.0.113.0/24"))
	f.set("a", "strict", &berthv1.SecurityGroup{Egress: []*berthv1.SecurityRule{{Ports: []string{"83/tcp", "80/tcp"}, To: []string{"service:web"}}}})
	web := f.run("a", "web", "n1", on("shop", "web"), "10.1.0.3/24", "fd00:1::3/120")
	next := f.run("a", "next", "n2", on("shop", "web"), "10.1.0.4/24", "fd00:1::4/120")
	near := f.run("a", "near", "n2", on("shop"), "10.1.0.16/24", "fd00:1::10/120")
	strict := f.run("a", "strict", "n2", on("shop", "strict"), "10.1.0.17/24", "fd00:1::11/120")
	denied := f.run("a", "denied", "n2", on("shop"), "10.1.0.40/24")
	far := f.run("a", "far", "n2", on("office"), "10.2.0.3/24", "fd00:2::3/120")
	f.echo(web.netns)
	f.register(web, "web", 0, true)
	f.set("a", "web", &berthv1.VirtualIP{Network: "shop", Ports: []string{"80/tcp", "81/tcp", "82/udp", "83/tcp"}})
	f.set("a", "www", &berthv1.FloatingIP{ExternalNetwork: "public", Network: "shop", Address: "203.0.113.50", Forwards: []*berthv1.PortForward{
		{Port: "80/tcp", Target: "service:web"}, {Port: "83/tcp", Target: "service:web"},
	}})
	const v4, v6 = "10.1.0.254", "fd00:1::ff"
	f.wantVirtual("web", v4+" "+v6)
	probes := []probe{{from: out, to: "203.0.113.50", port: "80/tcp", want: "web 203.0.113.1."}}
	for _, c := range []struct {
		from           *workload
		to, port, want string
	}{
		{near, v4, "80/tcp", "web 10.1.0.16."}, {near, v4, "82/udp", "web 10.1.0.16."}, {near, v6, "80/tcp", "web fd00:1::10."}, {near, v6, "82/udp", "web fd00:1::10."},
		{far, v4, "80/tcp", "web 10.2.0.3."}, {far, v6, "80/tcp", "web fd00:2::3."}, {web, v4, "80/tcp", "web " + v4}, {web, v6, "80/tcp", "web " + v6},
		{strict, v4, "80/tcp", "web 10.1.0.17."}, {strict, v6, "80/tcp", "web fd00:1::11."}, {strict, v4, "82/udp", ""}, {near, v4, "81/tcp", ""}, {denied, v4, "80/tcp", ""},
	} {
		probes = append(probes, probe{from: c.from.netns, to: c.to, port: c.port, want: c.want, comment: c.from.name})
		if allowed, text := f.trace("a", c.from.instance(), c.to, c.port); allowed != (c.want != "") {
			t.Errorf("trace from %s to %s %s:\n%s", c.from.name, c.to, c.port, text)
		}
	}
	f.expect(probes...)

	// An instance that is no longer ready gets no new connections, and keeps the old ones.
	pings := []func(){f.connect(strict.netns, v4+":83"), f.connect(far.netns, v4+":83"), f.connect(out, "203.0.113.50:83")}
	f.register(next, "web", 0, true)
	f.register(web, "web", 0, false)
	f.expect(
		probe{from: near.netns, to: v4, port: "80/tcp", want: "next"}, probe{from: out, to: "203.0.113.50", port: "80/tcp", want: "next"},
		probe{from: out, to: "203.0.113.50", port: "65535/tcp"}, probe{from: strict.netns, to: v4, port: "80/tcp"},
	)
	for _, ping := range pings {
		ping()
	}
}
