package network

import (
	"errors"
	"fmt"
	"net"
	"slices"
	"testing"

	"golang.org/x/sys/unix"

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
		if _, err := tcpListeners(); errors.Is(err, unix.ENOENT) || errors.Is(err, unix.EPROTONOSUPPORT) {
			t.Log("the kernel lacks tcp_diag, so both roots use proc")
		} else if err != nil {
			t.Error(err)
		}
		for _, root := range []string{"/", "/."} { // through netlink, and through proc
			ports := slices.DeleteFunc(h.hook.HostPorts(root, berthv1.PortRange{}), func(p berthv1.PortRange) bool { return p.First == dnsPort })
			slices.SortFunc(ports, func(a, b berthv1.PortRange) int { return int(a.First) - int(b.First) })
			h.want(fmt.Sprint(ports), "[127.0.0.1:2001/tcp 2002/tcp [::1]:2003/tcp]")
		}
	})
}
