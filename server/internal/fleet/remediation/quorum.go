package remediation

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/types/known/timestamppb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/fleet/nodeops"
)

// disruptsServer reports whether an action can stop a server on the host. A component may be the
// server itself, or its network.
func disruptsServer(action string) bool { return action == restart || takesHostDown(action) }

// quorumRisk returns why the incident's host must not be disrupted now, or "".
func (c *incident) quorumRisk() string {
	if len(c.Voters.On(c.node)) == 0 {
		return ""
	}
	leaving := c.Voters.Maintained(slices.Values(c.Nodes))
	for _, in := range slices.Concat(c.Incidents, c.Write) { // Write has the steps that start in this round
		step := lastStep(in)
		yields := c.running() != nil && in.GetId() > c.in.GetId() && !step.GetDelivered() // two unsent steps must not wait for each other
		yields = yields || c.byID[in.GetNodeId()].GetHold().GetParked()
		if !in.Ended() && step.GetFinishTime() == nil && disruptsServer(step.GetStep().GetAction()) && !yields {
			leaving = append(leaving, c.Voters.On(c.byID[in.GetNodeId()])...)
		}
	}
	return clip(c.Voters.Risk(c.node, leaving))
}

// hostRisk returns why Ceph or a network keeps the running step from being sent, or "". The hold is parked meanwhile,
// because Ceph may be waiting for the repair of another host.
func (c *incident) hostRisk() string {
	if step := c.running(); step.GetDelivered() || !takesHostDown(step.GetStep().GetAction()) {
		return ""
	}
	return clip(c.HostRisks[c.in.GetId()])
}

// resumeHold requests the hold of a running step again, once Ceph no longer refuses.
func (c *incident) resumeHold() {
	if c.holds() && c.node.GetHold().GetParked() && c.hostRisk() == "" && !c.in.GetPaused() && c.overBudget() == "" {
		c.requestHold()
	}
}

// trackDisruption is track for a step that waits for the quorum or for Ceph. The timeout of an unsent step starts
// again after the wait, so that the wait does not escalate the incident.
func (c *incident) trackDisruption(step *berthv1.IncidentStep) {
	waited := c.in.GetReason() != ""
	c.in.Reason = ""
	// A BMC's conductor retries automatically, and package metal holds it back.
	if action := step.GetStep().GetAction(); !step.GetDelivered() || (action == powerCycle || action == reinstall) && !nodeops.Rebooted(c.node, step.GetBootId()) {
		c.in.Reason = c.quorumRisk()
	}
	if c.in.Reason = cmp.Or(c.in.GetReason(), c.hostRisk()); c.in.GetReason() == "" && c.node.GetHold().GetParked() {
		c.in.Reason = c.overBudget()
	}
	switch {
	case step.GetDelivered():
	case c.in.GetReason() != "" && !c.cleared() && !nodeops.Rebooted(c.node, step.GetBootId()):
		return
	case waited:
		step.StartTime = timestamppb.New(c.Now)
	}
	if c.track(step); c.running() == nil {
		c.in.Reason = ""
	}
}
