package northbound

import (
	"fmt"
	"net"
	"testing"
	"time"

	"github.com/berthd/berth/internal/network/networkkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func onRouter(forwards ...*berthv1.PortForward) *berthv1.FloatingIP {
	return &berthv1.FloatingIP{ExternalNetwork: "public", Network: "shop", UseRouterAddress: true, Forwards: forwards}
}

func TestRangesAndTheRoutersAddress(t *testing.T) {
	f := newLab(t)
	public := publicNetwork(0)
	public.Subnets, public.Ranges, public.Quota = append(public.Subnets, "2001:db8::/64"), append(public.Ranges, "2001:db8::10"), 3
	f.set("", "public", public)
	out := f.outside(0, "outside", "203.0.113.1/24")
	f.check(out.IP("address add 2001:db8::1/64 dev eth0 nodad"))
	f.set("a", "shop", overlay("public", "10.1.0.0/24", "fd00:1::/64"))
	f.set("a", "open", allowing(nil))
	web, db := f.run("a", "web", "n1", on("shop", "open"), "10.1.0.3/24", "fd00:1::3/64"), f.run("a", "db", "n2", on("shop", "open"), "10.1.0.4/24")
	outbound := probe{from: db.netns, to: "203.0.113.1", port: "80/tcp", want: "outside 203.0.113.10."}
	f.expect(outbound)
	alive := f.openStream(db.netns, out, "203.0.113.1")
	f.set("a", "range", &berthv1.FloatingIP{ExternalNetwork: "public", Address: "203.0.113.50", Forwards: []*berthv1.PortForward{
		{Port: "70-80/tcp", Target: "web.g[0]"}, {Port: "65500-65535/udp", Target: "db.g[0]", To: 47},
	}})
	f.set("a", "web", onRouter(&berthv1.PortForward{Port: "8080-8081/tcp", Target: "web.g[0]", To: 80}))
	f.set("a", "db", onRouter(&berthv1.PortForward{Port: "2222/tcp", Target: "db.g[0]", To: 80}, &berthv1.PortForward{Port: "82/udp", Target: "db.g[0]"}))
	six := onRouter(&berthv1.PortForward{Port: "2222/tcp", Target: "web.g[0]", To: 80})
	six.Ipv6 = true
	f.set("a", "six", six)
	f.expect(outbound,
		probe{from: out, to: "203.0.113.50", port: "80/tcp", want: "web 203.0.113.1."},
		probe{from: out, to: "203.0.113.50", port: "81/tcp"},
		probe{from: out, to: "203.0.113.50", port: "65535/udp", want: "db 203.0.113.1."},
		probe{from: out, to: "203.0.113.10", port: "8080/tcp", want: "web 203.0.113.1."},
		probe{from: out, to: "203.0.113.10", port: "8081/tcp", want: "web 203.0.113.1."},
		probe{from: out, to: "203.0.113.10", port: "2222/tcp", want: "db 203.0.113.1."},
		probe{from: out, to: "203.0.113.10", port: "82/udp", want: "db 203.0.113.1."},
		probe{from: out, to: "2001:db8::10", port: "2222/tcp", want: "web 2001:db8::1."},
		probe{from: out, to: "203.0.113.10", port: "80/tcp"},
		probe{from: web.netns, to: "203.0.113.10", port: "2222/tcp", want: "db 10.1.0.3."},
		probe{from: web.netns, to: "203.0.113.1", port: "82/udp", want: "outside 203.0.113.10."},
	)
	alive()
	f.wantPath(internet4, "203.0.113.10", "8081/tcp", true, "port 8081 forwarded to 10.1.0.3:81")
	f.wantPath(internet4, "203.0.113.10", "2222/tcp", true, "floating_ip/db")
	f.wantPath(internet4, "range", "81/tcp", false, "no running target")

	t.Log("an outbound connection can have a forwarded port as its source")
	f.check(db.netns.Do(func() error {
		c, err := (&net.Dialer{Timeout: time.Minute, LocalAddr: &net.TCPAddr{Port: 8080}}).Dial("tcp", "203.0.113.1:80")
		if err != nil {
			return err
		}
		return c.Close()
	}))

	f.delete(kindFloating, "a", "db")
	f.expect(outbound, probe{from: out, to: "203.0.113.10", port: "2222/tcp"}, probe{from: out, to: "203.0.113.10", port: "8080/tcp", want: "web"})
	alive()
}

func TestForwardsReportWhyTheyCarryNothing(t *testing.T) {
	f := newFixture(t)
	f.node("n1", "up", nil)
	f.set("", "public", publicNetwork(0))
	f.set("a", "shop", overlay("", "10.1.0.0/24"))
	f.set("a", "ports", onRouter(&berthv1.PortForward{Port: "8000-8009/udp", Target: "10.1.0.3", To: 9000}))
	f.wantStatus(kindFloating, "a", "ports", "has no router whose gateway")
	f.set("a", "shop", overlay("public", "10.1.0.0/24"))
	warns := func(want string) {
		t.Helper()
		f.eventually(func() string {
			return fmt.Sprintf("<%s>", networkkind.FloatingIP.Health(f.get(kindFloating, "a", "ports")).Summary)
		}, want)
	}
	warns("no running instance has the address 10.1.0.3")
	f.set("a", "game", allowing([]string{"8000-8009/udp", "9000/tcp"}))
	f.run("a", "web", "n1", on("shop", "game"), "10.1.0.3/24")
	warns("add an ingress rule for 9000-9009/udp from external IPv4 addresses")
	f.set("a", "game", allowing([]string{"9009/udp"}))
	warns("<>")
	f.wantDetail(kindFloating, "a", "ports", "address:203.0.113.10 router:network/shop")
	if held := networkkind.FloatingIP.Addressing.Held(f.get(kindFloating, "a", "ports"), nil); len(held["address"]) > 0 {
		t.Errorf("an export would fix the router's address: %v", held)
	}

	second := onRouter(&berthv1.PortForward{Port: "8009/udp", Target: "service:none"})
	f.set("a", "second", second)
	f.wantStatus(kindFloating, "a", "second", `floating IP "ports" already forwards`)
	second.Ipv6 = true
	f.set("a", "second", second)
	f.wantStatus(kindFloating, "a", "second", "has no external IPv6 address")
	second.Ipv6, second.UseRouterAddress = false, false
	f.set("a", "second", second)
	f.wantDetail(kindFloating, "a", "second", "it has no ready instance")
	f.wantDetail(kindExternal, "", "public", "2 of 90")
	f.set("a", "second", onRouter(&berthv1.PortForward{Port: "1/udp", Target: "gone.g[0]"}))
	f.wantDetail(kindFloating, "a", "second", "from outside: the instance is not running")
	f.wantDetail(kindExternal, "", "public", "1 of 90")
	f.node("n1", "down", nil)
	f.wantStatus(kindFloating, "a", "ports", "no node has a working link")
}

// Without a rule for SNAT, a router drops the packets for its own address, except for those of load balancers.
func TestRoutersAddressWithoutSNAT(t *testing.T) {
	f := newLab(t)
	f.set("", "public", publicNetwork(0))
	out := f.outside(0, "outside", "203.0.113.1/24")
	f.set("a", "shop", overlay("", "10.1.0.0/24"))
	f.set("a", "r", &berthv1.Router{Networks: []string{"shop"}, Gateway: "public", Snat: new(bool)})
	f.set("a", "open", allowing(nil))
	f.run("a", "web", "n2", on("shop", "open"), "10.1.0.3/24")
	f.set("a", "web", onRouter(&berthv1.PortForward{Port: "8080/tcp", Target: "web.g[0]", To: 80}, &berthv1.PortForward{Port: "82/udp", Target: "web.g[0]"}))
	f.expect(probe{from: out, to: "203.0.113.10", port: "8080/tcp", want: "web 203.0.113.1."},
		probe{from: out, to: "203.0.113.10", port: "82/udp", size: 4000, want: "web 203.0.113.1."})
}
