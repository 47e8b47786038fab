package vmimport

import (
	"cmp"
	"maps"
	"net"
	"net/netip"
	"slices"
	"strings"

	"github.com/berthd/berth/internal/vm/vmdef"
)

// Mapping translates the names of a source. Its keys are in canonical form.
type Mapping struct {
	// Networks maps a network or a MAC address to a tenant network, NAT or None.
	Networks map[string]string
	// Datastores maps to pools.
	Datastores map[string]string
	// Addresses maps a MAC address or a network to IP addresses with commas between them. The key "" is a VM's first NIC on a tenant network.
	Addresses map[string]string

	// spellings has the keys as the user wrote them.
	spellings map[string]string
}

func canonical(key string) string {
	if mac, err := net.ParseMAC(strings.TrimSpace(key)); err == nil {
		return mac.String()
	}
	return strings.ToLower(strings.TrimSpace(key))
}

func lookUp(m map[string]string, key string) string {
	if key == "" {
		return ""
	}
	return m[canonical(key)]
}

func (m *Mapping) addressesOf(n *vmdef.NIC, first bool) []string {
	text := cmp.Or(lookUp(m.Addresses, n.MAC), lookUp(m.Addresses, n.Network))
	if text == "" && first {
		text = m.Addresses[""]
	}
	return splitAddresses(text)
}

func splitAddresses(text string) []string {
	return strings.FieldsFunc(text, func(r rune) bool { return r == ',' || r == ' ' })
}

// Set adds an entry. kind is "networks", "datastores" or "addresses".
func (m *Mapping) Set(kind, key, value string) error {
	target := map[string]*map[string]string{"networks": &m.Networks, "datastores": &m.Datastores, "addresses": &m.Addresses}[kind]
	switch value = strings.TrimSpace(value); {
	case target == nil:
		return invalid("unknown map %.80q", kind).WithRemedy("use networks, datastores or addresses")
	case value == "" || key == "" && kind != "addresses":
		return invalid("invalid entry %.200q", key+"="+value).WithRemedy("use SOURCE=TARGET")
	case *target == nil:
		*target = map[string]string{}
	}
	for _, address := range splitAddresses(value) {
		if _, err := netip.ParseAddr(address); kind == "addresses" && err != nil {
			return invalid("invalid IP address %.80q", address).WithRemedy("use an address without a prefix length, such as 10.0.0.5")
		}
	}
	if m.spellings == nil {
		m.spellings = map[string]string{}
	}
	(*target)[canonical(key)], m.spellings[canonical(key)] = value, key
	return nil
}

// Unused returns the keys that none of the sources has.
func (m *Mapping) Unused(sources []*Source) (keys []string) {
	networks, datastores := map[string]bool{"": true}, map[string]bool{}
	for _, s := range sources {
		for _, n := range s.VM.NICs {
			networks[n.MAC], networks[canonical(n.Network)] = true, true
		}
		for _, d := range s.VM.Disks {
			datastores[canonical(d.Datastore)] = true
		}
	}
	for i, entries := range []map[string]string{m.Networks, m.Addresses, m.Datastores} {
		for _, key := range slices.Sorted(maps.Keys(entries)) {
			if known := []map[string]bool{networks, networks, datastores}[i]; !known[key] {
				keys = append(keys, m.spellings[key])
			}
		}
	}
	return keys
}
