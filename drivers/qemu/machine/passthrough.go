package machine

import (
	"fmt"
	"slices"
	"strings"

	"github.com/berthd/berth/problem"
)

// passthroughDevice is a granted device and the companion functions that are passed through with it.
type passthroughDevice struct {
	device *Device
	// companions lists the functions in the same slot and IOMMU group, such as a GPU's audio and USB
	// controllers. No other task can use them.
	companions []string
	node       int
}

// planPassthrough checks that the guest gets whole IOMMU groups, because the members of a group
// are not isolated from each other.
func planPassthrough(in *Input, c *cpus, b *board) ([]passthroughDevice, error) {
	granted := make(map[string]bool)
	for _, d := range in.Devices {
		granted[d.Address] = true
	}
	taken := make(map[string]bool)
	var out []passthroughDevice
	for i := range in.Devices {
		d := &in.Devices[i]
		if err := checkPassthrough(in, d, b); err != nil {
			return nil, err
		}
		p := passthroughDevice{device: d, node: -1}
		if d.Cell >= 0 {
			p.node = c.nodeOf(uint32(d.Cell))
		}
		for _, f := range d.Group {
			switch {
			case granted[f.Address], taken[f.Address], isBridge(f.Class):
			case slotOf(f.Address) == slotOf(d.Address):
				taken[f.Address] = true
				p.companions = append(p.companions, f.Address)
			case isCompanion(f, in.Devices):
				// The function is a companion of another granted device.
			default:
				return nil, sharedGroupError(d, f)
			}
		}
		slices.Sort(p.companions)
		out = append(out, p)
	}
	return out, nil
}

func checkPassthrough(in *Input, d *Device, b *board) error {
	if b.microvm() {
		return invalid("machine", "machine type microvm does not support device passthrough, but the task was granted %s", d.ID)
	}
	if d.Address == "" {
		return problem.New(problem.Invalid, "resources.devices", "%s %s is not a PCI function, so it cannot be passed through to a VM", d.Kind, d.ID).
			WithRemedy("request whole devices")
	}
	for _, g := range in.Grant.GetDevices() {
		if g.GetId() == d.ID && g.GetShareMilli() != 0 && g.GetShareMilli() < 1000 {
			return problem.New(problem.Invalid, "resources.devices", "the task has a share of %s, but a VM can use only whole devices", d.ID).
				WithRemedy("remove share from the request")
		}
	}
	return nil
}

func sharedGroupError(d *Device, f Function) error {
	return problem.New(problem.Invalid, "resources.devices", "%s %s shares its IOMMU group with %s (%s), which is not granted to the task",
		d.Kind, d.ID, f.Address, f.Words).
		WithRemedy("request both, move one to another PCI slot, or enable Access Control Services (ACS) in the host's firmware")
}

// isBridge reports whether a PCI class is a bridge (06xx). Bridges stay with the host.
func isBridge(class string) bool { return strings.HasPrefix(strings.TrimPrefix(class, "0x"), "06") }

// slotOf strips the function number from an address.
func slotOf(address string) string {
	slot, _, _ := strings.Cut(address, ".")
	return slot
}

func isCompanion(f Function, devices []Device) bool {
	return slices.ContainsFunc(devices, func(d Device) bool {
		return slotOf(d.Address) == slotOf(f.Address) && inGroup(d.Group, f.Address)
	})
}

func inGroup(group []Function, address string) bool {
	return slices.ContainsFunc(group, func(f Function) bool { return f.Address == address })
}

// passthrough emits the devices, each in its NUMA node.
func (b *builder) passthrough(devices []passthroughDevice) error {
	for i, d := range devices {
		id := "host-" + strings.ReplaceAll(d.device.Address, ":", "-")
		for _, n := range b.in.Nics {
			if n.Config.GetMode() == "vf" && n.VF == d.device.ID {
				id = NicID(n.Config.GetName())
				if b.out.VFMACs == nil {
					b.out.VFMACs = map[string]string{}
				}
				b.out.VFMACs[d.device.Address] = n.MAC
			}
		}
		b.begin(id)
		p := props{{"driver", "vfio-pci"}, {"id", id}, {"host", d.device.Address}}
		b.out.Passthrough = append(append(b.out.Passthrough, d.device.Address), d.companions...)
		if len(d.companions) == 0 {
			if err := b.pluggableDevice(p, d.node); err != nil {
				return err
			}
		} else if err := b.multiFunction(p, id, &devices[i]); err != nil {
			return err
		}
		b.end()
	}
	return nil
}

// multiFunction puts a device and its companions into one guest slot: slot 0 of a port, or a root bus
// slot on a board without ports.
func (b *builder) multiFunction(p props, id string, d *passthroughDevice) error {
	slot := 0
	var err error
	if b.board.ports {
		b.part.Bus, err = b.port(d.node)
	} else {
		b.part.Bus = b.board.root
		slot, err = b.slot()
	}
	if err != nil {
		return err
	}
	// Function 0 comes last, because adding it completes the slot.
	for i, address := range d.companions {
		b.device(props{
			{"driver", "vfio-pci"}, {"id", fmt.Sprintf("%s-%d", id, i+1)}, {"host", address},
			{"addr", fmt.Sprintf("%#x.%d", slot, i+1)},
		})
	}
	b.device(p.with("addr", fmt.Sprintf("%#x.0", slot)).with("multifunction", true))
	return nil
}
