package certificates

import (
	"encoding/json"
	"fmt"
	"net/http"
	"net/http/httptest"
	"strings"
	"testing"
	"time"

	"github.com/berthd/berth/internal/testkit/knottest"
	"github.com/berthd/berth/internal/testkit/netnstest"
	"github.com/berthd/berth/internal/testkit/pebbletest"
	"github.com/berthd/berth/internal/testkit/suite"
	"github.com/berthd/berth/internal/traffic/traffickind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/traffic/dns01"
)

const nameserver = "127.0.0.2"

func testKey() map[string]string {
	return map[string]string{"name": knottest.KeyName, "secret": knottest.KeySecret}
}

func testDomain(name, namespace string) *berthv1.ACMEDomain {
	return &berthv1.ACMEDomain{Name: name, Namespaces: []string{namespace}, Rfc2136: nameserver, Credentials: "default/dns", Resolvers: []string{nameserver}}
}

// dnsIssuer starts a nameserver and a CA that asks it.
func (f *fixture) dnsIssuer(records string, d *berthv1.ACMEDomain) *pebbletest.CA {
	knottest.Start(f.t, nameserver, records)
	ca := pebbletest.StartWithDNS(f.t, nameserver+":53", 80, time.Hour)
	f.must(f.set(traffickind.ACMEIssuer, "default", &berthv1.ACMEIssuer{Directory: ca.Directory, Ca: ca.ServerCA, Domains: []*berthv1.ACMEDomain{d}}))
	return ca
}

func (f *fixture) putCredentials(items map[string]string) {
	_, err := f.write(f.t.Context(), "default", "dns", items, f.store.View().Variable("default", "dns").GetModifyRevision())
	f.must(err)
}

func (f *fixture) awaitCleanup(name string) {
	f.t.Helper()
	f.await("the cleanup", func() bool {
		return knottest.TXT(nameserver, name) == "[]" && len(variablesWithPrefix(f.store.View(), recordNamespace, recordPrefix)) == 0
	})
}

func TestWildcardAndApexByRFC2136(t *testing.T) {
	t.Parallel()
	if !netnstest.Enter(t) {
		return
	}
	f := newFixture(t)
	ca := f.dnsIssuer("* CNAME ns", testDomain(knottest.Zone, "default"))
	f.putCredentials(testKey())
	f.must(f.balance(&berthv1.ListenerTLS{Acme: true}, "example.test", "www.example.test", "*.example.test"))
	f.await("the orders", func() bool { return f.sources() == "[acme[*.example.test] acme[example.test]]" })
	for _, host := range []string{"example.test", "www.example.test", "any.example.test"} {
		f.must(ca.Verify(f.serving(host), host))
	}
	if f.store.View().Variable("default", variableName("www", sourceACME, "www.example.test")) != nil {
		t.Error("a host that the wildcard covers has its own order")
	}
	f.awaitCleanup("_acme-challenge.example.test")
}

func TestDelegatedChallengeThroughHook(t *testing.T) {
	suite.Full(t)
	t.Parallel()
	if !netnstest.Enter(t) {
		return
	}
	hook := httptest.NewServer(http.HandlerFunc(func(w http.ResponseWriter, q *http.Request) {
		var body map[string]string
		if q.Header.Get("Authorization") != "Bearer right" || json.NewDecoder(q.Body).Decode(&body) != nil {
			http.Error(w, "confidential", http.StatusForbidden)
			return
		}
		p := dns01.Provider{Domain: testDomain("", ""), Credentials: testKey()}
		change := p.Cleanup
		if q.URL.Path == "/acme/present" {
			change = p.Present
		}
		if err := change(q.Context(), dns01.Record{Name: body["fqdn"], Value: body["value"]}); err != nil {
			t.Error(err)
		}
	}))
	defer hook.Close()
	f, d := newFixture(t), testDomain("shop.example.test", "default")
	d.Rfc2136, d.Hook, d.DelegatedTo = "", hook.URL+"/acme/", "_acme.example.test"
	ca := f.dnsIssuer("_acme-challenge.shop CNAME shop._acme", d)
	f.must(f.balance(&berthv1.ListenerTLS{Acme: true}, "*.shop.example.test"))
	f.await("the missing variable", func() bool { return strings.Contains(f.reason(), "variable default/dns") })
	for _, token := range []string{"wrong", "right"} {
		f.putCredentials(map[string]string{"token": token})
		f.await("the attempt", func() bool {
			return f.reason() == "" || token == "wrong" && strings.Contains(f.reason(), "status 403; next")
		})
	}
	f.must(ca.Verify(f.serving("a.shop.example.test"), "a.shop.example.test"))
	f.awaitCleanup("shop._acme.example.test")
}

func TestNewLeaderDeletesRecords(t *testing.T) {
	t.Parallel()
	if !netnstest.Enter(t) {
		return
	}
	const name = "_acme-challenge.example.test"
	f := newFixture(t)
	knottest.Start(t, "127.0.0.3", "") // never gets the record
	f.dnsIssuer("@ NS ns2\nns2 A 127.0.0.3", testDomain(knottest.Zone, "default"))
	f.putCredentials(testKey())
	f.must(f.balance(&berthv1.ListenerTLS{Acme: true}, "*.example.test"))
	f.await("the record", func() bool { return knottest.TXT(nameserver, name) != "[]" })
	f.resign()
	if knottest.TXT(nameserver, name) == "[]" {
		t.Fatal("the old leader left no record")
	}
	f.must(f.balance(nil, "example.test"))
	f.must(f.set(traffickind.ACMEIssuer, "default", &berthv1.ACMEIssuer{Directory: "https://ca.example.test"}))
	f.elect()
	f.awaitCleanup(name)
}

func TestDomainsBelongToNamespaces(t *testing.T) {
	f := newFixture(t)
	f.resign() // no orders
	issuer := &berthv1.ACMEIssuer{Directory: "https://ca.example.test", Domains: []*berthv1.ACMEDomain{
		testDomain("example.test", "default"), testDomain("bank.example.test", "bank"), testDomain("ads.bank.example.test", "default"),
	}}
	f.must(f.set(traffickind.ACMEIssuer, "default", issuer))
	for host, want := range map[string]string{
		"example.test": "example.test", "*.shop.example.test": "example.test", "*.ads.bank.example.test": "ads.bank.example.test",
		"bank.example.test": "", "www.bank.example.test": "", "*.bank.example.test": "", "*.example.test": "", "*.myexample.test": "",
	} {
		got, err := traffickind.ChallengeDomain(issuer, "default", host).GetName(), f.balance(&berthv1.ListenerTLS{Acme: true}, host)
		if got != want || (err != nil) != (want == "" && host[0] == '*') {
			t.Errorf("%s: got the block %q and %v, want %q", host, got, err, want)
		}
	}
	f.must(f.balance(&berthv1.ListenerTLS{Acme: true}, "*.shop.example.test"))
	for want, edit := range map[string]func(*berthv1.ACMEDomain){
		"needs DNS-01 for *.shop":  func(d *berthv1.ACMEDomain) { d.Namespaces = []string{"bank"} },
		"namespaces":               func(d *berthv1.ACMEDomain) { d.Namespaces = nil },
		"invalid host name":        func(d *berthv1.ACMEDomain) { d.Name = "*.example.test" },
		"either rfc2136 or hook":   func(d *berthv1.ACMEDomain) { d.Rfc2136 = "" },
		"not an HTTP or HTTPS URL": func(d *berthv1.ACMEDomain) { d.Rfc2136, d.Hook = "", "/bin/hook" },
		"does not name a variable": func(d *berthv1.ACMEDomain) { d.Credentials = "default/@issuing-ca" },
		`DNS server "ns:99999"`:    func(d *berthv1.ACMEDomain) { d.Resolvers = []string{"2001:db8::1", "[::1]:54", "ns:99999"} },
	} {
		issuer.Domains = []*berthv1.ACMEDomain{testDomain("example.test", "default")}
		edit(issuer.Domains[0])
		if err := f.set(traffickind.ACMEIssuer, "default", issuer); !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
