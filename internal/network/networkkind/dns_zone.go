package networkkind

import (
	"cmp"
	"fmt"
	"strconv"
	"strings"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/network/tenantnet"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// DNSZone is the kind "dns_zone".
var DNSZone = &resource.Kind[*berthv1.DNSZone]{
	Info: resource.Info{
		Name: "dns_zone", Description: "A private DNS zone.",
		Scope: resource.Namespaced, Since: 3, Read: "read", Write: "network", Controllers: []string{"dns_zone"},
	},
	Example: &berthv1.DNSZone{Domain: "corp.example", Networks: []string{"shop"}, Records: []*berthv1.DNSRecord{
		{Name: "db", Type: "A", Values: []string{"10.20.0.15"}}, {Name: "www", Type: "CNAME", Values: []string{"web.default.berth."}},
	}},
	Validate: validateDNSZone,
	Refs:     func(z *berthv1.DNSZone) []resource.Ref { return resource.RefsTo("network", z.GetNetworks()...) },
	Columns: []resource.Column[*berthv1.DNSZone]{
		{Title: "domain", Value: (*berthv1.DNSZone).GetDomain},
		{Title: "networks", Value: func(z *berthv1.DNSZone) string { return resource.Join(z.GetNetworks()) }},
		{Title: "records", Value: func(z *berthv1.DNSZone) string { return strconv.Itoa(len(z.GetRecords())) }},
	},
}

func canonicalDomain(z *berthv1.DNSZone) string {
	return strings.ToLower(strings.TrimSuffix(z.GetDomain(), "."))
}

func validateDNSZone(z *berthv1.DNSZone) error {
	domain := canonicalDomain(z)
	switch {
	case !berthv1.IsDomainName(z.GetDomain()):
		return resource.Invalid("domain", "invalid domain %.80q", z.GetDomain())
	case strings.HasSuffix("."+domain, ".berth"):
		return resource.Invalid("domain", "names in berth. are reserved for services and instances")
	}
	if err := cmp.Or(resource.CheckNames("networks", 64, z.GetNetworks()...), resource.CheckLength("records", len(z.GetRecords()), 500)); err != nil {
		return err
	}
	types := map[string]map[string]bool{}
	for i, r := range z.GetRecords() {
		at, name, kind := fmt.Sprintf("records[%d].", i), strings.ToLower(r.GetName()), cmp.Or(r.GetType(), "A")
		if types[name] == nil {
			types[name] = map[string]bool{}
		}
		switch {
		case name != "@" && !berthv1.IsDomainName(strings.TrimPrefix(name+"."+domain, "*.")):
			return resource.Invalid(at+"name", "invalid record name %.80q", r.GetName()).WithRemedy(`use a name relative to the zone, "@" or "*"`)
		case types[name][kind]:
			return resource.Invalid(at+"name", "%s has two %s records", name, kind).WithRemedy("list all values in one record")
		case types[name]["CNAME"], kind == "CNAME" && (len(types[name]) > 0 || name == "@" || len(r.GetValues()) > 1):
			return resource.Invalid(at+"type", "a CNAME has one value, is the only record of its name, and cannot be at the top of the zone")
		}
		types[name][kind] = true
		if err := resource.CheckList(at+"values", r.GetValues(), 64, fmt.Sprintf("use a value such as %q", recordExamples[kind]), func(value string) error {
			if !validRecord(kind, value) {
				return fmt.Errorf("invalid %s value %.80q", kind, value)
			}
			return nil
		}); err != nil {
			return err
		}
	}
	return nil
}

var (
	recordExamples = map[string]string{
		"A": "10.20.0.15", "AAAA": "fd20::15", "CAA": `0 issue "ca.example"`, "CNAME": "db.corp.example.", "MX": "10 mail.corp.example.",
		"PTR": "db.corp.example.", "SRV": "10 5 5432 db.corp.example.", "TXT": "text of at most 2048 bytes",
	}
	caaValue = resource.Pattern(`^(0|128) [a-z0-9]{1,15} "[ !#-\[\]-~]{0,255}"$`)
)

func validRecord(kind, value string) bool {
	switch kind {
	case "A", "AAAA":
		a, err := tenantnet.ParseAddress(value)
		return err == nil && a.Is4() == (kind == "A")
	case "TXT":
		return len(value) <= 2048
	case "CAA":
		return caaValue.MatchString(value)
	}
	// The other types have numbers, followed by a name.
	fields, numbers := strings.Split(value, " "), map[string]int{"MX": 1, "SRV": 3}[kind]
	if len(fields) != numbers+1 {
		return false
	}
	for _, digits := range fields[:numbers] {
		if _, err := strconv.ParseUint(digits, 10, 16); err != nil {
			return false
		}
	}
	return berthv1.IsDomainName(fields[numbers]) || fields[numbers] == "." && numbers > 0
}

func admitDNSZone(a resource.Admission, z *berthv1.DNSZone) error {
	for _, name := range z.GetNetworks() {
		for other := range a.Others(DNSZone.Name, Network.Ref(a.Ref.GetNamespace(), name)) {
			if canonicalDomain(DNSZone.Spec(other)) == canonicalDomain(z) {
				return resource.Conflict("domain", "%s already serves %s on network %q", a.Describe(other), z.GetDomain(), name).WithRemedy("add the records to that zone")
			}
		}
	}
	return nil
}
