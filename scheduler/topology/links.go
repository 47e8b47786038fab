package topology

import "math/bits"

// NVLink is a link type. It is also the name of the device attribute that identifies an NVLink
// domain: a set of devices that are linked through a switch.
const NVLink = "nvlink"

// Link is a direct link between two devices. It only needs to be listed on one of the two devices.
type Link struct {
	// Peer is the ID of the other device. A link to an unknown device is ignored.
	Peer string
	Type string
	// Lanes is the width of the link. 0 counts as 1.
	Lanes uint32
}

// DeviceSet is a bitmap of device indexes.
type DeviceSet []uint64

// NewDeviceSet returns an empty set that is large enough for the node's devices.
func (m *Machine) NewDeviceSet() DeviceSet { return make(DeviceSet, (len(m.Devices)+63)/64) }

// Add adds a device to the set.
func (s DeviceSet) Add(i int) { s[i>>6] |= 1 << (i & 63) }

// Remove removes a device from the set.
func (s DeviceSet) Remove(i int) { s[i>>6] &^= 1 << (i & 63) }

// Contains reports whether a device is in the set.
func (s DeviceSet) Contains(i int) bool { return s[i>>6]&(1<<(i&63)) != 0 }

// CountCommon returns the number of devices that are in both sets.
func (s DeviceSet) CountCommon(o DeviceSet) (n int) {
	for w := range s {
		n += bits.OnesCount64(s[w] & o[w])
	}
	return n
}

// Levels of the device sets that placement tries to keep intact.
const (
	LevelLink = iota // every pair is linked
	LevelRoot        // under one PCI root
	LevelCell        // in one cell
	Levels
)

// Together is a set of two or more devices of one kind that are linked or close to each other, and
// so are more useful if granted together.
type Together struct {
	Level   int
	Kind    int // index in Machine.Kinds
	Devices DeviceSet
}

// A link is encoded in one byte. The low seven bits hold the largest lane count of any link type,
// and the top bit marks NVLink.
const (
	laneBits  = 0x7f
	nvlinkBit = 0x80
)

// link derives the links and sets of the devices, whose IDs and kinds have been validated.
func (m *Machine) link() {
	for i := range m.Devices {
		m.Devices[i].lanes = nil
	}
	for i := range m.Devices {
		for _, l := range m.Devices[i].Links {
			if k := m.DeviceIndex(l.Peer); k >= 0 && k != i {
				m.join(i, k, max(l.Lanes, 1), l.Type == NVLink)
				m.join(k, i, max(l.Lanes, 1), l.Type == NVLink)
			}
		}
	}
	m.joinDomains()
	m.Sets = nil
	m.addSets(LevelLink)
	m.addSets(LevelRoot)
	m.addSets(LevelCell)
	m.findTwins()
}

// join records a link from one device to another.
func (m *Machine) join(from, to int, lanes uint32, nvlink bool) {
	d := &m.Devices[from]
	for len(d.lanes) <= to {
		d.lanes = append(d.lanes, 0)
	}
	b := max(d.lanes[to]&laneBits, uint8(min(lanes, laneBits))) | d.lanes[to]&nvlinkBit
	if nvlink {
		b |= nvlinkBit
	}
	d.lanes[to] = b
}

// joinDomains links the devices of one kind that are in the same NVLink domain.
func (m *Machine) joinDomains() {
	domains := map[[2]string][]int{}
	for i := range m.Devices {
		if d := &m.Devices[i]; d.Attributes[NVLink] != "" {
			key := [2]string{d.Kind, d.Attributes[NVLink]}
			for _, k := range domains[key] {
				m.join(i, k, 1, true)
				m.join(k, i, 1, true)
			}
			domains[key] = append(domains[key], i)
		}
	}
}

// Lanes returns the width of the link between two devices, or 0 if they are not linked.
func (m *Machine) Lanes(a, b int) int {
	if l := m.Devices[a].lanes; b < len(l) {
		return int(l[b] & laneBits)
	}
	return 0
}

// Linked reports whether two devices are linked by NVLink or, for "pcie", share a PCI root.
func (m *Machine) Linked(a, b int, by string) bool {
	if by == NVLink {
		l := m.Devices[a].lanes
		return b < len(l) && l[b]&nvlinkBit != 0
	}
	return m.Devices[a].PCIRoot != "" && m.Devices[a].PCIRoot == m.Devices[b].PCIRoot
}

// Twin returns the first device that is interchangeable with device i, which means that it has the
// same kind, cell, PCI root and links. Unless strict is set, the PCI root is ignored for a device
// that is the only one of its kind under that root.
func (m *Machine) Twin(i int, strict bool) int {
	if strict {
		return int(m.Devices[i].strictTwin)
	}
	return int(m.Devices[i].twin)
}

// deviceLocation is a key that groups devices by kind and position in the topology.
type deviceLocation struct {
	kind, cell int
	root       string
	linked     bool
}

// findTwins precomputes the result of Twin for every device. Being interchangeable is transitive.
func (m *Machine) findTwins() {
	perRoot := map[deviceLocation]int{}
	for i := range m.Devices {
		perRoot[deviceLocation{kind: m.Devices[i].kind, root: m.Devices[i].PCIRoot}]++
	}
	twins, strict := map[deviceLocation][]int{}, map[deviceLocation][]int{}
	for i := range m.Devices {
		d := &m.Devices[i]
		location := deviceLocation{d.kind, d.Cell, d.PCIRoot, len(d.lanes) > 0}
		d.strictTwin = m.twinAmong(strict, location, i)
		if perRoot[deviceLocation{kind: d.kind, root: d.PCIRoot}] == 1 {
			location.root = ""
		}
		d.twin = m.twinAmong(twins, location, i)
	}
}

// twinAmong returns the first device at the same location with the same links, which may be i
// itself.
func (m *Machine) twinAmong(first map[deviceLocation][]int, location deviceLocation, i int) int32 {
	for _, k := range first[location] {
		if m.sameLinks(i, k) {
			return int32(k)
		}
	}
	first[location] = append(first[location], i)
	return int32(i)
}

// sameLinks reports whether two devices have the same links to all others.
func (m *Machine) sameLinks(a, b int) bool {
	x, y := m.Devices[a].lanes, m.Devices[b].lanes
	for i := range max(len(x), len(y)) {
		if i != a && i != b && laneByte(x, i) != laneByte(y, i) {
			return false
		}
	}
	return true
}

func laneByte(lanes []uint8, i int) uint8 {
	if i < len(lanes) {
		return lanes[i]
	}
	return 0
}
