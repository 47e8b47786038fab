package fit

import "github.com/berthd/berth/scheduler/topology"

// Components of the distance between devices. Links matter most, then location.
const (
	unlinked    = 1000 // exceeds the maximum of 127 lanes
	linkStep    = 1000 // exceeds any distance that location adds
	otherCell   = 100  // plus the NUMA distance, up to 255
	ownCell     = 50
	unknownCell = 500
)

// deviceDistance returns the distance between two devices. More link lanes make the distance
// smaller. Location adds 0 if the devices share a PCI root, 50 if they share a cell, and otherwise
// an amount that depends on the NUMA distance.
func deviceDistance(m *topology.Machine, a, b int) uint64 {
	link := uint64(unlinked)
	if lanes := m.Lanes(a, b); lanes > 0 {
		link = uint64(128 - lanes)
	}
	x, y := &m.Devices[a], &m.Devices[b]
	place := uint64(unknownCell)
	switch {
	case x.PCIRoot != "" && x.PCIRoot == y.PCIRoot:
		place = 0
	case x.Cell < 0 || y.Cell < 0:
	case x.Cell == y.Cell:
		place = ownCell
	default:
		place = otherCell + uint64(min(m.Distance(x.Cell, y.Cell), 255))
	}
	return link*linkStep + place
}

// areNear reports whether two devices are within the given proximity.
func areNear(m *topology.Machine, a, b int, within proximity) bool {
	x, y := &m.Devices[a], &m.Devices[b]
	switch within {
	case sameCell:
		return x.Cell >= 0 && x.Cell == y.Cell
	case sameSocket:
		return x.Cell >= 0 && y.Cell >= 0 && m.Cells[x.Cell].Socket == m.Cells[y.Cell].Socket
	}
	return m.Linked(a, b, "pcie")
}
