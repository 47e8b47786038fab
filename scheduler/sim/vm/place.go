package vm

import (
	"cmp"
	"fmt"
	"slices"
)

// Placed is the outcome of Place.
type Placed struct {
	Policy string `json:"policy"`
	Hosts  int    `json:"hosts"`
	// Machines counts the VMs offered. Strategies breaks the counts down by strategy.
	Machines     int              `json:"machines"`
	Placed       int              `json:"placed"`
	Unplaced     int              `json:"unplaced"`
	UnplacedCPUs int64            `json:"unplaced_cpus"`
	Strategies   map[string]Count `json:"strategies"`
	// Violations counts overcommitted cells and broken group rules, as found by an independent
	// check.
	Violations int `json:"violations"`
	// UntouchedHosts counts the hosts without a VM.
	UntouchedHosts int `json:"untouched_hosts"`
	// CPUPercent and MemoryPercent are relative to the capacity that was free at the start.
	CPUPercent    float64 `json:"cpu_percent"`
	MemoryPercent float64 `json:"memory_percent"`
	// FragmentationPercent is the percentage of free CPUs that are on hosts where a VM does not
	// fit, averaged over all VMs of the trace. It ignores group rules.
	FragmentationPercent float64 `json:"fragmentation_percent"`
}

// Count counts the VMs of one strategy.
type Count struct {
	Machines int `json:"machines"`
	Unplaced int `json:"unplaced"`
}

// Place places the VMs in order. None is released.
func Place(hosts []Host, vms []Machine, name string, rules Rules) (*Placed, error) {
	p, err := newPolicy(name, hosts, vms, rules)
	if err != nil {
		return nil, err
	}
	return placeWith(hosts, vms, name, rules, p, nil), nil
}

// placeWith replays the trace. r may be nil.
func placeWith(hosts []Host, vms []Machine, name string, rules Rules, p policy, r *rebalancer) *Placed {
	out := &Placed{Policy: name, Hosts: len(hosts), Machines: len(vms), Strategies: map[string]Count{}}
	ledger := newLedger(hosts)
	for i := range vms {
		c := out.Strategies[vms[i].Strategy.String()]
		c.Machines++
		at, ok := p.place(i)
		if !ok && r.round(ledger, 0, []int{i}) {
			at, ok = p.place(i)
		}
		if ok {
			ledger.record(i, &vms[i], at)
			out.Placed++
		} else {
			out.Unplaced++
			out.UnplacedCPUs += vms[i].CPU
			c.Unplaced++
		}
		out.Strategies[vms[i].Strategy.String()] = c
	}
	out.Violations = ledger.violations + groupViolations(hosts, vms, ledger.at, rules)
	for h := range hosts {
		if ledger.vms[h] == 0 {
			out.UntouchedHosts++
		}
	}
	out.CPUPercent, out.MemoryPercent = ledger.used()
	out.FragmentationPercent = ledger.fragmentation(vms)
	return out
}

// ledger accounts for placements independently of the policies.
type ledger struct {
	hosts      []Host
	free       [][]Room
	vms        []int // VMs by host
	at         map[int]location
	violations int
}

func newLedger(hosts []Host) *ledger {
	return &ledger{hosts: hosts, free: capacitiesOf(hosts), vms: make([]int, len(hosts)), at: map[int]location{}}
}

// record records a VM. It counts a violation if the number of cells is wrong or a cell is
// overcommitted.
func (b *ledger) record(i int, m *Machine, p location) {
	cells := slices.Compact(slices.Sorted(slices.Values(p.cells)))
	wrong := len(cells) != m.Cells || len(cells) != len(p.cells)
	for _, c := range cells {
		if !b.free[p.host][c].holds(m.part()) {
			wrong = true
		}
		b.free[p.host][c].CPU -= m.part().CPU
		b.free[p.host][c].Memory -= m.part().Memory
	}
	if wrong {
		b.violations++
	}
	b.vms[p.host]++
	b.at[i] = p
}

func (b *ledger) release(i int, m *Machine) location {
	p := b.at[i]
	delete(b.at, i)
	for _, c := range p.cells {
		b.free[p.host][c].CPU += m.part().CPU
		b.free[p.host][c].Memory += m.part().Memory
	}
	b.vms[p.host]--
	return p
}

// used returns the percentages of CPU and memory in use.
func (b *ledger) used() (cpu, memory float64) {
	var all, free Room
	for h := range b.hosts {
		for c := range b.hosts[h].Cells {
			all = Room{all.CPU + b.hosts[h].Cells[c].CPU, all.Memory + b.hosts[h].Cells[c].Memory}
			free = Room{free.CPU + b.free[h][c].CPU, free.Memory + b.free[h][c].Memory}
		}
	}
	return percent(all.CPU-free.CPU, all.CPU), percent(all.Memory-free.Memory, all.Memory)
}

func percent(part, all int64) float64 {
	if all == 0 {
		return 0
	}
	return 100 * float64(part) / float64(all)
}

// fragmentation computes Placed.FragmentationPercent.
func (b *ledger) fragmentation(vms []Machine) float64 {
	type shape struct {
		Room
		cells int
	}
	counts := map[shape]int{}
	for i := range vms {
		counts[shape{vms[i].part(), vms[i].Cells}]++
	}
	shapes := make([]shape, 0, len(counts))
	for s := range counts {
		shapes = append(shapes, s)
	}
	slices.SortFunc(shapes, func(a, b shape) int {
		return cmp.Or(cmp.Compare(a.CPU, b.CPU), cmp.Compare(a.Memory, b.Memory), cmp.Compare(a.cells, b.cells))
	})
	stranded, all := 0.0, int64(0)
	for h := range b.hosts {
		free := int64(0)
		for _, cell := range b.free[h] {
			free += cell.CPU
		}
		all += free
		for _, s := range shapes {
			fitting := 0
			for _, cell := range b.free[h] {
				if cell.holds(s.Room) {
					fitting++
				}
			}
			if fitting < s.cells {
				stranded += float64(free) * float64(counts[s]) / float64(len(vms))
			}
		}
	}
	if all == 0 {
		return 0
	}
	return 100 * stranded / float64(all)
}

// groupViolations counts the pairs of VMs that break their group's rule in the final state.
func groupViolations(hosts []Host, vms []Machine, at map[int]location, rules Rules) int {
	groups := map[string][]int{}
	for i := range vms {
		if _, placed := at[i]; placed && vms[i].Strategy != Alone {
			key := fmt.Sprintf("%d/%d", vms[i].Strategy, vms[i].Group)
			groups[key] = append(groups[key], i)
		}
	}
	violations := 0
	for _, members := range groups {
		for k, i := range members {
			for _, j := range members[:k] {
				a, b := at[i].host, at[j].host
				sameRack := hosts[a].Rack == hosts[b].Rack
				switch vms[i].Strategy {
				case Affinity:
					if rules.SameHost && a != b || !rules.SameHost && !sameRack {
						violations++
					}
				case AntiAffinity:
					if a == b {
						violations++
					}
				case FaultDomain:
					if sameRack && vms[i].Domain != vms[j].Domain {
						violations++
					}
				}
			}
		}
	}
	return violations
}
