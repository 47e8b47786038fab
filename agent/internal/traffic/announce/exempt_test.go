package announce

import (
	"log/slog"
	"net"
	"net/netip"
	"strings"
	"syscall"
	"testing"
	"time"

	"github.com/vishvananda/netlink"

	"github.com/berthd/berth/internal/lib/controller"
	"github.com/berthd/berth/internal/testkit/netnstest"
)

func listen(t *testing.T, address string) {
	t.Helper()
	listener, err := net.Listen("tcp", address)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { listener.Close() })
}

func reaches(address string, timeout time.Duration) bool {
	c, err := net.DialTimeout("tcp", address, timeout)
	if err == nil {
		c.Close()
	}
	return err == nil
}

// awaitLocalRoute waits until an address is local. The kernel adds an IPv6 address's route
// asynchronously, and until then sends its packets to the uplink.
func awaitLocalRoute(t *testing.T, address string) {
	t.Helper()
	for end := time.Now().Add(time.Minute); time.Now().Before(end); time.Sleep(10 * time.Millisecond) {
		if routes, err := netlink.RouteGet(net.ParseIP(address)); err == nil && routes[0].Type == syscall.RTN_LOCAL {
			return
		}
	}
	t.Fatalf("%s has no local route", address)
}

func TestAddressHidesTheNodesListeners(t *testing.T) {
	netnstest.NeedCNI(t)
	if !netnstest.Enter(t) {
		return
	}
	a := New(Config{Dir: t.TempDir(), Log: slog.New(slog.NewTextHandler(t.Output(), nil))})
	listen(t, ":22")
	for _, address := range []string{"198.51.100.7", "2001:db8::7"} {
		if _, err := a.ensure(controller.Key{Name: address}, record{Address: netip.MustParseAddr(address), Interface: "lo"}); err != nil {
			t.Fatal(err)
		}
		awaitLocalRoute(t, address)
		listen(t, net.JoinHostPort(address, "80"))
		if !reaches(net.JoinHostPort(address, "80"), time.Minute) || !reaches("127.0.0.1:22", time.Minute) {
			t.Errorf("%s: the load balancer or the node's service is not reached at its own address", address)
		}
		if reaches(net.JoinHostPort(address, "22"), 300*time.Millisecond) {
			t.Errorf("the node's service is reached at %s", address)
		}
	}
}

func TestPortMappingsDoNotDivertAnAddress(t *testing.T) {
	netnstest.NeedCNI(t)
	if !netnstest.Enter(t) {
		return
	}
	// The mapping leads to a closed port.
	const mapping = "iptables -t nat -F OUTPUT; iptables -t nat -A OUTPUT -p tcp -m addrtype --dst-type LOCAL -j DNAT --to-destination :9"
	cfg := Config{Dir: t.TempDir(), Log: slog.New(slog.NewTextHandler(t.Output(), nil))}
	const address = "198.51.100.7"
	netnstest.Shell(t, "echo 1 >/proc/sys/net/ipv4/ip_nonlocal_bind")
	listen(t, address+":8080")
	listen(t, "127.0.0.1:8080")
	var a *Announcer
	// The second agent finds the first one's record, but not its rule, as after a reboot.
	for range 2 {
		netnstest.Shell(t, mapping)
		a = New(cfg)
		if _, err := a.ensure(controller.Key{Namespace: "red", Name: "www"}, record{Address: netip.MustParseAddr(address), Interface: "lo"}); err != nil {
			t.Fatal(err)
		}
		if pool, own := reaches(address+":8080", time.Minute), reaches("127.0.0.1:8080", time.Minute); !pool || own {
			t.Fatalf("the listener is reached at the pool's address: %t, at the node's: %t; want true, false", pool, own)
		}
	}
	if err := a.Stop(); err != nil {
		t.Fatal(err)
	}
	if rules := netnstest.Shell(t, "iptables -t nat -S; iptables -t mangle -S"); strings.Contains(rules, address) {
		t.Errorf("rules remain:\n%s", rules)
	}
}
