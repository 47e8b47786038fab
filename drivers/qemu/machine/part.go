package machine

import (
	"encoding/json"
	"slices"
	"strconv"
	"strings"
)

// Part is a device, with its backends, that can be added, removed or changed while the VM runs.
type Part struct {
	// ID is the device ID; see DiskID, CdromID and NicID.
	ID string `json:"id"`
	// Bus is the port or bus that the device attaches to; unplugging frees a port. It is empty for
	// a device with a fixed address.
	Bus string `json:"bus,omitempty"`
	// Node is the device's guest NUMA node, or -1.
	Node int `json:"node"`
	// Unit is the SCSI ID.
	Unit int `json:"unit,omitempty"`
	// Boot is the boot index, starting at 1, or 0 for none.
	Boot int `json:"boot,omitempty"`
	// Bytes is a disk's minimum size; 0 means the image's size.
	Bytes uint64 `json:"bytes,omitempty"`
	// Volume is set for a disk in a storage pool.
	Volume *AttachedVolume `json:"volume,omitempty"`
	// Down means that an interface's link is down.
	Down bool `json:"down,omitempty"`
	// Tap is the host device of an interface on a tenant network. NoOffloads is as in Nic, and is also
	// set if QEMU's user-mode network lacks the offloads of the VM's hardware version.
	Tap        string `json:"tap,omitempty"`
	NoOffloads bool   `json:"no_offloads,omitempty"`
	// Args create the backends and then the device. A multi-function part has one device per
	// function.
	Args []Arg `json:"args"`
}

// Arg is a QEMU option and its value, which the equivalent QMP command also accepts.
type Arg struct {
	Option string          `json:"option"`
	Value  json.RawMessage `json:"value"`
}

// inPort reports whether the part is in a PCIe port, and therefore hotpluggable.
func (p *Part) inPort() bool { return strings.HasPrefix(p.Bus, portPrefix) }

// Line returns all of QEMU's arguments, without the program name.
func (m *Machine) Line() []string {
	line := slices.Clone(m.Args)
	for _, p := range m.Parts {
		for i, a := range p.Args {
			boot := 0
			if i == len(p.Args)-1 {
				boot = p.Boot
			}
			line = append(line, "-"+a.Option, string(p.value(a, boot)))
		}
	}
	return line
}

// value returns an argument's value. For a device it adds the bus address and the boot index.
func (p *Part) value(a Arg, boot int) json.RawMessage {
	if a.Option != "device" {
		return a.Value
	}
	v := slices.Clone(a.Value[:len(a.Value)-1])
	if boot > 0 {
		v = append(v, `,"bootindex":`+strconv.Itoa(boot)...)
	}
	if p.Bus != "" {
		v = append(v, `,"bus":`+strconv.Quote(p.Bus)...)
	}
	if p.Bus == scsiBus {
		v = append(v, `,"scsi-id":`+strconv.Itoa(p.Unit)...)
	}
	return append(v, '}')
}

// hostAddresses returns the host PCI addresses of a passthrough part, or "".
func (p *Part) hostAddresses() string {
	var all []string
	for _, a := range p.Args {
		var v struct{ Driver, Host string }
		if a.Option == "device" && json.Unmarshal(a.Value, &v) == nil && v.Driver == "vfio-pci" {
			all = append(all, v.Host)
		}
	}
	return strings.Join(all, " ")
}

// sameBackend reports whether two parts with the same ID use the same host devices. If not, one
// must be unplugged for the other.
func (p *Part) sameBackend(o *Part) bool {
	return p != nil && o != nil && p.Tap == o.Tap && p.hostAddresses() == o.hostAddresses()
}

// Granted reports whether the part comes from the task's grant: a vCPU, memory or a host PCI
// function. The servers may reassign such a resource once it has left the grant.
func (p *Part) Granted() bool { return p.Grown() || p.hostAddresses() != "" }

// Has reports whether the VM has the host PCI function at address.
func (m *Machine) Has(address string) bool {
	return slices.ContainsFunc(m.Parts, func(p Part) bool { return slices.Contains(strings.Fields(p.hostAddresses()), address) })
}

// Part returns the part with the given ID, or nil.
func (m *Machine) Part(id string) *Part {
	i := slices.IndexFunc(m.Parts, func(p Part) bool { return p.ID == id })
	if i < 0 {
		return nil
	}
	return &m.Parts[i]
}
