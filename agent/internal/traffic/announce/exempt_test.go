package announce

import (
	"log/slog"
	"net"
	"net/netip"
	"strings"
	"testing"

	"github.com/berthd/berth/internal/lib/controller"
	"github.com/berthd/berth/internal/testkit/netnstest"
)

func TestPortMappingsDoNotDivertAnAddress(t *testing.T) {
	netnstest.NeedCNI(t)
	if !netnstest.Enter(t) {
		return
	}
	// The mapping leads to a closed port.
	const mapping = "iptables -t nat -F OUTPUT; iptables -t nat -A OUTPUT -p tcp -m addrtype --dst-type LOCAL -j DNAT --to-destination :9"
	cfg := Config{Dir: t.TempDir(), Log: slog.New(slog.NewTextHandler(t.Output(), nil))}
	listener, err := net.Listen("tcp4", ":8080")
	if err != nil {
		t.Fatal(err)
	}
	defer listener.Close()
	reaches := func(address string) bool {
		c, err := net.Dial("tcp", address+":8080")
		if err == nil {
			c.Close()
		}
		return err == nil
	}
	var a *Announcer
	const address = "198.51.100.7"
	// The second agent finds the first one's record, but not its rule, as after a reboot.
	for range 2 {
		netnstest.Shell(t, mapping)
		a = New(cfg)
		if _, err := a.ensure(controller.Key{Namespace: "red", Name: "www"}, record{Address: netip.MustParseAddr(address), Interface: "lo"}); err != nil {
			t.Fatal(err)
		}
		if pool, own := reaches(address), reaches("127.0.0.1"); !pool || own {
			t.Fatalf("the listener is reached at the pool's address: %t, at the node's: %t; want true, false", pool, own)
		}
	}
	if err := a.Stop(); err != nil {
		t.Fatal(err)
	}
	if rules := netnstest.Shell(t, "iptables -t nat -S"); strings.Contains(rules, address) {
		t.Errorf("rules remain:\n%s", rules)
	}
}
