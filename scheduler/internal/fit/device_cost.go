package fit

import (
	"cmp"
	"slices"

	"github.com/berthd/berth/scheduler/topology"
)

// pickCost is the cost of a choice of devices. Fields are compared in order.
type pickCost struct {
	// outside counts the devices outside the chosen cells. Each GPU counts as gpuOutside devices.
	outside int
	// distance sums the distances between the devices of each request. For a request with near, it
	// sums the distances between each device and its closest target, in both directions.
	distance uint64
	// share is the sum of shareRank over the devices that are granted in part.
	share uint64
	// split penalises fragmentation. It has one entry per level (link, PCI root, cell). For each
	// device set that the choice uses only in part, the entry adds the square of the set's number
	// of free devices.
	split [topology.Levels]int
}

func (c *pickCost) compare(o *pickCost) int {
	return cmp.Or(c.compareSums(o), slices.Compare(c.split[:], o.split[:]))
}

// compareSums is like compare, but ignores split, which is known only for a complete choice. The
// other fields never decrease as devices are added.
func (c *pickCost) compareSums(o *pickCost) int {
	return cmp.Or(cmp.Compare(c.outside, o.outside), cmp.Compare(c.distance, o.distance), cmp.Compare(c.share, o.share))
}

// gpuOutside is the weight of a GPU in pickCost.outside, relative to other devices. It ensures
// that CPUs are placed next to the GPU rather than next to the NIC.
const gpuOutside = 16

// shareRank ranks a device as the source of a share. Lower is better. If there is a GPU demand, it
// prefers the GPU whose remaining capacity would be most useful. Otherwise it prefers the device
// with the least free capacity.
func (p *deviceSearch) shareRank(d int, share uint32) uint64 {
	if p.ranked && IsGPU(p.m.Devices[d].Kind) {
		return p.ranks[d]
	}
	return uint64(p.free[d] - share)
}

// charge adds the cost of one more device.
func (p *deviceSearch) charge(w *DeviceRequest, picked []int32, d int) {
	if !p.inside.has(p.m.Devices[d].Cell) {
		p.cost.outside++
		if IsGPU(w.Need.Kind) {
			p.cost.outside += gpuOutside - 1
		}
	}
	if w.Need.near == "" {
		for _, o := range picked {
			p.cost.distance += deviceDistance(p.m, int(o), d)
		}
	}
	if w.Need.Share < topology.WholeDevice {
		p.cost.share += p.shareRank(d, w.Need.Share)
	}
}

// addNearCost reports whether each picked device is near one of its targets, and adds their
// distances to the cost.
func (p *deviceSearch) addNearCost(w *DeviceRequest, picks []int32) bool {
	for _, d := range picks {
		least, near := ^uint64(0), false
		for _, t := range w.targets {
			for _, o := range p.picks[t] {
				near = near || areNear(p.m, int(d), int(o), w.Need.within)
				least = min(least, deviceDistance(p.m, int(d), int(o)))
			}
		}
		if !near {
			return false
		}
		p.cost.distance += least
	}
	for _, t := range w.targets {
		for _, o := range p.picks[t] {
			least := ^uint64(0)
			for _, d := range picks {
				least = min(least, deviceDistance(p.m, int(d), int(o)))
			}
			p.cost.distance += least
		}
	}
	return true
}

// addSplitCost computes pickCost.split for a complete choice.
func (p *deviceSearch) addSplitCost() {
	clear(p.touched)
	for i := range p.req.DeviceRequests {
		for _, d := range p.picks[i] {
			if p.idle.Contains(int(d)) {
				p.touched.Add(int(d))
			}
		}
	}
	for i := range p.m.Sets {
		set := &p.m.Sets[i]
		if taken := set.Devices.CountCommon(p.touched); taken > 0 {
			if free := set.Devices.CountCommon(p.idle); taken < free {
				p.cost.split[set.Level] += free * free
			}
		}
	}
}
