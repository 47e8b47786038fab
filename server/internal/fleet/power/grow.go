package power

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/metal"
)

const (
	// wakeDelay is how long a need must last before a host starts, so that a rollout's short wait starts none.
	wakeDelay = 10 * time.Second
	// recheckInterval is how long "no more hosts are needed" holds while the state does not change.
	recheckInterval = time.Minute
	// defaultWakeRate applies to a pool without a power block.
	defaultWakeRate = 10
)

// coming returns the hosts that will be in service soon. It includes those of other pools, because a job may fit in either.
func (r *round) coming() (hosts []*berthv1.Node) {
	for n := range r.view.HeldNodes() {
		if p := n.GetHold().GetPower(); p.GetPhase() == berthv1.HostPower_waking || p.GetPhase() != berthv1.HostPower_failed && p.GetReason() != "" {
			hosts = append(hosts, n)
		}
	}
	for _, loan := range r.record.GetLoans() {
		if n := r.expectedHost(loan.GetMachineId()); loan.GetPhase() == berthv1.MachineLoan_installing && n != nil {
			hosts = append(hosts, n)
		}
	}
	return hosts
}

// leaving returns the host that is being drained, or nil.
func (r *round) leaving() *berthv1.Node {
	for _, n := range r.hosts {
		if p := n.GetHold().GetPower(); p != nil && p.GetPhase() == berthv1.HostPower_draining {
			return n
		}
	}
	return nil
}

// sleepers returns the held hosts that can return to service, the most dependable first.
func (r *round) sleepers() (hosts []*berthv1.Node) {
	rank := map[*berthv1.Node]int{}
	for _, n := range r.hosts {
		p := n.GetHold().GetPower()
		wakeable := metal.PowerObstacle(r.view.Machine(p.GetMachineId())) == ""
		switch phase := p.GetPhase(); {
		case p == nil:
		case phase == berthv1.HostPower_draining:
			rank[n] = 1
		case r.record.loanOf(n) != nil: // it is being erased
		case n.GetHold().GetOverridden(): // it would stay ineligible
		case phase == berthv1.HostPower_off && wakeable && p.GetReason() == "":
			rank[n] = 2
		case phase == berthv1.HostPower_stopping && p.GetReason() == "":
			rank[n] = 3
		case phase == berthv1.HostPower_failed && wakeable && r.since(p.GetSince()) >= retryAfter:
			rank[n] = 4
		}
		if rank[n] > 0 {
			hosts = append(hosts, n)
		}
	}
	slices.SortStableFunc(hosts, func(a, b *berthv1.Node) int { return cmp.Compare(rank[a], rank[b]) })
	return hosts
}

// surplus returns by how many the pool's own hosts in service exceed min_hosts.
func (r *round) surplus(coming []*berthv1.Node) int {
	count := -int(r.policy.GetPower().GetMinHosts())
	for _, n := range r.hosts {
		if r.record.loanOf(n) == nil && (inService(n) || slices.Contains(coming, n)) {
			count++
		}
	}
	return count
}

func inService(n *berthv1.Node) bool {
	return n.GetStatus() == berthv1.Node_ready && n.GetEligibility() == berthv1.Node_eligible
}

// wanted returns the hosts to start, and why, by ID.
func (r *round) wanted(p planner) ([]*berthv1.Node, map[string]string) {
	sleepers, leaving := r.sleepers(), r.leaving()
	own := slices.DeleteFunc(slices.Clone(sleepers), func(n *berthv1.Node) bool { return r.record.loanOf(n) != nil })
	if lacking := min(-r.surplus(p.coming), len(own)); lacking > 0 {
		reasons := map[string]string{}
		for _, n := range own[:lacking] {
			reasons[n.GetId()] = r.minHostsReason()
		}
		return own[:lacking], reasons
	}
	if len(sleepers) > 0 && len(p.coming) == 0 && r.shortOfMemory() && !slices.ContainsFunc(r.hosts, r.isEmpty) {
		return sleepers[:1], map[string]string{sleepers[0].GetId(): forMemory}
	}
	if leaving == nil && r.view.Revision() == r.contentRevision && r.now.Sub(r.contentTime) < recheckInterval {
		return nil, nil
	}
	// While allocations move, they and their successors both hold grants, which would understate the margin.
	margin := leaving.GetDrain().GetDoneTime() != nil || leaving == nil && !r.now.Before(r.nextMargin)
	start := time.Now()
	hosts, reasons := p.wanted(slices.Concat(sleepers, r.borrowable()), margin)
	if r.contentRevision = 0; len(hosts) == 0 && margin {
		r.contentTime, r.contentRevision = r.now, r.view.Revision()
		r.nextMargin = r.now.Add(surveyRestFactor * time.Since(start))
	}
	return hosts, reasons
}

// shortOfMemory reports whether the overcommitted VMs of a host need more memory than it has.
func (r *round) shortOfMemory() bool {
	return slices.ContainsFunc(r.hosts, func(n *berthv1.Node) bool {
		return n.GetStatus() == berthv1.Node_ready && n.Condition(berthv1.ConditionMemoryShortage) != nil
	})
}

// isEmpty reports whether a host is in service and runs only system jobs.
func (r *round) isEmpty(n *berthv1.Node) bool {
	for a := range r.view.AllocRowsByNode(n.GetId()) {
		if !a.Terminal() && r.view.Job(a.Namespace(), a.Job()).GetType() != berthv1.Job_system {
			return false
		}
	}
	return inService(n)
}

func (r *round) minHostsReason() string {
	return fmt.Sprintf("min_hosts is %d", r.policy.GetPower().GetMinHosts())
}

// grow returns hosts to service, as far as the limits allow. Cancelling a drain is free, and so is not delayed.
func (r *round) grow(ctx context.Context, hosts []*berthv1.Node, reasons map[string]string) error {
	if r.neededSince.IsZero() {
		r.neededSince = r.now
	}
	for _, n := range hosts {
		var err error
		switch reason := reasons[n.GetId()]; {
		case n == r.leaving():
			err = r.keep(ctx, n, reason)
		case r.now.Sub(r.neededSince) < wakeDelay || !r.mayWake():
		case r.view.Node(n.GetId()) == nil:
			err = r.borrow(ctx, n, reason)
		default:
			err = r.wake(ctx, n, reason)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

func (r *round) mayWake() bool {
	return r.wakes < int(cmp.Or(r.policy.GetPower().GetMaxWakesPerMinute(), defaultWakeRate))
}
