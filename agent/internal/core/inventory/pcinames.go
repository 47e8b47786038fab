package inventory

import (
	"bufio"
	"cmp"
	"io"
	"strings"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// vendors override pci.ids, so that constraints do not depend on the version of that file.
var vendors = map[string]string{
	"1002": "AMD", "1022": "AMD", "10de": "NVIDIA", "10ee": "Xilinx", "14e4": "Broadcom", "15b3": "Mellanox",
	"19e5": "Huawei", "1d0f": "Amazon", "1da3": "Habana", "8086": "Intel",
}

// pciNames caches names from pci.ids by "vendor" and "vendor:device". It holds only the IDs that
// the host has; the whole database takes several megabytes.
type pciNames map[string]string

// label sets the vendor and model of each function.
func (names pciNames) label(t tree, functions []*berthv1.PciFunction) {
	cached := len(names)
	for _, f := range functions {
		for _, id := range []string{f.GetVendorId(), f.GetVendorId() + ":" + f.GetDeviceId()} {
			names[id] = cmp.Or(names[id], id)
		}
	}
	if len(names) > cached {
		for _, name := range []string{"usr/share/misc/pci.ids", "usr/share/hwdata/pci.ids", "usr/share/pci.ids"} {
			if file, err := t.fs.Open(name); err == nil {
				names.scan(file)
				file.Close()
				break
			}
		}
	}
	for _, f := range functions {
		f.Vendor = cmp.Or(vendors[f.GetVendorId()], names[f.GetVendorId()])
		f.Model = names[f.GetVendorId()+":"+f.GetDeviceId()]
	}
}

func (names pciNames) scan(database io.Reader) {
	vendor := ""
	for lines := bufio.NewScanner(io.LimitReader(database, maxText)); lines.Scan(); {
		id, name, ok := strings.Cut(lines.Text(), "  ")
		if !ok || strings.HasPrefix(id, "#") {
			continue
		}
		if device, nested := strings.CutPrefix(id, "\t"); nested {
			id = vendor + ":" + device
		} else {
			vendor = id
		}
		if names[id] != "" {
			names[id] = strings.ToValidUTF8(name, "?")
		}
	}
}
