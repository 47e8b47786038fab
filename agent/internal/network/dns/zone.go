package dns

import (
	"fmt"
	"math/rand/v2"
	"strings"

	"github.com/miekg/dns"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// negativeTTL is how many seconds clients may cache that a private zone lacks a record.
	negativeTTL = 5
	// maxTXTString is the length of one string in a TXT record (RFC 1035 3.3).
	maxTXTString = 255
)

// Zone is a private zone. It is immutable.
type Zone struct {
	origin string
	// names has the records by canonical name. A name that only has names below it has none.
	names map[string][]dns.RR
}

// NewZone parses a zone.
func NewZone(spec *berthv1.DNSZone) (*Zone, error) {
	z := &Zone{origin: dns.CanonicalName(spec.GetDomain()), names: map[string][]dns.RR{}}
	if !berthv1.IsDomainName(z.origin) {
		return nil, fmt.Errorf("invalid domain %.80q", spec.GetDomain())
	}
	z.names[z.origin] = []dns.RR{z.soa(), &dns.NS{Hdr: dns.RR_Header{Rrtype: dns.TypeNS, Class: dns.ClassINET, Ttl: negativeTTL}, Ns: nameserver}}
	for _, record := range spec.GetRecords() {
		owner := z.origin
		if record.GetName() != "@" {
			owner = strings.ToLower(record.GetName()) + "." + z.origin
		}
		if !berthv1.IsDomainName(strings.TrimPrefix(owner, "*.")) {
			return nil, fmt.Errorf("invalid record name %.80q", record.GetName())
		}
		for _, value := range record.GetValues() {
			rr, err := z.parse(record.GetType(), value)
			if err != nil {
				return nil, fmt.Errorf("record %q: %w", record.GetName(), err)
			}
			rr.Header().Ttl = record.GetTtl()
			z.names[owner] = append(z.names[owner], rr)
		}
		for name := owner; name != z.origin; name = parentOf(name) {
			if _, ok := z.names[name]; !ok {
				z.names[name] = nil
			}
		}
	}
	return z, nil
}

// parse parses one value. Names in it are relative to the zone unless they end with a dot.
func (z *Zone) parse(kind, value string) (dns.RR, error) {
	if kind == "TXT" {
		rr := &dns.TXT{Hdr: dns.RR_Header{Rrtype: dns.TypeTXT, Class: dns.ClassINET}}
		for first := true; first || value != ""; first = false {
			n := min(len(value), maxTXTString)
			rr.Txt, value = append(rr.Txt, strings.ReplaceAll(value[:n], `\`, `\\`)), value[n:]
		}
		return rr, nil
	}
	if _, known := dns.StringToType[kind]; known && strings.TrimSpace(value) != "" && !strings.ContainsAny(value, "\r\n") {
		if rr, ok := dns.NewZoneParser(strings.NewReader("@ 0 IN "+kind+" "+value+"\n"), z.origin, "").Next(); ok {
			return rr, nil
		}
	}
	return nil, fmt.Errorf("invalid %.10s value %.80q", kind, value)
}

func parentOf(name string) string {
	next, _ := dns.NextLabel(name, 0)
	return name[next:]
}

// lookup returns the records for a question in the zone, or else its name's CNAME record.
func (z *Zone) lookup(q dns.Question) (records []dns.RR, rcode int) {
	name := dns.CanonicalName(q.Name)
	all, exists := z.names[name]
	if !exists { // only the wildcard of the closest existing ancestor applies (RFC 4592)
		for found := false; !found && len(name) > len(z.origin); {
			name = parentOf(name)
			_, found = z.names[name]
		}
		if all, exists = z.names["*."+name]; !exists {
			return nil, dns.RcodeNameError
		}
	}
	for _, i := range rand.Perm(len(all)) {
		if t := all[i].Header().Rrtype; t == q.Qtype || t == dns.TypeCNAME || q.Qtype == dns.TypeANY {
			rr := dns.Copy(all[i])
			rr.Header().Name = q.Name
			records = append(records, rr)
		}
	}
	return records, dns.RcodeSuccess
}

func (z *Zone) soa() dns.RR {
	return &dns.SOA{
		Hdr: dns.RR_Header{Name: z.origin, Rrtype: dns.TypeSOA, Class: dns.ClassINET, Ttl: negativeTTL},
		Ns:  nameserver, Mbox: "hostmaster." + zone, Serial: 1, Refresh: 3600, Retry: 600, Expire: 86400, Minttl: negativeTTL,
	}
}
