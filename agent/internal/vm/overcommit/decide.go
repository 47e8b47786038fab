package overcommit

import (
	"time"

	"github.com/berthd/berth/drivers"
)

// All amounts in this package are in MiB.

const (
	// stallPercent is the share of time that tasks wait for memory, from which a shortage starts early. Stalls alone prove
	// nothing, because a task that thrashes within its own limit causes them too.
	stallPercent = 10
	// balloonGrace is how long balloons may try to end a shortage before the leader is asked to move VMs.
	balloonGrace = 20 * time.Second
	// growthSlack is how much a VM may still grow after the node's memory is exhausted.
	growthSlack = 64
)

// vm is a running VM.
type vm struct {
	drivers.GuestMemory
	driver          drivers.Overcommitter
	id, alloc, task string
	project         project
	// size is the guest's memory. reserved and used include QEMU's own.
	size, reserved, overcommitted, used int64
}

// excess returns how much an overcommitted VM uses beyond its reservation.
func (v *vm) excess() int64 {
	if v.overcommitted == 0 {
		return 0
	}
	return max(v.used-v.reserved, 0)
}

// slack returns how much the guest can give up and keep a fifth of its memory available. It is negative if the guest needs
// memory back, and 0 if that is unknown.
func (v *vm) slack() int64 {
	if v.AvailableMiB == nil {
		return 0
	}
	return int64(*v.AvailableMiB) - v.size/5
}

// reclaimable returns how much the balloon can still take. The guest always keeps the part that is reserved for it.
func (v *vm) reclaimable() int64 {
	return max(min(v.slack(), v.overcommitted-int64(v.BalloonMiB), v.excess()), 0)
}

// reading is one measurement of the node.
type reading struct {
	host
	// promised is, by NUMA cell, the memory that tasks have reserved in full and do not use.
	promised map[uint32]int64
	// evictable is the memory of best-effort work.
	evictable int64
	vms       []*vm
	// incomplete is set if a VM could not be measured.
	incomplete bool
	// exposed holds the projects with a task that can make its memory mergeable by itself.
	exposed map[project]bool
}

// headroom returns the memory that overcommitted VMs can take without anybody else paying for it. A task with a full grant
// is bound to its NUMA cell, so the tightest cell counts as if all were like it.
func (r *reading) headroom() int64 {
	headroom := r.available + r.evictable
	for _, mib := range r.promised {
		headroom -= mib
	}
	for id, available := range r.cells {
		if mib := r.promised[id]; mib > 0 {
			headroom = min(headroom, (available-mib)*int64(len(r.cells))+r.evictable)
		}
	}
	return headroom
}

// watermarks are levels of the headroom. A shortage starts below low and ends at high. Below floor, VMs are paused.
type watermarks struct{ floor, low, high int64 }

func (h *host) watermarks() watermarks {
	low := min(max(h.total/20, 256), 32<<10)
	return watermarks{low / 2, low, 2 * low}
}

// decision is what the node should be like.
type decision struct {
	balloons map[*vm]int64
	held     map[*vm]bool
	// spare and shortage are as in berthv1.NodeMemory.
	spare, shortage int64
	// urgent is set while the node needs frequent measurements.
	urgent bool
}

// decider holds what decisions depend on besides the latest reading. After a restart, the zero value takes over the
// balloons and pauses that it finds.
type decider struct {
	shortSince time.Time // zero without a shortage
	// escalated is set once balloons have failed to end the shortage.
	escalated bool
	// baseline is the use of each VM when the headroom fell below the floor.
	baseline map[string]int64
	// resumedAt is the size of each VM's balloon when the VM was last resumed during this shortage.
	resumedAt map[string]uint64
}

func (s *decider) decide(r *reading, now time.Time) *decision {
	w, headroom := r.watermarks(), r.headroom()
	var excess, reclaimable, ballooned, borrowers int64
	anyHeld := false
	for _, v := range r.vms {
		excess, reclaimable, ballooned = excess+v.excess(), reclaimable+v.reclaimable(), ballooned+min(int64(v.BalloonMiB), v.overcommitted)
		borrowers, anyHeld = borrowers+min(v.excess(), 1), anyHeld || v.Held
	}
	deficit := min(w.high-headroom, excess) // VMs within their reservations are not the cause
	switch {
	case deficit <= 0:
		s.shortSince, s.escalated, s.resumedAt = time.Time{}, false, nil
	case s.shortSince.IsZero() && (headroom < w.low || r.stall >= stallPercent || anyHeld):
		s.shortSince, s.resumedAt = now, map[string]uint64{}
	}
	d := &decision{balloons: map[*vm]int64{}, held: s.hold(r, w, headroom), spare: max(headroom-w.high-ballooned, 0)}
	var wanted int64 // from each VM that exceeds its reservation; negative returns memory
	if !s.shortSince.IsZero() {
		wanted = (deficit + borrowers - 1) / borrowers
		s.escalated = s.escalated || deficit > reclaimable || headroom < w.floor || now.Sub(s.shortSince) >= balloonGrace
	} else if ballooned > 0 {
		wanted = -max(headroom-w.high-w.low, 0)
	}
	if s.escalated {
		d.shortage = deficit + ballooned
	}
	for _, v := range r.vms {
		d.balloons[v] = v.balloon(wanted)
	}
	d.urgent = ballooned > 0 || anyHeld || excess > 0 && headroom < 2*w.high
	return d
}

// balloon returns the next size of the VM's balloon. It changes in steps, because the guest's report lags behind.
func (v *vm) balloon(wanted int64) int64 {
	size, step := int64(v.BalloonMiB), v.size/10
	switch {
	case v.AvailableMiB == nil && !v.Held: // the guest may be starving
		size = 0
	case v.slack() < 0:
		size += 2 * v.slack()
	case wanted > 0 && v.Held: // it may get only a moment to inflate
		size += min(v.slack()/2, v.reclaimable())
	case wanted > 0:
		size += min(wanted, step, v.slack()/2, v.reclaimable())
	case wanted < 0:
		size -= min(-wanted, step)
	default: // other work may be why the headroom stays low, and the reserved part is the guest's own
		size -= min(max(v.reserved-v.used, 0), step)
	}
	return min(max(size, 0), v.overcommitted)
}

// hold returns the VMs to keep paused. A pause frees nothing, so it spares VMs that do not grow for as long as the host
// itself has memory. VMs resume one at a time.
func (s *decider) hold(r *reading, w watermarks, headroom int64) map[*vm]bool {
	held, baseline, resumed := map[*vm]bool{}, map[string]int64{}, false
	free := r.available + r.evictable
	for _, v := range r.vms {
		switch {
		case v.excess() == 0:
		case v.Held && !resumed && (headroom >= w.low || free >= w.floor/2 && s.mayInflate(v)):
			if resumed = true; s.resumedAt != nil {
				s.resumedAt[v.id] = v.BalloonMiB
			}
		case headroom < w.floor:
			before, known := s.baseline[v.id]
			if !known || v.used < before {
				before = v.used
			}
			baseline[v.id] = before
			held[v] = v.Held || v.used > before+growthSlack || free < w.floor
		default:
			held[v] = v.Held
		}
	}
	s.baseline = baseline
	return held
}

// mayInflate reports whether a paused VM should run to give up its caches, which only a running guest can do. It gets
// another turn only if it has used the last one.
func (s *decider) mayInflate(v *vm) bool {
	before, tried := s.resumedAt[v.id]
	return v.reclaimable() > growthSlack && (!tried || v.BalloonMiB > before+growthSlack)
}
