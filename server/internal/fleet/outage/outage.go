// Package outage recognizes a mass outage, in which a large share of the nodes goes silent at the
// same time, and spreads out the replacement of their allocations. Such an outage is usually a
// network failure, and the tasks are still running.
//
// The package reads no clock. The plan loop owns a Pacer, and the failure check predicts with another.
package outage

import (
	"cmp"
	"maps"
	"slices"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// A mass outage affects at least minNodes nodes and minPercent percent of all nodes.
	minNodes, minPercent = 2, 30
	// window is how long a node that is down counts as silent. After that it counts as gone, and
	// belongs to neither side of the ratio.
	window = 10 * time.Minute
	// interval is the time between the turns of two nodes. It shrinks if the turns of all silent
	// nodes would not fit in window.
	interval = 10 * time.Second
	// release is the longest remaining wait once a mass outage has ended. It lets the last agents
	// reconnect.
	release = 15 * time.Second
)

// IsMass reports whether silent out of total nodes are a mass outage.
func IsMass(silent, total int) bool { return silent >= minNodes && silent*100 >= total*minPercent }

// Pacer assigns a turn to each node of a mass outage: the time until which the node's allocations
// are left alone. Turns follow from the nodes' status times, so a new leader computes about the
// same ones. The zero value is ready to use.
type Pacer struct {
	agents        int                  // nodes that have an agent
	down          map[string]time.Time // when each was marked down, by node ID
	turns         map[string]time.Time
	changed       bool
	silent, total int // of the current or latest mass outage
	active        bool
}

// runsAgent reports whether a node, which may be nil, should send heartbeats.
func runsAgent(n *berthv1.Node) bool {
	return n != nil && !n.IsMachine() && n.GetStatus() != berthv1.Node_asleep
}

// Track records a change of a node. before is nil for a new node, and after for a removed one.
func (p *Pacer) Track(before, after *berthv1.Node) {
	if runsAgent(before) {
		p.agents--
	}
	hasAgent := runsAgent(after)
	if hasAgent {
		p.agents++
	}
	id := cmp.Or(after.GetId(), before.GetId())
	_, wasDown := p.down[id]
	switch isDown := hasAgent && after.GetStatus() == berthv1.Node_down; {
	case isDown && !wasDown:
		if p.down == nil {
			p.down, p.turns = map[string]time.Time{}, map[string]time.Time{}
		}
		p.down[id], p.changed = after.GetStatusTime().AsTime(), true
	case !isDown && wasDown:
		delete(p.down, id)
		delete(p.turns, id)
		p.changed = true
	}
}

// Update assigns turns after calls of Track. It reports whether any node went down or returned,
// and returns the sorted IDs of the nodes whose turns were brought forward.
func (p *Pacer) Update(now time.Time) (changed bool, released []string) {
	if !p.changed {
		return false, nil
	}
	p.changed = false
	var silent []string
	for id, since := range p.down {
		if now.Sub(since) < window || p.turns[id].After(now) {
			silent = append(silent, id)
		}
	}
	total := p.agents - len(p.down) + len(silent)
	if p.active = IsMass(len(silent), total); p.active {
		p.silent, p.total = len(silent), total
		p.assign(silent)
		return true, nil
	}
	for id, turn := range p.turns {
		if limit := now.Add(release); turn.After(limit) {
			p.turns[id], released = limit, append(released, id)
		}
	}
	slices.Sort(released)
	return true, released
}

// assign gives a turn to each silent node that has none, after all existing turns.
func (p *Pacer) assign(silent []string) {
	step := min(interval, window/time.Duration(len(silent)))
	var last time.Time
	for _, turn := range p.turns {
		if turn.After(last) {
			last = turn
		}
	}
	waiting := slices.DeleteFunc(silent, func(id string) bool { return !p.turns[id].IsZero() })
	slices.SortFunc(waiting, func(a, b string) int { return cmp.Or(p.down[a].Compare(p.down[b]), cmp.Compare(a, b)) })
	for _, id := range waiting {
		if p.down[id].After(last) {
			last = p.down[id]
		}
		last = last.Add(step)
		p.turns[id] = last
	}
}

// Turns returns a copy of the turns, by node ID.
func (p *Pacer) Turns() map[string]time.Time { return maps.Clone(p.turns) }

// Active reports whether the last Update found a mass outage.
func (p *Pacer) Active() bool { return p.active }

// Size returns the number of silent nodes and of all nodes in the current or latest mass outage.
func (p *Pacer) Size() (silent, total int) { return p.silent, p.total }
