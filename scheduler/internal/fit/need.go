package fit

import (
	"slices"

	"github.com/berthd/berth/scheduler/topology"
)

// taskNeed is the resource requirement of one task.
type taskNeed struct {
	name string
	Need
	overcommitted uint64 // MiB in addition to Need.Memory
}

// Need is a requirement for the resources that belong to NUMA cells.
type Need struct {
	Milli     uint64 // shared millicores
	Cores     int    // whole physical cores
	Threads   int    // single exclusive threads
	Memory    uint64
	Hugepages []topology.Hugepages
	Devices   []DeviceNeed
}

// simple reports whether only shared CPU and memory are required.
func (n *Need) simple() bool {
	return n.Cores == 0 && n.Threads == 0 && len(n.Hugepages) == 0 && len(n.Devices) == 0
}

// LeastMilli returns the minimum CPU requirement in millicores. The actual usage is higher if the
// granted cores have several threads.
func (n *Need) LeastMilli() uint64 { return n.Milli + 1000*uint64(n.Cores+n.Threads) }

func (n *Need) add(o *Need) {
	n.Milli += o.Milli
	n.Cores += o.Cores
	n.Threads += o.Threads
	n.Memory += o.Memory
	n.Devices = append(n.Devices, o.Devices...)
	for _, h := range o.Hugepages {
		n.addPages(h)
	}
}

// pageIndex returns the index of a page size in Hugepages, or -1.
func (n *Need) pageIndex(sizeKiB uint64) int {
	return slices.IndexFunc(n.Hugepages, func(x topology.Hugepages) bool { return x.SizeKiB == sizeKiB })
}

func (n *Need) addPages(h topology.Hugepages) {
	if i := n.pageIndex(h.SizeKiB); i < 0 {
		n.Hugepages = append(n.Hugepages, h)
	} else {
		n.Hugepages[i].Count += h.Count
	}
}

// devicesOf returns the number of requested devices of a kind.
func devicesOf(n *Need, kind string) (count int) {
	for i := range n.Devices {
		if d := &n.Devices[i]; d.Kind == kind {
			count += d.Count
		}
	}
	return count
}
