package dns

import (
	"net"
	"net/netip"
	"testing"

	"github.com/miekg/dns"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestOwnNamesAndAmbiguousNamespaces(t *testing.T) {
	catalog := testCluster()
	for _, key := range []string{"node/app", "node/n7", "addr/app", "eu/app"} {
		catalog["service:"+key] = &berthv1.Known{Instances: []*berthv1.ServiceInstance{instance("10.0.0.9", 80, true, "blue")}}
	}
	var own []*berthv1.ServiceInstance
	for _, name := range []string{"web", "down", "new", "late"} {
		own = append(own, &berthv1.ServiceInstance{Namespace: "default", Service: name, Address: "10.212.0.2", Ready: true})
	}
	f := &Forwarder{Server: New(Config{Region: "eu", Catalog: catalog}), Own: func(netip.Addr) []*berthv1.ServiceInstance { return own }}
	for name, want := range map[string]string{
		"web.default":  "NOERROR 10.0.0.7", // has a ready instance
		"down.default": "NOERROR 10.212.0.2", "new.default": "NOERROR 10.212.0.2", "late.default": "NOERROR 10.212.0.2",
		"new.other": "NXDOMAIN",
		"app.node":  "NOERROR 10.0.0.9", "blue.app.node": "NOERROR 10.0.0.9", "_app._tcp.node.eu": "NOERROR 10.0.0.9",
		"n7.node":  "NOERROR 10.0.0.7", // the node takes precedence
		"app.addr": "NOERROR 10.0.0.9", "app.eu": "NOERROR 10.0.0.9", "blue.app.eu": "NOERROR 10.0.0.9",
	} {
		m := f.resolve(t.Context(), &net.UDPAddr{}, new(dns.Msg).SetQuestion(name+".berth.", dns.TypeA))
		if got := formatAnswer(m); got != want {
			t.Errorf("%s: %s, want %s", name, got, want)
		}
	}
}

func TestShortNamesUseSearchDomains(t *testing.T) {
	f := &Forwarder{
		Server:   New(Config{Region: "eu", Catalog: testCluster()}),
		Searches: func(netip.Addr) []string { return []string{"example.com", "other.berth", "default.berth"} },
	}
	for name, want := range map[string]string{"web.": "NOERROR 10.0.0.7", "absent.": "REFUSED", "web.example.": "REFUSED"} {
		m := f.resolve(t.Context(), &net.UDPAddr{}, new(dns.Msg).SetQuestion(name, dns.TypeA))
		if got := formatAnswer(m); got != want || m.Question[0].Name != name || len(m.Answer) > 0 && m.Answer[0].Header().Name != name {
			t.Errorf("%s: want %s, got:\n%s", name, want, m)
		}
	}
}
