package device

import (
	"path"
	"slices"
)

// Selection is the operator's choice of devices. Each pattern is a glob that is matched against a
// device's ID, kind, PCI address, "vendor:device" IDs, UUID, PF and plugin resource name.
type Selection struct {
	// Include, unless empty, lists the only devices to offer. Exclude overrides it.
	Include, Exclude []string
}

// Offers reports whether the selection admits d.
func (s Selection) Offers(d *Device) bool {
	return !matches(s.Exclude, d) && (len(s.Include) == 0 && !d.Optional || matches(s.Include, d))
}

func matches(patterns []string, d *Device) bool {
	a := d.GetAttributes()
	names := []string{d.GetId(), d.GetKind(), d.Function, a["pci.vendor"] + ":" + a["pci.device"], a["uuid"], a["parent.uuid"], a["pf"], a["resource"]}
	return slices.ContainsFunc(patterns, func(pattern string) bool {
		return slices.ContainsFunc(names, func(name string) bool {
			ok, _ := path.Match(pattern, name)
			return ok && name != ""
		})
	})
}
