package vm

import (
	"fmt"
	"strings"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
)

// berth places VMs with the servers' scheduler. Each VM group of the trace becomes a job, and
// identical VMs in it become one group of that job.
type berth struct {
	fleet  *scheduler.Fleet
	index  map[string]int // hosts by node ID
	hosts  []Host
	groups []*scheduler.Group // by VM
	asks   [1]*scheduler.Ask
	placed map[int]scheduler.Placement
}

// kind is a key that is equal for identical VMs.
type kind struct {
	group  groupID
	size   Room
	cells  int
	domain int
}

func newBerth(hosts []Host, vms []Machine, rules Rules) (*berth, error) {
	b := &berth{fleet: scheduler.NewFleet(), index: map[string]int{}, hosts: hosts, placed: map[int]scheduler.Placement{}}
	for i := range hosts {
		n := nodeOf(&hosts[i], i)
		if _, err := b.fleet.UpsertNode(n); err != nil {
			return nil, err
		}
		b.index[n.GetId()] = i
	}
	return b, b.compile(vms, rules)
}

func nodeOf(h *Host, i int) *berthv1.Node {
	n := &berthv1.Node{Id: fmt.Sprintf("host-%06d", i), Name: h.Name, Status: berthv1.Node_ready, Hardware: &berthv1.Hardware{},
		Attributes: map[string]string{}, Drivers: []*berthv1.DriverInfo{{Name: "exec", Healthy: true}}}
	if h.Rack != "" {
		n.Attributes["node.rack"] = h.Rack
	}
	cpu := 0
	for c, capacity := range h.Cells {
		cell := &berthv1.Cell{Id: uint32(c), MemoryMib: uint64(capacity.Memory)}
		for range capacity.CPU {
			cell.Cores = append(cell.Cores, fmt.Sprint(cpu))
			cpu++
		}
		n.Hardware.Cells = append(n.Hardware.Cells, cell)
	}
	return n
}

// compile builds the jobs. It creates all groups of a job before compiling any, because the
// constraints between fault domains refer to the other groups by name.
func (b *berth) compile(vms []Machine, rules Rules) error {
	jobs, order := map[groupID]*berthv1.Job{}, []groupID(nil)
	names, specs := map[kind]string{}, map[kind]*berthv1.Group{}
	kindOf := func(m *Machine) kind {
		k := kind{size: m.Room, cells: m.Cells}
		if m.Strategy != Alone {
			k.group, k.domain = groupID{m.Strategy, m.Group}, m.Domain
		}
		return k
	}
	for i := range vms {
		k := kindOf(&vms[i])
		job := jobs[k.group]
		if job == nil {
			job = jobOf(k.group, rules)
			jobs[k.group] = job
			order = append(order, k.group)
		}
		if _, ok := names[k]; !ok {
			names[k] = fmt.Sprintf("d%d-%d", k.domain, len(job.Groups))
			specs[k] = groupFor(&vms[i], names[k])
			job.Groups = append(job.Groups, specs[k])
		}
		*specs[k].Count++
	}
	compiled := map[groupID]map[string]*scheduler.Group{}
	for _, id := range order {
		keepApart(id, jobs[id])
		compiled[id] = map[string]*scheduler.Group{}
		for _, g := range jobs[id].GetGroups() {
			c, err := scheduler.Compile(jobs[id], g)
			if err != nil {
				return err
			}
			compiled[id][g.GetName()] = c
		}
	}
	for i := range vms {
		k := kindOf(&vms[i])
		b.groups = append(b.groups, compiled[k.group][names[k]])
	}
	return nil
}

// jobOf returns the job for a VM group.
func jobOf(id groupID, rules Rules) *berthv1.Job {
	job := &berthv1.Job{Name: fmt.Sprintf("%s-%d", id.strategy, id.group), Namespace: "default", Type: berthv1.Job_batch}
	switch id.strategy {
	case Affinity:
		attribute := "node.rack"
		if rules.SameHost {
			attribute = "node.id"
		}
		job.Constraints = []*berthv1.Constraint{{Attribute: attribute, Operator: "same_property"}}
	case AntiAffinity:
		job.Constraints = []*berthv1.Constraint{{Operator: "distinct_hosts"}}
	}
	return job
}

func groupFor(m *Machine, name string) *berthv1.Group {
	return &berthv1.Group{
		Name: name, Count: new(uint32), Topology: &berthv1.TopologyPolicy{Cells: uint32(m.Cells)},
		Tasks: []*berthv1.Task{{Name: "vm", Driver: "exec", Resources: &berthv1.Resources{Cores: uint32(m.CPU), CoreUnit: "thread", MemoryMib: uint64(m.Memory)}}},
	}
}

// keepApart adds constraints so that fault domains share no rack.
func keepApart(id groupID, job *berthv1.Job) {
	if id.strategy != FaultDomain {
		return
	}
	domain := func(g *berthv1.Group) string { before, _, _ := strings.Cut(g.GetName(), "-"); return before }
	for _, g := range job.GetGroups() {
		var others []string
		for _, o := range job.GetGroups() {
			if domain(o) != domain(g) {
				others = append(others, o.GetName())
			}
		}
		if len(others) > 0 {
			g.Constraints = []*berthv1.Constraint{{Attribute: "node.rack", Operator: "apart_from", Value: strings.Join(others, ",")}}
		}
	}
}

func (b *berth) place(i int) (location, bool) {
	b.asks[0] = &scheduler.Ask{Group: b.groups[i], Count: 1, Silent: true}
	placed, _ := scheduler.Place(b.fleet, b.asks[:])
	if len(placed) == 0 {
		return location{}, false
	}
	return b.record(i, placed[0]), true
}

// record stores a VM's placement and returns its location.
func (b *berth) record(i int, placed scheduler.Placement) location {
	p := location{host: b.index[placed.NodeID]}
	for _, t := range placed.Assignment.GetTasks() {
		for _, c := range t.GetCells() {
			p.cells = append(p.cells, int(c.GetCell()))
		}
	}
	b.placed[i] = placed
	return p
}

func (b *berth) release(i int, _ location) {
	b.fleet.Undo(b.groups[i], b.placed[i])
	delete(b.placed, i)
}
