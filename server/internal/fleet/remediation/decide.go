package remediation

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/fleet/fleetkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
	"github.com/berthd/berth/server/internal/fleet/nodeops"
	"github.com/berthd/berth/server/internal/fleet/upgradecheck"
)

const (
	// maxActive bounds the Raft writes of a mass outage. Further faults wait for a free slot.
	maxActive = 256
	// maxEnded is the number of ended incidents that are kept. Up to twice as many are kept while
	// they count against flap limits.
	maxEnded = 1000
)

// Policy is a remediation resource, with its defaults applied.
type Policy struct {
	Name string
	*berthv1.Remediation
}

// Input is the cluster at one time. Decide does not modify it.
type Input struct {
	Now time.Time
	// LeaderSince is when the server became the leader. Silence counts only from then.
	LeaderSince time.Time
	// Nodes excludes bare-metal machines, which have no agent. It has at least the suspect nodes, those
	// of active incidents, and all others with the same names. Omitted counts the rest.
	Nodes   []*berthv1.Node
	Omitted Tally
	// Policies are sorted by name, and Incidents by ID.
	Policies  []Policy
	Incidents []*berthv1.Incident
	// Voters are the servers that the cluster should have.
	Voters upgradecheck.Voters
	// HostRisks has, by incident, why its host could last not be spared.
	HostRisks map[uint32]string
	// Allocs returns the number of allocations that a drain has yet to move off a node.
	Allocs func(nodeID string) int
	// Report returns the report of a cluster check, which need not exist.
	Report func(name string) *berthv1.ClusterCheckStatus
}

// Decision lists the next changes. Those to nodes follow from stored incidents only.
type Decision struct {
	Write, Delete []*berthv1.Incident
	Holds         []HoldChange
	// Deliver lists the incidents whose last step's request must be sent.
	Deliver []*berthv1.Incident
	// Checks lists the cluster checks that must exist.
	Checks []CheckRequest
	// Paused maps the names of paused policies to the reason.
	Paused map[string]string
}

// HoldChange is a call of nodeops.Ops. The action keep sets Drain.
type HoldChange struct {
	NodeID, Owner string
	Action        berthv1.HoldChange_Action
	Budget        nodeops.Budget
	Drain         *berthv1.Drain
}

// round is the state of one call of Decide.
type round struct {
	Input
	Decision
	byID, byName map[string]*berthv1.Node
	byOwner      map[string]*berthv1.Node       // held nodes
	history      map[string][]*berthv1.Incident // ended incidents by node name
	held         map[string]uint32              // holds by rack, including those of this round
	totalHeld    uint32
	healthy      int // nodes that can take the work of a drained one
}

// Decide returns the next changes. The caller applies them and calls it again.
func Decide(in Input) Decision {
	r := &round{Input: in, byID: map[string]*berthv1.Node{}, byName: map[string]*berthv1.Node{},
		byOwner: map[string]*berthv1.Node{}, history: map[string][]*berthv1.Incident{}, held: map[string]uint32{}}
	r.survey()
	r.pause()
	owners, tracked := map[string]string{}, map[string]bool{}
	var lastID uint32
	for _, stored := range r.Incidents {
		if lastID = stored.GetId(); stored.Ended() {
			continue
		}
		c := &incident{round: r, in: proto.CloneOf(stored)}
		if c.advance(); !proto.Equal(c.in, stored) {
			r.Write = append(r.Write, c.in)
		} else {
			c.enforce()
		}
		owners[Owner(stored)], tracked[stored.GetNodeId()], tracked[c.in.GetNodeId()] = c.in.GetNodeId(), true, true
	}
	active := len(owners)
	for _, n := range r.Nodes {
		if owner := n.GetHold().GetOwner(); strings.HasPrefix(owner, Kind+"/") && owners[owner] != n.GetId() {
			r.Holds = append(r.Holds, HoldChange{NodeID: n.GetId(), Owner: owner, Action: berthv1.HoldChange_release})
		}
		if !tracked[n.GetId()] && active < maxActive && slices.ContainsFunc(r.faultsOf(n), func(f *berthv1.NodeCondition) bool { return !r.dismissed(n, f) }) {
			lastID, active = lastID+1, active+1
			c := &incident{round: r, in: &berthv1.Incident{Id: lastID, NodeId: n.GetId(), NodeName: n.GetName(), DetectTime: timestamppb.New(r.Now)}}
			c.advance()
			r.Write = append(r.Write, c.in)
		}
	}
	r.prune(len(r.Incidents) - len(owners))
	return r.Decision
}

func (r *round) survey() {
	r.healthy = r.Omitted.InService
	for _, n := range r.Nodes {
		r.byID[n.GetId()] = n
		if other := r.byName[n.GetName()]; other == nil || silent(other) && (!silent(n) || n.GetCreateRevision() > other.GetCreateRevision()) {
			r.byName[n.GetName()] = n
		}
		if n.GetHold() != nil {
			r.byOwner[n.GetHold().GetOwner()] = n
		}
		if n.GetHold().Counts() {
			r.held[n.Rack()]++
			r.totalHeld++
		}
	}
	for _, n := range r.Nodes {
		if inService(n) && len(r.faultsOf(n)) == 0 {
			r.healthy++
		}
	}
	for _, in := range r.Incidents {
		if in.Ended() {
			r.history[in.GetNodeName()] = append(r.history[in.GetNodeName()], in)
		}
	}
}

func inService(n *berthv1.Node) bool {
	return n.GetStatus() == berthv1.Node_ready && n.GetEligibility() == berthv1.Node_eligible
}

func silent(n *berthv1.Node) bool {
	return n.GetStatus() == berthv1.Node_down || n.GetStatus() == berthv1.Node_disconnected
}

// faultsOf returns the conditions that open an incident: those that stop placement or have a rule.
// The only fault of a silent node is its silence, since its conditions are outdated.
func (r *round) faultsOf(n *berthv1.Node) (faults []*berthv1.NodeCondition) {
	if n.GetStatus() == berthv1.Node_asleep {
		return nil
	}
	if silent(n) {
		// Silence is expected of a node that was replaced, or that others took out of service.
		ours := strings.HasPrefix(n.GetHold().GetOwner(), Kind+"/")
		if r.byName[n.GetName()] != n || !ours && (n.GetHold() != nil || n.GetEligibility() != berthv1.Node_eligible) {
			return nil
		}
		return []*berthv1.NodeCondition{{Type: berthv1.ConditionNodeSilent, Message: "the node's heartbeats have timed out", Since: n.GetStatusTime()}}
	}
	for _, c := range n.GetConditions() {
		isFault := c.GetStopsPlacement() && c.GetType() != berthv1.ConditionMemoryShortage // which moving VMs corrects
		if isFault || slices.ContainsFunc(r.Policies, func(p Policy) bool { return p.rule([]*berthv1.NodeCondition{c}) != nil && p.selects(n) }) {
			faults = append(faults, c)
		}
	}
	return faults
}

// dismissed reports whether an operator has closed an incident about this occurrence of a fault.
func (r *round) dismissed(n *berthv1.Node, c *berthv1.NodeCondition) bool {
	return slices.ContainsFunc(r.history[n.GetName()], func(in *berthv1.Incident) bool {
		f := faultOf(in, c.GetType())
		return in.GetState() == berthv1.Incident_closed && in.GetNodeId() == n.GetId() && f != nil && f.GetClearTime() == nil &&
			proto.Equal(f.GetCondition().GetSince(), c.GetSince())
	})
}

func (p Policy) selects(n *berthv1.Node) bool {
	if pool := p.GetPool(); pool != "" && pool != scheduler.AllPools && pool != n.GetPool() {
		return false
	}
	failed, err := scheduler.FailedConstraint(n, p.GetConstraints())
	return failed == "" && err == nil
}

// rule returns the first rule that names one of the faults, or nil.
func (p Policy) rule(faults []*berthv1.NodeCondition) *berthv1.RemediationRule {
	for _, rule := range p.GetRules() {
		if slices.ContainsFunc(faults, func(c *berthv1.NodeCondition) bool { return slices.Contains(rule.GetConditions(), c.GetType()) }) {
			return rule
		}
	}
	return nil
}

// pause finds the policies that must start no step. Parked nodes count as faulty, so that a false
// alarm that spreads slowly cannot take one node after another out of service.
func (r *round) pause() {
	r.Paused = map[string]string{}
	for _, p := range r.Policies {
		selected, faulty, widespread := r.Omitted.Selected[p.Name], 0, ""
		for _, n := range r.Nodes {
			if r.byName[n.GetName()] != n && silent(n) || n.GetStatus() == berthv1.Node_asleep || !p.selects(n) {
				continue
			}
			faults := r.faultsOf(n)
			if selected++; p.rule(faults) != nil || strings.HasPrefix(n.GetHold().GetOwner(), Kind+"/") && (n.GetHold().GetParked() || silent(n)) {
				faulty++
			}
			for _, c := range faults {
				if c.GetWidespread() && p.rule([]*berthv1.NodeCondition{c}) != nil {
					widespread = c.GetType()
				}
			}
		}
		switch {
		case p.GetPaused():
			r.Paused[p.Name] = "an operator has paused it"
		case faulty > 1 && faulty*100 > selected*int(p.GetMaxFaultyPercent()):
			r.Paused[p.Name] = fmt.Sprintf("more than %d%% of its nodes are faulty, which suggests a false alarm or a common cause", p.GetMaxFaultyPercent())
		case widespread != "":
			r.Paused[p.Name] = "most nodes of a pool have the condition " + widespread
		}
	}
}

// prune deletes the oldest ended incidents. The newest always remains, so IDs are never reused.
func (r *round) prune(ended int) {
	for _, in := range r.Incidents[:max(0, len(r.Incidents)-maxEnded/2)] {
		counts := len(in.GetSteps()) > 0 && r.Now.Sub(in.GetEndTime().AsTime()) < fleetkind.MaxFlapWindow
		if in.Ended() && ended > maxEnded && (!counts || ended > 2*maxEnded) {
			r.Delete, ended = append(r.Delete, in), ended-1
		}
	}
}
