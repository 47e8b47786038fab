package egress

import (
	"errors"
	"net"
	"net/http"
	"net/netip"
	"net/url"
	"strings"
	"testing"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// clusterPolicy opens no socket.
func clusterPolicy() *Policy {
	p := fakePolicy()
	p.Rules = func() Rules {
		return NewRules(&berthv1.EgressPolicyStatus{
			Denied: []string{"10.0.0.0/25", "192.0.2.0/24"}, Allowed: []string{"10.0.0.20/32"}, Endpoints: []string{"10.0.0.1:7460", "127.0.0.1:25"}, Published: []string{"10.0.0.128/25"},
		})
	}
	p.LocalNetworks = func() ([]netip.Prefix, error) { return parsePrefixes([]string{"10.0.0.1/24", "172.26.64.1/20"}), nil }
	return p
}

func TestTenantsAndOperators(t *testing.T) {
	const everyone, operators, nobody = "everyone", "operators", "nobody"
	for address, want := range map[string]string{
		"127.0.0.1:80": operators, "127.9.9.9:80": operators, "[::1]:80": operators, "0.0.0.0:80": operators, "[::]:80": operators,
		"[::ffff:127.0.0.1]:80": operators, "[::127.0.0.1]:80": operators, "[64:ff9b::7f00:1]:80": operators, "[::1%lo]:80": operators,
		"10.0.0.1:22": operators, "10.0.0.9:80": operators, "[::ffff:10.0.0.9]:80": operators,
		"172.26.64.7:80":     operators, // the bridge, which only this host knows
		"169.254.169.254:80": nobody, "100.100.100.200:80": nobody, "[fd00:ec2::254]:80": nobody,
		"10.0.0.1:7460": everyone, "127.0.0.1:25": everyone, "10.0.0.20:80": everyone, "10.0.0.200:443": everyone, "169.254.8.1:80": everyone,
		"10.7.0.1:80": everyone, "203.0.113.1:443": everyone,
	} {
		target := netip.MustParseAddrPort(address)
		err := clusterPolicy().For(true).Check(target)
		if (err == nil) != (want == everyone) || (clusterPolicy().For(false).Check(target) == nil) == (want == nobody) {
			t.Errorf("%s is not open to exactly %s", address, want)
		}
		if err != nil && (!problem.Is(err, problem.Invalid) || !strings.Contains(problem.From(err).Remedy, "allow_addresses")) {
			t.Errorf("%s: %v", address, err)
		}
	}
}

func TestTenantIsBlockedWhileTheHostsAddressesAreUnknown(t *testing.T) {
	p := &Policy{LocalNetworks: func() ([]netip.Prefix, error) { return nil, errors.New("netlink failed") }}
	if err := p.For(true).Check(netip.MustParseAddrPort("203.0.113.1:80")); !problem.Is(err, problem.Unavailable) {
		t.Error(err)
	}
}

func TestTenantUsesTheOperatorsProxyOnlyAsAProxy(t *testing.T) {
	proxy := func(r *http.Request) (*url.URL, error) {
		if net.ParseIP(r.URL.Hostname()).IsLoopback() { // as http.ProxyFromEnvironment does
			return nil, nil
		}
		return &url.URL{Scheme: "http", Host: "127.0.0.1:3128"}, nil
	}
	client := &http.Client{Transport: clusterPolicy().For(true).Guard(&http.Transport{Proxy: proxy})}
	for address, want := range map[string]string{
		"203.0.113.1": "dialed 127.0.0.1:3128", "10.0.0.1:7460": "dialed 127.0.0.1:3128",
		"10.0.0.1": "is blocked", "mixed.test": "is blocked", "127.0.0.1:3128": "is blocked", "127.0.0.1:80": "is blocked",
	} {
		if _, err := client.Get("http://" + address); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("%s: got %v, want %q", address, err, want)
		}
	}
}
