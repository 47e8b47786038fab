package machine

import (
	"fmt"

	"github.com/berthd/berth/problem"
)

const (
	// sparePorts is the number of ports for hotplug. Each guest NUMA node with its own host bridge
	// gets one more.
	sparePorts = 8
	// maxBridgedNodes is the number of guest NUMA nodes above which only those with devices get a
	// host bridge.
	maxBridgedNodes = 8
	// The PCI bus numbers from firstBridgeBus to lastBus are divided among the host bridges of the
	// guest NUMA nodes.
	firstBridgeBus, lastBus = 128, 255
	// portsPerSlot is the number of functions in a slot, each of which can be a port.
	portsPerSlot = 8
)

// portPrefix is the ID prefix of ports.
const portPrefix = "port"

// bus allocates PCI addresses.
type bus struct {
	next int
	// chassis counts the VM's ports.
	chassis int
	// bridges holds the host bridge of each guest NUMA node, or nil.
	bridges []*bridge
	// main holds the ports without NUMA affinity.
	main bridge
}

// bridge is a bus that has ports.
type bridge struct {
	id string
	// node is the bridge's guest NUMA node, or -1.
	node int
	// slot is the slot whose functions are being used as ports; ports counts them.
	slot, ports int
	// next is the next free slot of a bridge other than the root bus.
	next int
}

// slot allocates the next slot of the root bus.
func (b *builder) slot() (int, error) {
	if b.bus.next == 0 {
		b.bus.next = b.board.firstSlot
	}
	if b.bus.next > b.board.lastSlot {
		return 0, problem.New(problem.Invalid, "config", "the VM has more devices than machine type %s supports", b.board.kind).
			WithRemedy("remove some, or put disks on the scsi bus, where they share one slot")
	}
	b.bus.next++
	return b.bus.next - 1, nil
}

// integratedDevice emits a device with a fixed address, which cannot be unplugged.
func (b *builder) integratedDevice(p props) error {
	slot, err := b.slot()
	if err != nil {
		return err
	}
	if b.board.microvm() {
		b.device(p)
		return nil
	}
	b.device(p.with("bus", b.board.root).with("addr", fmt.Sprintf("%#x", slot)))
	return nil
}

// pluggableDevice emits a hot-unpluggable device with a stable address. node is the device's guest
// NUMA node, or -1 for no affinity.
func (b *builder) pluggableDevice(p props, node int) error {
	if !b.board.ports {
		return b.integratedDevice(p)
	}
	port, err := b.port(node)
	if err != nil {
		return err
	}
	if b.part != nil {
		b.part.Bus = port
		b.device(p)
		return nil
	}
	b.device(p.with("bus", port))
	return nil
}

// hostBridges creates a host bridge per guest NUMA node, so that the guest sees the devices' NUMA
// affinity. If there are more than maxBridgedNodes NUMA nodes, only those with devices get a
// bridge.
func (b *builder) hostBridges(c *cpus, used func(node int) bool) error {
	b.bus.main = bridge{id: b.board.root, node: -1}
	b.bus.bridges = make([]*bridge, len(c.nodes))
	if !b.board.ports || len(c.nodes) < 2 {
		return nil
	}
	first, step := firstBridgeBus, (lastBus-firstBridgeBus)/len(c.nodes)
	for i := range c.nodes {
		if len(c.nodes) > maxBridgedNodes && !used(i) {
			continue
		}
		br := &bridge{id: fmt.Sprintf("pxb%d", i), node: i}
		err := b.integratedDevice(props{
			{"driver", "pxb-pcie"}, {"id", br.id}, {"bus_nr", first + i*step}, {"numa_node", i},
		})
		if err != nil {
			return err
		}
		b.bus.bridges[i] = br
	}
	return nil
}

// port creates a PCIe port and returns its ID.
func (b *builder) port(node int) (string, error) {
	br := &b.bus.main
	if node >= 0 && b.bus.bridges[node] != nil {
		br = b.bus.bridges[node]
	}
	function := br.ports % portsPerSlot
	if function == 0 {
		br.slot = br.next
		br.next++
		if br == &b.bus.main {
			slot, err := b.slot()
			if err != nil {
				return "", err
			}
			br.slot = slot
		}
	}
	br.ports++
	id := fmt.Sprintf("%s%d", portPrefix, b.bus.chassis)
	b.bus.chassis++
	part := b.part
	if part != nil {
		part.Node = br.node
	}
	b.part = nil // the port remains when its device is unplugged
	b.device(props{
		{"driver", "pcie-root-port"}, {"id", id}, {"bus", br.id},
		{"addr", fmt.Sprintf("%#x.%d", br.slot, function)}, {"chassis", b.bus.chassis},
	}.withIf(function == 0, "multifunction", true))
	b.part = part
	return id, nil
}

// spares creates the ports for hotplug.
func (b *builder) spares() error {
	if !b.board.ports {
		return nil
	}
	for i, br := range b.bus.bridges {
		if br == nil {
			continue
		}
		if err := b.spare(i); err != nil {
			return err
		}
	}
	for range sparePorts {
		if err := b.spare(-1); err != nil {
			return err
		}
	}
	return nil
}

func (b *builder) spare(node int) error {
	id, err := b.port(node)
	b.out.SparePorts = append(b.out.SparePorts, SparePort{ID: id, Node: node})
	return err
}
