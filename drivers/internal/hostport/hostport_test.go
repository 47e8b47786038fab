package hostport

import (
	"fmt"
	"net"
	"net/netip"
	"os"
	"testing"

	"github.com/berthd/berth/problem"
)

func TestReachable(t *testing.T) {
	for _, tt := range []struct{ own, other, want string }{
		{"0.0.0.0", "", "[127.0.0.1]"},
		{"::", "", "[127.0.0.1 ::1]"},
		{"192.0.2.1", "127.0.0.1", "[192.0.2.1]"},
		{"::", "0.0.0.0", "[::1]"},
		{"", "0.0.0.0", "[]"},
		{"0.0.0.0", "127.0.0.1", "[]"},
		{"127.0.0.1", "127.0.0.1", "[]"}, // SO_REUSEPORT
		{"127.0.0.1", "::", "[]"},
	} {
		var sockets []socket
		for i, text := range []string{tt.own, tt.other} {
			if text != "" {
				sockets = append(sockets, socket{local: netip.AddrPortFrom(netip.MustParseAddr(text), 80), listening: true, inode: uint32(i + 1)})
			}
		}
		if got := fmt.Sprint(reachable(sockets, map[uint32]bool{1: true})); got != tt.want {
			t.Errorf("task on %q, other process on %q: got %s, want %s", tt.own, tt.other, got, tt.want)
		}
	}
}

func TestDialNeedsTheOwner(t *testing.T) {
	l, err := net.ListenTCP("tcp", &net.TCPAddr{IP: net.IPv4(127, 0, 0, 1)})
	if err != nil {
		t.Fatal(err)
	}
	defer l.Close()
	port := uint16(l.Addr().(*net.TCPAddr).Port)
	if _, err := Dial(t.Context(), nil, port); !problem.Is(err, problem.Unavailable) {
		t.Errorf("Dial without the listener's process = %v, want Unavailable", err)
	}
	conn, err := Dial(t.Context(), []int{os.Getpid()}, port)
	if err != nil {
		t.Fatal(err)
	}
	defer conn.Close()
	first, err := l.Accept()
	if err != nil {
		t.Fatal(err)
	}
	defer first.Close()
	if first.RemoteAddr().String() != conn.LocalAddr().String() {
		t.Error("the refused Dial connected to the listener")
	}
}
