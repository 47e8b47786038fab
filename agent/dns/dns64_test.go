package dns

import (
	"log/slog"
	"net/netip"
	"strings"
	"testing"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func TestDNS64(t *testing.T) {
	corp, err := NewZone(&berthv1.DNSZone{Domain: "corp.example", Records: []*berthv1.DNSRecord{
		record("old", "A", "10.20.0.15", "203.0.113.9"), record("both", "A", "10.20.0.16"), record("both", "AAAA", "fd20::16"),
		record("alias", "CNAME", "old"), record("text", "TXT", "a"), record("self", "A", "127.0.0.1"),
	}})
	if err != nil {
		t.Fatal(err)
	}
	server := New(Config{Catalog: testCluster(), Log: slog.New(slog.DiscardHandler)})
	for line := range strings.Lines(`fd64::/96 AAAA old.corp.example. = NOERROR fd64::a14:f, fd64::cb00:7109
fd64::/96 A old.corp.example. = NOERROR 10.20.0.15, 203.0.113.9
fd64::/96 AAAA both.corp.example. = NOERROR fd20::16
fd64::/96 AAAA text.corp.example. = NOERROR
fd64::/96 AAAA self.corp.example. = NOERROR
fd64::/96 AAAA none.corp.example. = NXDOMAIN
64:ff9b::/96 AAAA alias.corp.example. = NOERROR old.corp.example., 64:ff9b::cb00:7109
none AAAA old.corp.example. = NOERROR`) {
		text, rest, _ := strings.Cut(strings.TrimSpace(line), " ")
		question, want, _ := strings.Cut(rest, " = ")
		prefix, _ := netip.ParsePrefix(text)
		if got := askForwarder(t, &Forwarder{Server: server, Tenant: &Tenant{Namespace: "default", Zones: []*Zone{corp}, NAT64: prefix}}, question); got != want {
			t.Errorf("%s %s: got %q, want %q", text, question, got, want)
		}
	}
}
