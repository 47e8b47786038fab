package power

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// maxCandidates is the number of hosts that one survey tries to add to the spare ones.
	maxCandidates = 8
	// surveyInterval is the time between two surveys, unless idle_time is shorter or they take long.
	surveyInterval = 30 * time.Second
	// surveyRestFactor limits a pool's surveys to 1/surveyRestFactor of one core.
	surveyRestFactor = 25
)

// spareHost is a host that the pool has been able to do without since a time.
type spareHost struct {
	id    string
	since time.Time
}

type refusal struct {
	reason string
	time   time.Time
}

// timing returns the idle time and the interval that apply to a host. Both are 0 for a borrowed machine after the
// removal of the borrow block.
func (r *round) timing(n *berthv1.Node) (idle, interval time.Duration) {
	if b := r.policy.GetBorrow(); r.record.loanOf(n) != nil {
		return b.GetIdleTime().AsDuration(), b.GetInterval().AsDuration()
	}
	return r.policy.GetPower().GetIdleTime().AsDuration(), r.policy.GetPower().GetInterval().AsDuration()
}

// survey updates the spare hosts and the reasons, and returns the host to give up now, or nil. A host is returned only
// by a round that has just simulated its drain.
func (r *round) survey(p planner) *berthv1.Node {
	if r.now.Before(r.nextSurvey) {
		return nil
	}
	r.reasons = map[string]string{}
	short := r.shortOfMemory()
	free, interval := map[string]*berthv1.Node{}, surveyInterval
	for _, n := range r.hosts {
		if n.GetHold().GetPower() != nil {
			continue
		}
		why := r.obstacle(n)
		if why == "" && short {
			why = forMemory
		}
		if why != "" {
			r.reasons[n.GetId()] = why
			continue
		}
		idle, _ := r.timing(n)
		free[n.GetId()], r.reasons[n.GetId()], interval = n, r.refused[n.GetId()].reason, min(interval, idle)
	}
	r.spare = slices.DeleteFunc(r.spare, func(s spareHost) bool { return free[s.id] == nil })
	defer r.describeSpare()
	if len(p.coming) > 0 || r.leaving() != nil {
		return nil
	}
	start := time.Now()
	r.findSpare(p, free)
	r.nextSurvey = r.now.Add(max(interval, surveyRestFactor*time.Since(start)))
	for _, s := range r.spare {
		if idle, interval := r.timing(free[s.id]); r.now.Sub(s.since) >= idle && r.since(r.record.GetDrainTime()) >= interval {
			return free[s.id]
		}
	}
	return nil
}

// findSpare replaces the spare hosts. Those that stay spare keep their times.
func (r *round) findSpare(p planner, free map[string]*berthv1.Node) {
	refused, since := map[string]refusal{}, map[string]time.Time{}
	var previous []*berthv1.Node
	for _, s := range r.spare {
		previous, since[s.id] = append(previous, free[s.id]), s.since
	}
	candidates := r.candidates(without(slices.Collect(maps.Values(free)), previous))
	hosts, reasons := p.spare(previous, candidates, func(n *berthv1.Node) *berthv1.Node {
		return cmp.Or(r.guessHost(r.record.loanOf(n).GetMachineId(), n), n)
	})
	surplus := r.surplus(nil)
	r.spare = nil
	for _, n := range hosts {
		if r.record.loanOf(n) == nil {
			if surplus--; surplus < 0 {
				reasons[n.GetId()] = r.minHostsReason()
				continue
			}
		}
		r.spare = append(r.spare, spareHost{n.GetId(), cmp.Or(since[n.GetId()], r.now)})
	}
	for id := range free {
		if refused[id] = r.refused[id]; reasons[id] != "" {
			refused[id], r.reasons[id] = refusal{reasons[id], r.now}, reasons[id]
		}
	}
	r.refused = refused
}

// candidates sorts hosts in the order in which the pool prefers to give them up: borrowed ones first, and then by their
// allocations. If there are too many for one survey, those that were refused longest ago are chosen.
func (r *round) candidates(hosts []*berthv1.Node) []*berthv1.Node {
	cost := map[*berthv1.Node]int{}
	for _, n := range hosts {
		for a := range r.view.AllocRowsByNode(n.GetId()) {
			if !a.Terminal() {
				cost[n]++
			}
		}
		if r.record.loanOf(n) != nil {
			cost[n] = -1
		}
	}
	preferred := func(a, b *berthv1.Node) int {
		return cmp.Or(cmp.Compare(cost[a], cost[b]), cmp.Compare(b.GetName(), a.GetName()), cmp.Compare(a.GetId(), b.GetId()))
	}
	slices.SortFunc(hosts, func(a, b *berthv1.Node) int {
		return cmp.Or(r.refused[a.GetId()].time.Compare(r.refused[b.GetId()].time), preferred(a, b))
	})
	return slices.SortedFunc(slices.Values(hosts[:min(len(hosts), maxCandidates)]), preferred)
}

func (r *round) describeSpare() {
	for _, s := range r.spare {
		idle, _ := r.timing(r.view.Node(s.id))
		r.reasons[s.id] = "spare; it waits for its turn"
		if left := idle - r.now.Sub(s.since); left > 0 {
			r.reasons[s.id] = fmt.Sprintf("spare; its idle time ends in %s", left.Round(time.Second))
		}
	}
}

// startDrain holds a host and moves its work away. The record comes first, so that the interval holds whatever follows.
func (r *round) startDrain(ctx context.Context, n *berthv1.Node) error {
	now, machineID, reason := timestamppb.New(r.now), r.record.loanOf(n).GetMachineId(), "its pool returns it"
	if machineID == "" {
		machineID, reason = r.machines[n.GetName()][0].GetId(), "its pool powers it off"
	}
	r.record.DrainTime = now
	if err := r.note(ctx, n.GetName(), "drain", "the pool does not need it"); err != nil {
		return err
	}
	return r.ops().SetPower(ctx, n, r.owner, &berthv1.HostPower{Since: now, MachineId: machineID}, &berthv1.Drain{StartTime: now, Reason: reason})
}
