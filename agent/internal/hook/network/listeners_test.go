package network

import (
	"fmt"
	"net"
	"slices"
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestListenersAreFound(t *testing.T) {
	onHost(t, Config{}, func(h *host) {
		for _, address := range []string{"127.0.0.1:2001", ":2002", "[::1]:2003"} {
			l, err := net.Listen("tcp", address)
			if err != nil {
				t.Fatal(err)
			}
			t.Cleanup(func() { l.Close() })
		}
		for _, root := range []string{"/", "/."} { // through netlink, and through proc
			ports := slices.DeleteFunc(h.hook.HostPorts(root, berthv1.PortRange{}), func(p berthv1.PortRange) bool { return p.First == dnsPort })
			slices.SortFunc(ports, func(a, b berthv1.PortRange) int { return int(a.First) - int(b.First) })
			h.want(fmt.Sprint(ports), "[127.0.0.1:2001/tcp 2002/tcp [::1]:2003/tcp]")
		}
	})
}
