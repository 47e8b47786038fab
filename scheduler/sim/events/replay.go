package events

import (
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/scheduler/topology"
)

// sampleEvery is the interval between samples, in event time.
const sampleEvery = time.Minute

// replay is the state of a replay.
type replay struct {
	fleet         *scheduler.Fleet
	machines      scheduler.Machines
	usage         map[string]*topology.Usage // independent accounting of the grants, by node
	jobs          map[string]*berthv1.Job    // latest version, by key
	placed        map[string]placed          // by allocation
	seen          map[string]bool            // allocations that have arrived, placed or not
	result        Result
	last, sampled time.Time
}

// placed is an allocation as the policy placed it.
type placed struct {
	group *scheduler.Group
	at    scheduler.Placement
}

func newReplay(policy string) *replay {
	return &replay{fleet: scheduler.NewFleet(), usage: map[string]*topology.Usage{}, jobs: map[string]*berthv1.Job{},
		placed: map[string]placed{}, seen: map[string]bool{}, result: Result{Policy: policy, Samples: []Sample{}}}
}

// upsertNode adds or updates a node. If its hardware changed, its allocations are dropped.
func (p *replay) upsertNode(n *berthv1.Node) {
	rebuilt, err := p.fleet.UpsertNode(n)
	if !rebuilt {
		return
	}
	p.drop(n.GetId())
	machine, _ := topology.NewMachine(topology.Machine{})
	if err == nil {
		if m, err := p.machines.Of(n); err == nil {
			machine = m
		}
	}
	p.usage[n.GetId()] = topology.NewUsage(machine)
}

// removeNode removes a node and its allocations.
func (p *replay) removeNode(id string) {
	p.fleet.RemoveNode(id)
	p.drop(id)
	delete(p.usage, id)
}

// drop removes the allocations of a node that the fleet has already cleared.
func (p *replay) drop(node string) {
	for id, x := range p.placed {
		if x.at.NodeID == node {
			delete(p.placed, id)
		}
	}
}

// arrive places an allocation that holds its grant in the recorded stream. It ignores allocations
// that it has already processed.
func (p *replay) arrive(a *berthv1.Alloc) {
	if p.seen[a.GetId()] {
		return
	}
	g := p.groupOf(a)
	if g == nil {
		p.result.Skipped++
		return
	}
	p.seen[a.GetId()] = true
	p.result.Arrived++
	ask := scheduler.Ask{Group: g, Count: 1, Silent: true}
	if job := p.jobs[key(a.GetNamespace(), a.GetJob())]; job.GetType() == berthv1.Job_system || job.GetType() == berthv1.Job_sysbatch {
		ask.Nodes = []string{a.GetNodeId()}
	}
	got, _ := scheduler.Place(p.fleet, []*scheduler.Ask{&ask})
	if len(got) == 0 {
		p.result.Unplaced++
		return
	}
	p.placed[a.GetId()] = placed{g, got[0]}
	if got[0].NodeID != a.GetNodeId() {
		p.result.Moved++
	}
	grant, err := scheduler.GrantOf(got[0].Assignment)
	if err == nil {
		err = p.usage[got[0].NodeID].Add(&grant)
	}
	if err != nil {
		p.result.Violations++
	}
}

// groupOf compiles an allocation's group. It returns nil if the job is unknown.
func (p *replay) groupOf(a *berthv1.Alloc) *scheduler.Group {
	job := p.jobs[key(a.GetNamespace(), a.GetJob())]
	for _, g := range job.GetGroups() {
		if g.GetName() == a.GetGroup() {
			if compiled, err := scheduler.Compile(job, g); err == nil {
				return compiled
			}
		}
	}
	return nil
}

// release releases an allocation that has exited.
func (p *replay) release(id string) {
	x, ok := p.placed[id]
	if !ok {
		return
	}
	delete(p.placed, id)
	p.fleet.Undo(x.group, x.at)
	if grant, err := scheduler.GrantOf(x.at.Assignment); err == nil {
		p.usage[x.at.NodeID].Remove(&grant)
	}
}

// sample records the current load.
func (p *replay) sample() {
	s := Sample{Time: p.last, Allocs: len(p.placed), Nodes: len(p.usage)}
	var free, all uint64
	for _, u := range p.usage {
		if !u.Used() {
			s.EmptyNodes++
		}
		for i := range u.Machine().Cells {
			free, all = free+u.FreeMilli(i), all+uint64(u.Machine().Cells[i].Threads)*1000
		}
	}
	if all > 0 {
		s.CPUPercent = 100 * float64(all-min(free, all)) / float64(all)
	}
	p.result.Samples = append(p.result.Samples, s)
}
