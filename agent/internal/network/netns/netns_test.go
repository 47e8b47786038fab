package netns

import (
	"errors"
	"net"
	"os"
	"path/filepath"
	"testing"

	"github.com/vishvananda/netlink"
)

// This must be the process's first listener, as a tenant network's resolver can be after an agent's restart.
func TestFirstListenerIsDualStack(t *testing.T) {
	if os.Geteuid() != 0 {
		t.Skip("needs root")
	}
	ns := Namespace(filepath.Join(t.TempDir(), "net"))
	if err := ns.Create(); err != nil {
		t.Fatal(err)
	}
	defer ns.Remove()
	err := ns.Do(func() error {
		link := &netlink.Veth{LinkAttrs: netlink.LinkAttrs{Name: "a"}, PeerName: "b"}
		address, err := netlink.ParseAddr("192.0.2.2/24")
		if err := errors.Join(err, netlink.LinkAdd(link), netlink.AddrAdd(link, address)); err != nil {
			return err
		}
		conn, err := net.ListenUDP("udp", &net.UDPAddr{IP: net.IPv4zero, Port: 53})
		if err != nil {
			return err
		}
		if got := conn.LocalAddr().String(); got != "[::]:53" {
			t.Errorf("the listener has the address %s, which IPv6 clients cannot reach", got)
		}
		return conn.Close()
	})
	if err != nil {
		t.Fatal(err)
	}
}
