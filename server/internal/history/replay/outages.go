package replay

import (
	"slices"
	"time"

	"github.com/berthd/berth/internal/workload/simulator"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/history/recorder"
)

const (
	// heartbeatTimeout is how long a node is silent until it is marked down, with the default timing.
	heartbeatTimeout = 4500 * time.Millisecond
	// indefinitely outlasts every period.
	indefinitely = 100 * 365 * 24 * time.Hour
)

// outages has the periods in which each node was down, in order. The last one may last until never.
type outages map[uint64][]period

// downSince returns when a node that is still down was marked so.
func (all outages) downSince(node uint64) (int64, bool) {
	if list := all[node]; len(list) > 0 && list[len(list)-1].until == never {
		return list[len(list)-1].since, true
	}
	return 0, false
}

// whileUp returns the parts of a holding in which its node was not down.
func (all outages) whileUp(h holding) (parts []period) {
	from := h.start
	for _, o := range all[h.node] {
		if o.overlap(from, h.end) > 0 {
			parts, from = append(parts, period{from, max(from, o.since)}), min(o.until, h.end)
		}
	}
	return append(parts, period{from, h.end})
}

// followOutage notes when a node is marked down, and when it returns.
func (w *workload) followOutage(n *berthv1.Node) {
	node := recorder.HashNode(n.GetId())
	switch _, wasDown := w.outages.downSince(node); {
	case n.GetStatus() != berthv1.Node_down && wasDown:
		w.outages[node][len(w.outages[node])-1].until = w.now
		w.withdrawReplacements(node)
	case n.GetStatus() == berthv1.Node_down && !wasDown:
		w.outages[node] = append(w.outages[node], period{w.now, never})
		if w.addReplacements(node); w.changes != nil {
			silent := max(w.now-int64(heartbeatTimeout), w.lastExit[node]+1) // it has reported nothing since
			w.changes = append(w.changes, simulator.Change{Time: timeOf(min(silent, w.now-1)), Silent: n.GetId()})
		}
	}
}

// addReplacements adds the units that join the queue as soon as a node is down.
func (w *workload) addReplacements(node uint64) {
	w.replaceable[node] = slices.DeleteFunc(w.replaceable[node], func(a *allocation) bool { return a.end != never || a.unit == nil })
	for _, a := range w.replaceable[node] {
		if u, r := a.unit, a.unit.run; r.slots[u.slot] == u && u.index < wanted(r.spec, r.spec.GroupNamed(u.group)) {
			w.addUnit(r, u.slot, w.now).replaces = u
		}
	}
}

// withdrawReplacements cancels the replacements that still wait when the node of their originals returns.
func (w *workload) withdrawReplacements(node uint64) {
	for _, a := range w.replaceable[node] {
		if u := a.unit; a.end == never && u != nil && u.run.slots[u.slot].waits() {
			u.run.slots[u.slot].end = w.now
			u.run.slots[u.slot] = u
		}
	}
}

// patienceOf returns how long the instances of a batch wait for a node that is down. The trace lacks the volumes that
// decide it for a stateful service, so an outage in the record corrects the usual time.
func (s *scenario) patienceOf(b *batch, usual time.Duration) time.Duration {
	if !endless(b.spec) {
		return usual
	}
	stateful, patience := b.spec.GroupNamed(b.group).GetStateful() != nil, usual
	for _, u := range b.units {
		for _, a := range u.allocs {
			if a.local {
				return indefinitely
			}
			for _, o := range s.outages[a.node] {
				end := min(o.until, s.until)
				switch waited := time.Duration(period{o.since, end}.overlap(a.start, a.end)); {
				case !stateful || waited <= patience:
				case a.end > end: // it was not lost
					return indefinitely
				default:
					patience = waited
				}
			}
		}
	}
	return patience
}
