package dispatch

import (
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestGrantedProtocol(t *testing.T) {
	grants := []*berthv1.PortGrant{
		{Port: 53, Protocol: "tcp"}, {Port: 53, Protocol: "udp"}, {Port: 80}, {Port: 6081, Protocol: "tcp"}, {Port: 9099, Count: 2, Protocol: "udp"},
	}
	for port, want := range map[uint32]string{53: "", 80: "", 81: "", 6081: "tcp", 9100: "udp"} {
		if got := grantedProtocol(grants, port); got != want {
			t.Errorf("port %d: got %q, want %q", port, got, want)
		}
	}
}
