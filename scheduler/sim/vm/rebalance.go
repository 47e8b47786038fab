package vm

import (
	"slices"
	"strconv"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
)

// Gain compares two replays of a trace by the policy "berth".
type Gain struct {
	Hosts    int     `json:"hosts"`
	Machines int     `json:"machines"`
	Without  Outcome `json:"without"`
	With     Outcome `json:"with"`
	// Hours is the time that the mean of the empty hosts covers, or 0 for a trace without times.
	Hours int `json:"hours"`
	Cost
}

// Outcome is the result of one replay.
type Outcome struct {
	Unplaced     int   `json:"unplaced"`
	UnplacedCPUs int64 `json:"unplaced_cpus"`
	// EmptyHosts is the mean over time, or the final number for a trace without times.
	EmptyHosts float64 `json:"empty_hosts"`
	// CPUPercent is the share of all CPUs that VMs hold, in the same way.
	CPUPercent float64 `json:"cpu_percent"`
	Violations int     `json:"violations"`
}

// Cost is the cost of rebalancing.
type Cost struct {
	Moves int `json:"moves"`
	// MovedMiB is the memory of the moved VMs, which a live migration copies at least once.
	MovedMiB int64 `json:"moved_mib"`
	// MostMoves is the highest number of moves of one VM.
	MostMoves int `json:"most_moves"`
}

// ChurnRebalanced runs Churn with and without a rebalancing policy, whose defaults must be applied. A round
// follows each arrival time, and its moves take no time. VMs that then do not fit are dropped.
func ChurnRebalanced(hosts []Host, vms []Machine, policy *berthv1.RebalancePolicy) (*Gain, error) {
	hours := 0
	gain, err := compare(hosts, vms, Rules{}, policy, func(b *berth, r *rebalancer) (Outcome, error) {
		c, err := churnWith(hosts, vms, "berth", b, r)
		if err != nil {
			return Outcome{}, err
		}
		hours = len(c.Samples) - len(c.Samples)/10
		return Outcome{c.Unplaced, c.UnplacedCPUs, c.MeanEmptyHosts, c.MeanCPUPercent, c.Violations}, nil
	})
	gain.Hours = hours
	return gain, err
}

// PlaceRebalanced runs Place with and without a rebalancing policy. A round follows each VM that does not
// fit. No time passes, so the budget covers the whole trace, and a VM moves at most once.
func PlaceRebalanced(hosts []Host, vms []Machine, rules Rules, policy *berthv1.RebalancePolicy) (*Gain, error) {
	return compare(hosts, vms, rules, policy, func(b *berth, r *rebalancer) (Outcome, error) {
		if r != nil {
			r.timeless = true
		}
		p := placeWith(hosts, vms, "berth", rules, b, r)
		return Outcome{p.Unplaced, p.UnplacedCPUs, float64(p.UntouchedHosts), p.CPUPercent, p.Violations}, nil
	})
}

func compare(hosts []Host, vms []Machine, rules Rules, policy *berthv1.RebalancePolicy, replay func(*berth, *rebalancer) (Outcome, error)) (*Gain, error) {
	gain := &Gain{Hosts: len(hosts), Machines: len(vms)}
	for _, out := range []*Outcome{&gain.Without, &gain.With} {
		b, err := newBerth(hosts, vms, rules)
		if err != nil {
			return gain, err
		}
		var r *rebalancer
		if out == &gain.With {
			r = &rebalancer{berth: b, vms: vms, policy: policy, cost: &gain.Cost, allocs: make([]*berthv1.Alloc, len(vms)), moves: map[int]int{}}
		}
		if *out, err = replay(b, r); err != nil {
			return gain, err
		}
	}
	return gain, nil
}

// rebalancer runs the servers' planner on the fleet of the policy "berth".
type rebalancer struct {
	*berth
	vms    []Machine
	policy *berthv1.RebalancePolicy
	cost   *Cost
	// timeless is set if the VMs have no age at their arrival.
	timeless bool
	journal  scheduler.MoveJournal
	allocs   []*berthv1.Alloc // by VM; created on first use
	moves    map[int]int      // by VM
}

// round runs one round at a time in seconds, and reports whether it moved any VM. r may be nil.
func (r *rebalancer) round(l *ledger, seconds int64, waiting []int) bool {
	if r == nil {
		return false
	}
	now := time.Unix(seconds, 0)
	r.journal = r.journal.Since(now.Add(-r.policy.GetPeriod().AsDuration()))
	if r.journal.Len() >= int(r.policy.GetMaxMoves()) || len(waiting) == 0 && !r.policy.Has(berthv1.GoalConsolidate) {
		return false
	}
	movers := make([][]scheduler.Mover, len(r.hosts))
	for i, at := range l.at { // the planner sorts them
		movers[at.host] = append(movers[at.host], scheduler.Mover{Alloc: r.alloc(i), Group: r.groups[i], Live: true})
	}
	balance := scheduler.Balance{Policy: r.policy, Now: now, Journal: r.journal, Waiting: r.asks(waiting),
		MoversOn: func(id string) []scheduler.Mover { return movers[r.index[id]] }}
	moves := balance.Plan(r.fleet).GetMoves()
	for _, m := range moves {
		i := int(m.GetIndex())
		l.release(i, &r.vms[i])
		l.record(i, &r.vms[i], r.record(i, scheduler.Placement{NodeID: m.GetToNodeId(), NodeName: m.GetToNode(), Assignment: m.GetAssignment()}))
		r.allocs[i] = nil
		r.alloc(i).CreateTime = timestamppb.New(now)
		r.journal = r.journal.Add(m, now)
		r.moves[i]++
		*r.cost = Cost{r.cost.Moves + 1, r.cost.MovedMiB + r.vms[i].Memory, max(r.cost.MostMoves, r.moves[i])}
	}
	return len(moves) > 0
}

// alloc returns the allocation of a placed VM.
func (r *rebalancer) alloc(i int) *berthv1.Alloc {
	if r.allocs[i] == nil {
		key, p := r.groups[i].Key, r.placed[i]
		r.allocs[i] = &berthv1.Alloc{Id: strconv.Itoa(i), Namespace: key.Namespace, Job: key.Job, Group: key.Group, Index: uint32(i),
			NodeId: p.NodeID, NodeName: p.NodeName, Assignment: p.Assignment, Status: berthv1.Alloc_running, CreateRevision: uint64(i)}
		if !r.timeless {
			r.allocs[i].CreateTime = timestamppb.New(time.Unix(r.vms[i].From, 0))
		}
	}
	return r.allocs[i]
}

// asks groups waiting VMs by their shape, as the servers' queue does.
func (r *rebalancer) asks(waiting []int) (list []scheduler.WaitingAsks) {
	for _, i := range waiting {
		if k := slices.IndexFunc(list, func(w scheduler.WaitingAsks) bool { return w.Asks[0].Group == r.groups[i] }); k >= 0 {
			list[k].Count++
		} else {
			list = append(list, scheduler.WaitingAsks{Asks: []*scheduler.Ask{{Group: r.groups[i], Count: 1, Silent: true}}, Count: 1})
		}
	}
	return list
}
