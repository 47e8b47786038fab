package fit

import (
	"cmp"
	"slices"

	"github.com/berthd/berth/scheduler/topology"
)

// deviceSearch finds the cheapest devices for all requests on one node, by branch and bound. It
// skips choices that differ only in interchangeable devices.
type deviceSearch struct {
	u        *topology.Usage
	m        *topology.Machine
	req      *Request
	matching [][]int32 // available matching devices, by request
	picks    [][]int32 // the current choice, by request
	accepted []uint64  // by device: bit k is set if the device is a candidate for request k
	free     []uint32  // free thousandths by device, minus the current choice
	idle     topology.DeviceSet
	touched  topology.DeviceSet
	quota    []int       // devices still to pick by kind and cell, for an even split
	ranker   ShareRanker // nil without GPU demand
	ranked   bool        // ranks is valid
	ranks    []uint64

	inside    cellMask // the cells for aligned devices
	unaligned bool     // ignore alignment
	steps     int      // steps left for this set of cells; see maxPicks
	budget    int      // steps left for all sets of this size; see maxTotalPicks
	found     bool
	cost      pickCost
	lowest    pickCost
	best      []int32 // the devices of the cheapest choice so far, in request order
}

// ShareRanker decides which GPU a share is taken from.
type ShareRanker interface {
	// RankShares stores a rank for each device in dst. Lower is better. It reports false if the
	// request has no share to rank.
	RankShares(u *topology.Usage, req *Request, dst []uint64) bool
}

// SetShareRanker sets the ranker for GPU shares. If r is nil, a share is taken from the device
// with the least free capacity.
func (x *Fitter) SetShareRanker(r ShareRanker) { x.picker.ranker = r }

// cellMask is a set of cell indexes.
type cellMask uint64

func (s cellMask) has(cell int) bool { return cell >= 0 && s&(1<<cell) != 0 }

// maxPicks limits the search steps for one set of cells, and maxTotalPicks limits the steps for
// all sets of one size. When a limit is reached, the best choice so far is used. If none has been
// found, the request does not fit. Choosing 8 of 16 distinct devices takes at most 24,309 steps.
const (
	maxPicks      = 1 << 16
	maxTotalPicks = 1 << 18
)

// prepare collects the candidate devices. It reports false if a request has too few candidates.
func (p *deviceSearch) prepare(u *topology.Usage, req *Request) bool {
	p.u, p.m, p.req = u, u.Machine(), req
	n := len(p.m.Devices)
	p.free, p.accepted = slices.Grow(p.free[:0], n)[:n], slices.Grow(p.accepted[:0], n)[:n]
	numWords := (n + 63) / 64
	p.idle, p.touched = slices.Grow(p.idle[:0], numWords)[:numWords], slices.Grow(p.touched[:0], numWords)[:numWords]
	clear(p.accepted)
	clear(p.idle)
	for i := range n {
		if p.free[i] = u.FreeDevice(i); p.free[i] == topology.WholeDevice {
			p.idle.Add(i)
		}
	}
	p.ranks = slices.Grow(p.ranks[:0], n)[:n]
	p.ranked = p.ranker != nil && p.ranker.RankShares(u, req, p.ranks)
	for len(p.matching) < len(req.DeviceRequests) {
		p.matching, p.picks = append(p.matching, nil), append(p.picks, nil)
	}
	for k := range req.DeviceRequests {
		if p.collectCandidates(k); len(p.matching[k]) < req.DeviceRequests[k].Need.Count {
			return false
		}
	}
	return true
}

// collectCandidates collects the candidates of request k, with interchangeable devices next to each
// other.
func (p *deviceSearch) collectCandidates(k int) {
	d := p.req.DeviceRequests[k].Need
	p.matching[k], p.picks[k] = p.matching[k][:0], p.picks[k][:0]
	kind, last, sorted := p.m.Kind(d.Kind), -1, true
	for i := range p.m.Devices {
		dev := &p.m.Devices[i]
		if dev.KindIndex() != kind || !d.Available(dev, p.free[i]) || !d.Matches(dev) {
			continue
		}
		p.matching[k] = append(p.matching[k], int32(i))
		p.accepted[i] |= 1 << k
		twin := p.m.Twin(i, p.req.strictTwins)
		sorted, last = sorted && twin >= last, twin
	}
	if !sorted {
		slices.SortStableFunc(p.matching[k], func(a, b int32) int {
			return cmp.Compare(p.m.Twin(int(a), p.req.strictTwins), p.m.Twin(int(b), p.req.strictTwins))
		})
	}
}

// pick searches for the cheapest devices and reports whether it found a choice. Aligned devices
// must be in the given cells, unless unaligned is set.
func (p *deviceSearch) pick(inside cellMask, unaligned bool) bool {
	p.inside, p.unaligned = inside, unaligned
	steps := min(maxPicks, p.budget)
	p.steps, p.found, p.cost = steps, false, pickCost{}
	if !p.hasEnough() {
		return false
	}
	p.setCellQuotas()
	p.choose(0, 0)
	p.budget -= steps - max(p.steps, 0)
	return p.found
}

// hasEnough reports whether each request alone has enough candidates in the permitted cells.
func (p *deviceSearch) hasEnough() bool {
	for k := range p.req.DeviceRequests {
		if d := p.req.DeviceRequests[k].Need; !p.unaligned && p.req.Align&AlignmentOf(d.Kind) != 0 {
			inside := 0
			for _, i := range p.matching[k] {
				if p.inside.has(p.m.Devices[i].Cell) {
					inside++
				}
			}
			if inside < d.Count {
				return false
			}
		}
	}
	return true
}

// setCellQuotas sets how many devices of each kind each cell must supply in an even split.
func (p *deviceSearch) setCellQuotas() {
	p.quota = p.quota[:0]
	if p.req.cells == 0 {
		return
	}
	for _, kind := range p.m.Kinds {
		each := 0
		if p.req.Align&AlignmentOf(kind) != 0 {
			each = devicesOf(&p.req.Total, kind) / p.req.cells
		}
		for range p.m.Cells {
			p.quota = append(p.quota, each)
		}
	}
}

// choose picks one more device for request k, from its candidates at index start and above.
func (p *deviceSearch) choose(k, start int) {
	w := &p.req.DeviceRequests[k]
	missing := w.Need.Count - len(p.picks[k])
	if missing == 0 {
		p.next(k)
		return
	}
	before := p.cost
	tried := int32(-1)
	for at := start; at+missing <= len(p.matching[k]); at++ {
		d := p.matching[k][at]
		if !p.usable(w, p.picks[k], int(d)) || tried >= 0 && p.interchangeable(tried, d) {
			continue
		}
		if p.steps--; p.steps < 0 {
			return
		}
		tried = d
		p.charge(w, p.picks[k], int(d))
		if !p.found || p.cost.compareSums(&p.lowest) <= 0 {
			p.grant(k, int(d), w.Need.Share)
			p.choose(k, at+1)
			p.release(k, int(d), w.Need.Share)
		}
		p.cost = before
	}
}

// interchangeable reports whether two devices are equivalent in the current state.
func (p *deviceSearch) interchangeable(a, b int32) bool {
	return p.free[a] == p.free[b] && p.accepted[a] == p.accepted[b] &&
		p.m.Twin(int(a), p.req.strictTwins) == p.m.Twin(int(b), p.req.strictTwins)
}

// usable reports whether a device can be added to those picked for a request.
func (p *deviceSearch) usable(w *DeviceRequest, picked []int32, d int) bool {
	dev := &p.m.Devices[d]
	if !w.Need.Available(dev, p.free[d]) {
		return false
	}
	if !p.unaligned && p.req.Align&AlignmentOf(w.Need.Kind) != 0 {
		if !p.inside.has(dev.Cell) || len(p.quota) > 0 && p.quota[p.slot(dev)] == 0 {
			return false
		}
	}
	if w.Need.link != "" {
		for _, o := range picked {
			if !p.m.Linked(int(o), d, w.Need.link) {
				return false
			}
		}
	}
	return true
}

func (p *deviceSearch) slot(dev *topology.Device) int {
	return dev.KindIndex()*len(p.m.Cells) + dev.Cell
}

func (p *deviceSearch) grant(k, d int, share uint32) {
	p.picks[k] = append(p.picks[k], int32(d))
	p.free[d] -= share
	if dev := &p.m.Devices[d]; len(p.quota) > 0 && dev.Cell >= 0 {
		p.quota[p.slot(dev)]--
	}
}

func (p *deviceSearch) release(k, d int, share uint32) {
	p.picks[k] = p.picks[k][:len(p.picks[k])-1]
	p.free[d] += share
	if dev := &p.m.Devices[d]; len(p.quota) > 0 && dev.Cell >= 0 {
		p.quota[p.slot(dev)]++
	}
}

// next continues with the next request, or records a complete choice.
func (p *deviceSearch) next(k int) {
	before := p.cost
	for _, j := range p.req.DeviceRequests[k].dependents {
		if !p.addNearCost(&p.req.DeviceRequests[j], p.picks[j]) {
			p.cost = before
			return
		}
	}
	if k+1 < len(p.req.DeviceRequests) {
		if !p.found || p.cost.compareSums(&p.lowest) <= 0 {
			p.choose(k+1, 0)
		}
	} else if p.addSplitCost(); !p.found || p.cost.compare(&p.lowest) < 0 {
		p.found, p.lowest = true, p.cost
		p.best = p.best[:0]
		for i := range p.req.DeviceRequests {
			p.best = append(p.best, p.picks[i]...)
		}
	}
	p.cost = before
}
