// Package vm replays two kinds of VM traces. The first has affinity groups, anti-affinity groups
// and fault domains on hosts with two NUMA cells. The second has VM lifetimes. Policy "berth" uses
// the servers' scheduler. First fit, best fit and worst fit serve as baselines. Every placement is
// checked independently.
//
// The package opens no files and reads no clock.
package vm

import "github.com/berthd/berth/problem"

// Host is a host with the free capacity of each cell.
type Host struct {
	Name string
	// Rack is empty if unknown.
	Rack  string
	Cells []Room
}

// Room is an amount of vCPUs and of memory in MiB.
type Room struct{ CPU, Memory int64 }

// Strategy is the placement rule of a VM group.
type Strategy uint8

// The strategies.
const (
	Alone Strategy = iota
	// Affinity keeps all VMs in one rack or on one host. See Rules.
	Affinity
	// AntiAffinity puts each VM on a different host.
	AntiAffinity
	// FaultDomain keeps VMs of different domains in different racks.
	FaultDomain
)

var strategies = map[string]Strategy{"": Alone, "affinity": Affinity, "anti-affinity": AntiAffinity, "fault_domain": FaultDomain}

// String returns the name that the trace uses.
func (s Strategy) String() string {
	return [...]string{"none", "affinity", "anti-affinity", "fault_domain"}[s]
}

// Machine is a VM request.
type Machine struct {
	Room
	// Cells is the number of cells that the VM is divided evenly over.
	Cells    int
	Strategy Strategy
	// Group identifies the VM's group among the groups with the same strategy. Domain identifies
	// the VM's fault domain within the group.
	Group, Domain int
	// From and Until are the arrival and exit times in seconds. Until is 0 if the VM never exits.
	From, Until int64
}

// part returns the VM's request in each of its cells.
func (m *Machine) part() Room {
	n := int64(m.Cells)
	return Room{(m.CPU + n - 1) / n, (m.Memory + n - 1) / n}
}

func (r Room) holds(o Room) bool { return r.CPU >= o.CPU && r.Memory >= o.Memory }

// Rules defines the semantics that a trace does not specify.
type Rules struct {
	// SameHost makes affinity mean one host instead of one rack.
	SameHost bool
}

// location is a VM's host and cells, as indexes.
type location struct {
	host  int
	cells []int
}

// policy places VMs, which are identified by index.
type policy interface {
	// place places a VM and reports whether it fitted.
	place(i int) (location, bool)
	// release releases a VM.
	release(i int, p location)
}

// Policies returns the policies that Place and Churn accept.
func Policies() []string { return []string{"berth", "first-fit", "best-fit", "worst-fit"} }

func newPolicy(name string, hosts []Host, vms []Machine, rules Rules) (policy, error) {
	switch name {
	case "berth":
		return newBerth(hosts, vms, rules)
	case "first-fit":
		return newGreedy(hosts, vms, rules, nil), nil
	case "best-fit":
		return newGreedy(hosts, vms, rules, bestFit), nil
	case "worst-fit":
		return newGreedy(hosts, vms, rules, worstFit), nil
	}
	return nil, problem.New(problem.Invalid, "-policy", "unknown policy %q for VM traces", name).
		WithRemedy("use berth, first-fit, best-fit or worst-fit")
}
