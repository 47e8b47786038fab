package vm

import (
	"container/heap"
	"slices"

	"github.com/berthd/berth/problem"
)

// Churned is the outcome of Churn.
type Churned struct {
	Policy   string `json:"policy"`
	Hosts    int    `json:"hosts"`
	Machines int    `json:"machines"`
	Placed   int    `json:"placed"`
	// Unplaced counts the VMs that did not fit on arrival and were dropped.
	Unplaced     int   `json:"unplaced"`
	UnplacedCPUs int64 `json:"unplaced_cpus"`
	Violations   int   `json:"violations"`
	// The means exclude the first tenth of the trace, in which the fleet fills up.
	MeanEmptyHosts     float64 `json:"mean_empty_hosts"`
	MeanCPUPercent     float64 `json:"mean_cpu_percent"`
	MeanPackingPercent float64 `json:"mean_packing_percent"`
	// Samples are taken hourly.
	Samples []Sample `json:"samples"`
}

// Sample is the load at one time.
type Sample struct {
	Seconds    int64 `json:"seconds"` // since the first arrival
	Machines   int   `json:"machines"`
	EmptyHosts int   `json:"empty_hosts"`
	// CPUPercent is the CPU utilisation of all hosts. PackingPercent is the CPU utilisation of the
	// hosts that run a VM.
	CPUPercent     float64 `json:"cpu_percent"`
	MemoryPercent  float64 `json:"memory_percent"`
	PackingPercent float64 `json:"packing_percent"`
}

// sampleEvery is the interval between samples in seconds.
const sampleEvery = 3600

// Churn places VMs at their arrival times and releases them when their lifetimes end.
func Churn(hosts []Host, vms []Machine, name string) (*Churned, error) {
	p, err := newPolicy(name, hosts, vms, Rules{})
	if err != nil {
		return nil, err
	}
	return churnWith(hosts, vms, name, p, nil)
}

// churnWith replays the trace. r may be nil.
func churnWith(hosts []Host, vms []Machine, name string, p policy, r *rebalancer) (*Churned, error) {
	if len(vms) == 0 {
		return nil, problem.New(problem.Invalid, "machines", "the trace has no VMs")
	}
	c := &churn{out: &Churned{Policy: name, Hosts: len(hosts), Machines: len(vms)}, ledger: newLedger(hosts), vms: vms, policy: p}
	c.start = vms[0].From
	c.next = c.start
	var waiting []int
	for i := range vms {
		c.advanceTo(vms[i].From)
		if !c.admit(i) {
			waiting = append(waiting, i)
		}
		if i+1 < len(vms) && vms[i+1].From == vms[i].From {
			continue
		}
		if r.round(c.ledger, vms[i].From, waiting) {
			waiting = slices.DeleteFunc(waiting, c.admit)
		}
		for _, k := range waiting {
			c.out.Unplaced++
			c.out.UnplacedCPUs += vms[k].CPU
		}
		waiting = waiting[:0]
	}
	c.advanceTo(vms[len(vms)-1].From + sampleEvery)
	c.out.Violations = c.ledger.violations
	c.computeMeans()
	return c.out, nil
}

type churn struct {
	out         *Churned
	ledger      *ledger
	vms         []Machine
	policy      policy
	exits       exitHeap
	start, next int64 // times of the first and the next sample
}

// admit places a VM and reports whether it fitted.
func (c *churn) admit(i int) bool {
	at, ok := c.policy.place(i)
	if !ok {
		return false
	}
	c.out.Placed++
	c.ledger.record(i, &c.vms[i], at)
	if c.vms[i].Until > 0 {
		heap.Push(&c.exits, exit{c.vms[i].Until, i})
	}
	return true
}

// advanceTo advances time, releasing VMs and taking samples.
func (c *churn) advanceTo(now int64) {
	for {
		if len(c.exits) > 0 && c.exits[0].at <= min(now, c.next) {
			e := heap.Pop(&c.exits).(exit)
			c.policy.release(e.vm, c.ledger.release(e.vm, &c.vms[e.vm]))
			continue
		}
		if c.next >= now {
			return
		}
		c.out.Samples = append(c.out.Samples, c.sample())
		c.next += sampleEvery
	}
}

func (c *churn) sample() Sample {
	s := Sample{Seconds: c.next - c.start, Machines: len(c.ledger.at)}
	s.CPUPercent, s.MemoryPercent = c.ledger.used()
	var used, all int64
	for h, n := range c.ledger.vms {
		if n == 0 {
			s.EmptyHosts++
			continue
		}
		for cell, capacity := range c.ledger.hosts[h].Cells {
			all += capacity.CPU
			used += capacity.CPU - c.ledger.free[h][cell].CPU
		}
	}
	s.PackingPercent = percent(used, all)
	return s
}

func (c *churn) computeMeans() {
	samples := c.out.Samples[len(c.out.Samples)/10:]
	for _, s := range samples {
		n := float64(len(samples))
		c.out.MeanEmptyHosts += float64(s.EmptyHosts) / n
		c.out.MeanCPUPercent += s.CPUPercent / n
		c.out.MeanPackingPercent += s.PackingPercent / n
	}
}

// exit is the scheduled end of a VM's lifetime.
type exit struct {
	at int64
	vm int
}

// exitHeap is a min-heap of future exits.
type exitHeap []exit

func (e exitHeap) Len() int { return len(e) }
func (e exitHeap) Less(i, j int) bool {
	return e[i].at < e[j].at || e[i].at == e[j].at && e[i].vm < e[j].vm
}
func (e exitHeap) Swap(i, j int) { e[i], e[j] = e[j], e[i] }

// Push implements heap.Interface.
func (e *exitHeap) Push(x any) { *e = append(*e, x.(exit)) }

// Pop implements heap.Interface.
func (e *exitHeap) Pop() any {
	old := *e
	last := old[len(old)-1]
	*e = old[:len(old)-1]
	return last
}
