package power

import (
	"slices"
	"sort"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// The reasons for which a pool wants a host. Those who may read nodes see them, so they name no job.
const (
	forQueue  = "waiting work needs it"
	forMemory = "a host of the pool is short of memory"
	forMargin = "the failure margin needs it"
)

// maxPrunings limits the simulations that look for a smaller set of hosts.
const maxPrunings = 32

// need is what a cluster lacks, in instances.
type need struct {
	// waiting instances do not fit now, and hopeless ones would not fit even if every host were empty.
	waiting, hopeless int
	// lost is the sum over all hosts of the instances that would lack capacity if that host failed.
	lost int
}

// exceeds returns in which respect n is greater than other, or "".
func (n need) exceeds(other need) string {
	switch {
	case n.waiting > other.waiting || n.hopeless > other.hopeless:
		return forQueue
	case n.lost > other.lost:
		return forMargin
	}
	return ""
}

// scenario is a change to the hosts. Its steps happen in the order of the fields, and then waiting work is placed.
type scenario struct {
	on, drain, back []*berthv1.Node
	// margin asks for need.lost, which costs the most.
	margin bool
}

// forecast is the result of a scenario.
type forecast struct {
	need
	// stuck is why the drain would harm or wait for an allocation, or "".
	stuck string
	// used marks the nodes that receive waiting work, by ID.
	used map[string]bool
}

// planner decides from simulations. It has no side effects.
type planner struct {
	simulate func(scenario) forecast
	// coming are the hosts that are starting.
	coming []*berthv1.Node
}

func (p planner) with(hosts []*berthv1.Node, margin bool) forecast {
	return p.simulate(scenario{on: slices.Concat(p.coming, hosts), margin: margin})
}

// wanted returns the spares that meet as much of the need as all spares together would, and why each is needed, by ID.
// It prefers the earlier ones.
func (p planner) wanted(spares []*berthv1.Node, margin bool) (hosts []*berthv1.Node, reasons map[string]string) {
	reasons = map[string]string{}
	if len(spares) > 0 {
		hosts = p.fewest(spares, false, func(n, best need) bool { return n.exceeds(best) == "" })
	}
	for _, n := range hosts {
		reasons[n.GetId()] = forQueue
	}
	rest := without(spares, hosts)
	if !margin || len(rest) == 0 {
		return hosts, reasons
	}
	p.coming = slices.Concat(p.coming, hosts)
	for _, n := range p.fewest(rest, true, func(n, best need) bool { return n.lost <= best.lost }) {
		hosts, reasons[n.GetId()] = append(hosts, n), forMargin
	}
	return hosts, reasons
}

// fewest returns a small subset of spares that is as good as all of them.
func (p planner) fewest(spares []*berthv1.Node, margin bool, asGood func(n, best need) bool) []*berthv1.Node {
	now := p.with(nil, margin).need
	if asGood(now, need{}) {
		return nil
	}
	best := p.with(spares, margin).need
	if asGood(now, best) {
		return nil
	}
	suffices := func(hosts []*berthv1.Node) bool { return len(hosts) > 0 && asGood(p.with(hosts, margin).need, best) }
	chosen := spares[:sort.Search(len(spares), func(n int) bool { return suffices(spares[:n]) })]
	used := p.with(chosen, false).used
	if busy := slices.DeleteFunc(slices.Clone(chosen), func(n *berthv1.Node) bool { return !used[n.GetId()] }); len(busy) < len(chosen) && suffices(busy) {
		chosen = busy
	}
	// The search has shown that the last host is needed, but it may make earlier ones unnecessary.
	budget := maxPrunings
	for size := len(chosen) - 1; size > 0; size /= 2 {
		for end := len(chosen) - 1; end > 0 && budget > 0; end, budget = end-size, budget-1 {
			if fewer := slices.Concat(chosen[:max(0, end-size)], chosen[end:]); suffices(fewer) {
				chosen = fewer
			}
		}
	}
	return chosen
}

// spare returns hosts that the cluster can do without together: as many of previous as it still can, and then
// candidates. refused has the reasons of the other candidates, by ID. again returns a host as the simulation would
// expect it after it was given up.
func (p planner) spare(previous, candidates []*berthv1.Node, again func(*berthv1.Node) *berthv1.Node) (hosts []*berthv1.Node, refused map[string]string) {
	refused = map[string]string{}
	if len(previous)+len(candidates) == 0 {
		return nil, refused
	}
	now := p.with(nil, true).need
	obstacle := func(drain []*berthv1.Node) string {
		s := scenario{on: p.coming, drain: drain, margin: true}
		f := p.simulate(s)
		switch why := f.exceeds(now); {
		case f.stuck != "":
			return f.stuck
		case why != "" || f.need == need{}:
			return why
		}
		// A host that is useless as it is may look useful once it is gone, and would then be started again.
		for _, n := range drain {
			s.back = append(s.back, again(n))
		}
		return f.exceeds(p.simulate(s).need)
	}
	if hosts = previous; len(hosts) > 0 && obstacle(hosts) != "" {
		hosts = hosts[:sort.Search(len(hosts)-1, func(n int) bool { return obstacle(hosts[:n+1]) != "" })]
	}
	for _, n := range candidates {
		more := append(slices.Clone(hosts), n)
		if why := obstacle(more); why != "" {
			refused[n.GetId()] = why
		} else {
			hosts = more
		}
	}
	return hosts, refused
}

func without(all, some []*berthv1.Node) []*berthv1.Node {
	return slices.DeleteFunc(slices.Clone(all), func(n *berthv1.Node) bool { return slices.Contains(some, n) })
}
