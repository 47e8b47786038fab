package dns

import (
	"context"
	"log/slog"
	"net"
	"net/netip"
	"strings"
	"testing"

	"github.com/miekg/dns"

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

// TestDNS64Forwarded covers answers that only other name servers send.
func TestDNS64Forwarded(t *testing.T) {
	records := map[string][]string{
		"A mapped.example.": {"A 192.0.2.1"}, "AAAA mapped.example.": {"AAAA ::ffff:192.0.2.1"},
		"AAAA mixed.example.": {"AAAA ::ffff:192.0.2.1", "AAAA 2001:db8::1"},
		"A alias.example.":    {"CNAME cdn.example.", "A 192.0.2.2"}, "AAAA alias.example.": {"CNAME cdn.example."},
		"A lame.example.":     {"A 192.0.2.3"},
		"AAAA flaky.example.": {},
	}
	upstream := func(conn *dns.Conn) {
		defer conn.Close()
		q, err := conn.ReadMsg()
		if err != nil {
			return
		}
		m, name := new(dns.Msg).SetReply(q), q.Question[0].Name
		texts, ok := records[dns.TypeToString[q.Question[0].Qtype]+" "+name]
		if !ok {
			m.Rcode = dns.RcodeServerFailure
		}
		for _, text := range texts {
			rr, _ := dns.NewRR(name + " " + text)
			if m.Answer = append(m.Answer, rr); strings.HasPrefix(text, "CNAME") {
				name = "cdn.example."
			}
		}
		_ = conn.WriteMsg(m)
	}
	f := &Forwarder{
		Server:    New(Config{Catalog: testCluster(), Log: slog.New(slog.DiscardHandler)}),
		Tenant:    &Tenant{Namespace: "default", NAT64: netip.MustParsePrefix("fd64::/96")},
		Upstreams: func(netip.Addr) []netip.AddrPort { return make([]netip.AddrPort, 1) },
		Dial: func(context.Context, string, string) (net.Conn, error) {
			client, server := net.Pipe()
			go upstream(&dns.Conn{Conn: server})
			return client, nil
		},
	}
	for name, want := range map[string]string{
		"mapped": "NOERROR fd64::c000:201", "mixed": "NOERROR 2001:db8::1", "alias": "NOERROR cdn.example., fd64::c000:202",
		"lame": "NOERROR fd64::c000:203", "flaky": "SERVFAIL",
	} {
		if got := askForwarder(t, f, "AAAA "+name+".example."); got != want {
			t.Errorf("%s: got %q, want %q", name, got, want)
		}
	}
}
