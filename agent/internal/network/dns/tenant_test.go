package dns

import (
	"fmt"
	"log/slog"
	"net"
	"net/netip"
	"slices"
	"strings"
	"testing"

	"github.com/miekg/dns"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func record(name, kind string, values ...string) *berthv1.DNSRecord {
	return &berthv1.DNSRecord{Name: name, Type: kind, Values: values, Ttl: 60}
}

// askForwarder returns the response code and the data of the answer, as sent on the wire.
func askForwarder(t *testing.T, f *Forwarder, question string) string {
	t.Helper()
	kind, name, _ := strings.Cut(question, " ")
	wire, err := f.resolve(t.Context(), &net.UDPAddr{IP: net.IPv4(10, 20, 0, 9)}, new(dns.Msg).SetQuestion(name, dns.StringToType[kind])).Pack()
	m := new(dns.Msg)
	if err != nil || m.Unpack(wire) != nil {
		t.Fatalf("%s: invalid response: %v", question, err)
	}
	var data []string
	for _, rr := range m.Answer {
		data = append(data, strings.TrimPrefix(rr.String(), rr.Header().String()))
	}
	if len(m.Answer) > 0 && m.Answer[0].Header().Rrtype != dns.TypeCNAME {
		slices.Sort(data)
	}
	return strings.TrimSpace(dns.RcodeToString[m.Rcode] + " " + strings.Join(data, ", "))
}

func TestTenantNames(t *testing.T) {
	addresses := berthv1.TenantAddresses(
		&berthv1.AttachmentGrant{Network: "back", Addresses: []string{"10.30.0.4/24"}},
		&berthv1.AttachmentGrant{Network: "front", Addresses: []string{"10.20.0.4/24", "fd20::4/64"}})
	app := &berthv1.ServiceInstance{Namespace: "shop", Service: "app", Network: "back", Address: "10.30.0.4", Addresses: addresses, Port: 80, Ready: true}
	c := testCluster()
	c["service:shop/app"], c["address:10.30.0.4"] = &berthv1.Known{Instances: []*berthv1.ServiceInstance{app}}, &berthv1.Known{Instances: []*berthv1.ServiceInstance{app}}
	c["instance:shop/web-0.my.job@"] = &berthv1.Known{Instances: []*berthv1.ServiceInstance{{Network: "back", Addresses: addresses, Ready: true}}}
	c["instance:shop/@10.20.0.4"] = &berthv1.Known{Instances: []*berthv1.ServiceInstance{{Service: "web-0.my.job", Network: "front"}, {Service: "twin-0.job", Network: "overlapping"}}}
	virtual := &berthv1.ServiceInstance{Network: "back", Port: 443, Ready: true, Addresses: berthv1.TenantAddresses(
		&berthv1.AttachmentGrant{Network: "back", Addresses: []string{"10.30.0.254/24", "fd30::ff/64"}})}
	c["service:shop/stable"], c["service:shop/idle"] = &berthv1.Known{VirtualIp: virtual, Instances: []*berthv1.ServiceInstance{app}}, &berthv1.Known{VirtualIp: virtual}
	gateway := &berthv1.ServiceInstance{Address: "10.0.0.9", Port: 7467, Ready: true}
	c["service:shop/api@us"] = &berthv1.Known{Instances: []*berthv1.ServiceInstance{gateway, app}}
	corp, err := NewZone(&berthv1.DNSZone{Domain: "Corp.Example", Records: []*berthv1.DNSRecord{
		record("db", "A", "10.20.0.15", "10.20.0.16"), record("db", "AAAA", "fd20::15"), record("@", "MX", "10 mail"), record("@", "CAA", `0 issue "ca.example"`),
		record("_pg._tcp", "SRV", "1 2 5432 db.corp.example."), record("p", "PTR", "db"), record("t", "TXT", `a "b" \n; c`), record("long", "TXT", strings.Repeat("x", 256)),
		record("*.apps", "CNAME", "db"), record("a.b.apps", "A", "10.20.0.1"), record("www", "CNAME", "app.shop.berth."), record("gone", "CNAME", "nothing"),
		record("loop", "CNAME", "loop"), record("spy", "CNAME", "web.default.berth."),
	}})
	if err != nil {
		t.Fatal(err)
	}
	server := New(Config{Region: "eu", Catalog: c, Log: slog.New(slog.DiscardHandler)})
	clients := map[string]*Tenant{
		"front": {Namespace: "shop", Networks: []string{"front"}, Subnets: []netip.Prefix{netip.MustParsePrefix("10.20.0.9/24")}, Zones: []*Zone{corp}},
		"back":  {Namespace: "shop", Networks: []string{"back"}},
		"third": {Namespace: "shop", Networks: []string{"third"}},
		"rival": {Namespace: "default", Networks: []string{"front"}},
		"host":  nil,
	}
	for line := range strings.Lines(`front A app.shop.berth. = NOERROR 10.20.0.4
front AAAA app.shop.eu.berth. = NOERROR fd20::4
front SRV _app._tcp.shop.berth. = NOERROR 1 1 80 0a140004.addr.berth.
front A web-0.my.job.shop.berth. = NOERROR 10.20.0.4
front A web-1.my.job.shop.berth. = NXDOMAIN
front PTR 4.0.20.10.in-addr.arpa. = NOERROR web-0.my.job.shop.berth.
front PTR 5.0.20.10.in-addr.arpa. = NXDOMAIN
front PTR 7.0.0.10.in-addr.arpa. = REFUSED
front A web.default.berth. = NXDOMAIN
front A n7.node.berth. = NXDOMAIN
third A app.shop.berth. = NOERROR 10.30.0.4
third A stable.shop.berth. = NOERROR 10.30.0.254
third AAAA idle.shop.berth. = NOERROR fd30::ff
third SRV _stable._tcp.shop.berth. = NOERROR 1 1 443 0a1e00fe.addr.berth.
front A stable.shop.berth. = NOERROR 10.20.0.4
rival A stable.shop.berth. = NXDOMAIN
host A stable.shop.berth. = NXDOMAIN
host A api.shop.us.berth. = NOERROR 10.0.0.9
host SRV _api._tcp.shop.US.berth. = NOERROR 1 1 7467 0a000009.addr.berth.
host A api.shop.asia.berth. = NXDOMAIN
host A tag.api.shop.us.berth. = NXDOMAIN
back A api.shop.us.berth. = NOERROR 10.30.0.4
third A api.shop.us.berth. = NXDOMAIN
rival A api.shop.us.berth. = NXDOMAIN
third A db.corp.example. = REFUSED
rival A app.shop.berth. = NXDOMAIN
rival A web-0.my.job.shop.berth. = NXDOMAIN
rival PTR 4.0.20.10.in-addr.arpa. = REFUSED
rival A web.default.berth. = NOERROR 10.0.0.7
host A app.shop.berth. = NXDOMAIN
host A web-0.my.job.shop.berth. = NXDOMAIN
host PTR 4.0.30.10.in-addr.arpa. = REFUSED
front A DB.corp.example. = NOERROR 10.20.0.15, 10.20.0.16
front AAAA db.corp.example. = NOERROR fd20::15
front MX db.corp.example. = NOERROR
front A none.corp.example. = NXDOMAIN
front A _tcp.corp.example. = NOERROR
front MX corp.example. = NOERROR 10 mail.corp.example.
front CAA corp.example. = NOERROR 0 issue "ca.example"
front NS corp.example. = NOERROR ns.berth.
front SRV _pg._tcp.corp.example. = NOERROR 1 2 5432 db.corp.example.
front PTR p.corp.example. = NOERROR db.corp.example.
front TXT t.corp.example. = NOERROR "a \"b\" \\n; c"
front TXT long.corp.example. = NOERROR "` + strings.Repeat("x", 255) + `" "x"
front AAAA x.y.apps.corp.example. = NOERROR db.corp.example., fd20::15
front CNAME x.apps.corp.example. = NOERROR db.corp.example.
front A x.b.apps.corp.example. = NXDOMAIN
front A www.corp.example. = NOERROR app.shop.berth., 10.20.0.4
front A gone.corp.example. = NXDOMAIN nothing.corp.example.
front A spy.corp.example. = NXDOMAIN web.default.berth.
front A loop.corp.example. = SERVFAIL`) {
		client, rest, _ := strings.Cut(strings.TrimSpace(line), " ")
		question, want, _ := strings.Cut(rest, " = ")
		if got := askForwarder(t, &Forwarder{Server: server, Tenant: clients[client]}, question); got != want {
			t.Errorf("%s asks %s: got %q, want %q", client, question, got, want)
		}
	}
}

func FuzzZone(f *testing.F) {
	f.Add("corp.example", "*.a", "MX", "10 mail", `x\.y.a`)
	f.Add("x.", "@", "TXT", `\"`, "a")
	f.Add("x", "a", "A", "$INCLUDE missing", "a")
	f.Fuzz(func(t *testing.T, domain, name, kind, value, label string) {
		z, err := NewZone(&berthv1.DNSZone{Domain: domain, Records: []*berthv1.DNSRecord{record(name, kind, value)}})
		if err != nil {
			return
		}
		qname := fmt.Sprint(label, ".", z.origin)
		if _, valid := dns.IsDomainName(qname); !valid || !dns.IsSubDomain(z.origin, qname) {
			return
		}
		if records, rcode := z.lookup(dns.Question{Name: qname, Qtype: dns.TypeANY}); rcode != dns.RcodeSuccess && len(records) > 0 {
			t.Errorf("code %d with records %v", rcode, records)
		}
	})
}
