package tenantnet

import (
	"fmt"
	"strings"
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Accepted text reaches OVN's match expressions, so it must have none of their syntax.
func FuzzParsers(f *testing.F) {
	for _, seed := range []string{"443/tcp", "1-65535/udp", "proto:112", "icmp", "group:web", "fd00::/8", "10.0.0.1", "a.b[0]", "80/tcp || 1", "::1%x"} {
		f.Add(seed)
	}
	f.Fuzz(func(t *testing.T, text string) {
		ports, errPorts := ParsePorts(text)
		if again, _ := ParsePorts(ports.String()); errPorts == nil && again != ports {
			t.Errorf("%q is %v, but that parses as %v", text, ports, again)
		}
		_, errPeer := ParsePeer(text)
		_, errTarget := ParseTarget(text)
		if (errPorts == nil || errPeer == nil || errTarget == nil) && strings.ContainsAny(text, " \t\n\"\\|&!=<>(){},;$@%") {
			t.Errorf("accepted %q", text)
		}
	})
}

func TestTargetMatchesNamesWithDots(t *testing.T) {
	for text, want := range map[string]bool{"my.shop": true, "my.shop.web.v2": true, "my.shop.web.v2[1]": true, "my.shop.web.v2[0]": false, "my.shop[1]": false, "my": false} {
		if target, err := ParseTarget(text); err != nil || target.Matches("my.shop", "web.v2", 1) != want {
			t.Errorf("%s: %+v, %v; want a match: %t", text, target, err, want)
		}
	}
}

func TestPoolSkipsReservedAddresses(t *testing.T) {
	n := &berthv1.TenantNetwork{Subnets: []string{"10.0.0.0/24"}, RouterAddresses: []string{"10.0.0.100"}}
	if got := fmt.Sprint(Subnets(n)[0].Pool(n)); got != "[{10.0.0.3 10.0.0.99} {10.0.0.101 10.0.0.254}]" {
		t.Errorf("pool: %s", got)
	}
}
