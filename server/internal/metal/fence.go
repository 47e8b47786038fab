package metal

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/controllers"
	"github.com/berthd/berth/server/internal/core/state"
)

const (
	maxBudget        = 1000
	releaseBatchSize = 200 // allocations per log entry
)

// Policy returns the fencing policy with defaults applied.
func Policy(view *state.View) *berthv1.FencingPolicy {
	p := proto.CloneOf(cmp.Or(view.FencingPolicy(), &berthv1.FencingPolicy{}))
	p.Delay, p.Window = cmp.Or(p.GetDelay(), durationpb.New(2*time.Minute)), cmp.Or(p.GetWindow(), durationpb.New(time.Hour))
	p.Budget, p.MaxLostPercent = cmp.Or(p.GetBudget(), 1), cmp.Or(p.GetMaxLostPercent(), 30)
	return p
}

// SetPolicy replaces the fencing policy. Recent fence operations still count against the new
// budget.
func (c *Controller) SetPolicy(ctx context.Context, p *berthv1.FencingPolicy) error {
	if p == nil || p.GetDelay().AsDuration() < 0 || p.GetWindow() != nil && p.GetWindow().AsDuration() <= 0 || p.GetBudget() > maxBudget || p.GetMaxLostPercent() > 100 {
		return problem.New(problem.Invalid, "policy", "invalid fencing policy").
			WithRemedy("use a delay of 0 or more, a positive window, a budget of at most %d and a percentage of at most 100", maxBudget)
	}
	stored := c.cfg.Store.View().FencingPolicy()
	p = proto.CloneOf(p)
	p.Recent, p.ModifyRevision = stored.GetRecent(), stored.GetModifyRevision()
	return controllers.Commit(ctx, c.cfg.Propose, func(e *berthv1.LogEntry) {
		e.Fact = &berthv1.LogEntry_MachineChanged{MachineChanged: &berthv1.MachineChanged{Fencing: p}}
	})
}

// hosts describes the agents at one revision.
type hosts struct {
	// byName has one node per name: a ready one, or else the newest. A reinstalled machine joins
	// under its old name, and its previous node, which is down, must not cause it to be fenced.
	byName map[string]*berthv1.Node
	claims map[string]int // number of machines by host name
	lost   int            // number of lost hosts, excluding fenced ones
	awake  int            // number of hosts that no pool has powered off
	since  time.Time      // when this server became the leader
	// suspects holds the machines whose host is lost, or that have fencing state to clear.
	suspects map[machineKey]bool
}

func surveyHosts(view *state.View, since time.Time) *hosts {
	h := &hosts{byName: map[string]*berthv1.Node{}, claims: map[string]int{}, since: since, suspects: map[machineKey]bool{}}
	if view.FencingPolicy().GetEnabled() && view.HasMachines() {
		h.count(view)
	}
	for m := range view.Machines("") {
		if isLost(h.byName[hostName(m)]) || m.GetFenceBlocked() != "" || automatic(m.GetOperation()) {
			h.suspects[machineKey{m.GetId(), m.GetName()}] = true
		}
	}
	return h
}

// count fills in byName, claims, lost and awake.
func (h *hosts) count(view *state.View) {
	for n := range view.Nodes("") {
		other := h.byName[n.GetName()]
		if view.Machine(n.GetId()) == nil && (other == nil || isLost(other) && (!isLost(n) || n.GetCreateRevision() > other.GetCreateRevision())) {
			h.byName[n.GetName()] = n
		}
	}
	accounted := map[string]bool{}
	for m := range view.Machines("") {
		h.claims[hostName(m)]++
		accounted[hostName(m)] = fenced(m, h.byName[hostName(m)])
	}
	for name, n := range h.byName {
		if isLost(n) && !accounted[name] {
			h.lost++
		}
		if n.GetStatus() != berthv1.Node_asleep {
			h.awake++
		}
	}
}

func hostName(m *berthv1.Machine) string {
	return cmp.Or(m.GetSpec().GetHostNode(), m.GetInstallation().GetNodeName())
}

// hostOf returns the current record of the agent on a machine, or nil.
func (h *hosts) hostOf(view *state.View, m *berthv1.Machine) *berthv1.Node {
	return view.Node(h.byName[hostName(m)].GetId())
}

func isLost(n *berthv1.Node) bool {
	return n.GetStatus() == berthv1.Node_down || n.GetStatus() == berthv1.Node_disconnected
}

// fenced reports whether the machine was confirmed to be powered off after its host was lost.
func fenced(m *berthv1.Machine, host *berthv1.Node) bool {
	return isLost(host) && m.GetFenceTime() != nil && !m.GetFenceTime().AsTime().Before(host.GetStatusTime().AsTime())
}

// fence starts a fence operation if the machine's host is lost and the policy allows it.
func (c *change) fence(h *hosts, quorumRisk func() string) {
	m, host := c.m, h.hostOf(c.view, c.m)
	heldBack := m.GetFenceBlocked() != ""
	m.FenceBlocked = ""
	switch op := m.GetOperation(); {
	case !m.Busy() || op.GetKind() != berthv1.MachineOperation_fence:
	case !isLost(host) && (op.GetProgress() == nil || heldBack):
		m.Operation = nil // the host is back, or fencing was disabled, before the power was cut
	default:
		m.FenceBlocked = quorumRisk()
	}
	lostAt := host.GetStatusTime().AsTime()
	running := m.GetPhase() == berthv1.Machine_active || m.GetPhase() == berthv1.Machine_adopted
	// If the host was lost before the machine last booted, Berth itself shut it down.
	if !isLost(host) || !running || m.Busy() || fenced(m, host) || lostAt.Before(m.GetPhaseTime().AsTime()) {
		return
	}
	p := Policy(c.view)
	if delay := p.GetDelay().AsDuration(); !p.GetEnabled() || c.now.Sub(lostAt) < delay || c.now.Sub(h.since) < delay {
		return
	}
	p.Recent = slices.DeleteFunc(p.Recent, func(t *timestamppb.Timestamp) bool { return c.now.Sub(t.AsTime()) >= p.GetWindow().AsDuration() })
	switch risk := quorumRisk(); {
	case halted(m):
		m.FenceBlocked = "the machine " + unavailable(m)
	case host.GetHold().Counts() && host.GetDrain().GetDoneTime() != nil: // it is rebooting, and runs nothing
		m.FenceBlocked = "the host was drained by " + host.GetHold().GetOwner()
	case risk != "":
		m.FenceBlocked = risk
	case h.claims[host.GetName()] > 1: // powering off the wrong machine would release allocations that are still running
		m.FenceBlocked = "several machines name host " + host.GetName()
	case h.lost > 1 && h.lost*100 > h.awake*int(p.GetMaxLostPercent()):
		m.FenceBlocked = fmt.Sprintf("%d of %d hosts are lost, which suggests a network partition", h.lost, h.awake)
	case len(p.GetRecent()) >= int(p.GetBudget()):
		m.FenceBlocked = fmt.Sprintf("the budget of %d per %s is spent", p.GetBudget(), p.GetWindow().AsDuration())
	case m.GetConductor().GetNodeId() == "" || m.GetConductor().GetNodeId() == host.GetId():
		m.FenceBlocked = "no other conductor holds the machine"
	default:
		c.start(m.GetPhase(), berthv1.MachineOperation_fence, "host "+host.GetName()+" is lost")
		p.Recent = append(p.Recent, c.timestamp())
		c.fencing = p
	}
}

// releaseHost terminates the allocations of a fenced host, so that they are replaced immediately.
// Allocations with disks on the host keep waiting for it to return.
func (c *Controller) releaseHost(ctx context.Context, m *berthv1.Machine, h *hosts) error {
	view := c.cfg.Store.View()
	host := h.hostOf(view, m)
	if !fenced(m, host) || m.GetPower() != berthv1.Machine_off {
		return nil
	}
	const reason = "its host was fenced"
	var changes []*berthv1.AllocChange
	for a := range view.AllocsByNode(host.GetId()) {
		if !a.Ended() && !view.JobVersion(a.GetNamespace(), a.GetJob(), a.GetJobVersion()).KeepsLocalDisks(a.GetGroup()) {
			changes = append(changes, &berthv1.AllocChange{AllocId: a.GetId(),
				Desired: berthv1.Alloc_stop.Enum(), DesiredReason: reason, Status: berthv1.Alloc_failed.Enum(), StatusReason: reason})
		}
	}
	for batch := range slices.Chunk(changes, releaseBatchSize) {
		if err := controllers.Commit(ctx, c.cfg.Propose, func(e *berthv1.LogEntry) { e.Fact = &berthv1.LogEntry_Plan{Plan: &berthv1.Plan{Changes: batch}} }); err != nil {
			return err
		}
	}
	return nil
}
