package remediation

import (
	"cmp"
	"fmt"
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/fleet/nodeops"
)

// The values of RemediationStep.Action.
const (
	restart    = "restart"
	drain      = "drain"
	reboot     = "reboot"
	powerCycle = "power-cycle"
	reinstall  = "reinstall"
	quarantine = "quarantine"
	webhook    = "webhook"
)

const (
	defaultWait = time.Minute
	// minSilence is the least time for which a node must be silent before any step.
	minSilence = 30 * time.Second
	// forceGrace is how long allocations may take to stop after a forced drain's deadline.
	forceGrace = time.Minute
)

var defaultTimeouts = map[string]time.Duration{restart: 2 * time.Minute, webhook: 2 * time.Minute, reinstall: time.Hour}

func timeoutOf(step *berthv1.RemediationStep) time.Duration {
	return cmp.Or(step.GetTimeout().AsDuration(), defaultTimeouts[step.GetAction()], 15*time.Minute)
}

func takesHostDown(action string) bool {
	return action == reboot || action == powerCycle || action == reinstall
}

func (c *incident) record(event, format string, args ...any) {
	record(c.in, c.Now, event, fmt.Sprintf(format, args...))
}

func (c *incident) stall(format string, args ...any) {
	c.in.State, c.in.Reason = berthv1.Incident_stalled, clip(fmt.Sprintf(format, args...))
	c.record("stalled", "%s", c.in.GetReason())
}

// escalate starts the next step if it is due and allowed.
func (c *incident) escalate() {
	c.in.Reason = ""
	last := c.last()
	switch {
	case c.holds() && c.node.GetHold().GetOverridden():
		c.stall("an operator has changed the node's drain or eligibility")
	case len(c.present) == 0:
		if c.holds() && c.since(c.in.GetTimeline()[len(c.in.GetTimeline())-1].GetTime()) > c.policy.GetStableFor().AsDuration()+unknownTimeout {
			c.stall("the node does not report whether its faults have cleared")
		}
	case c.rule == nil && (last != nil || c.holds()):
		c.stall("no remediation rule applies to the remaining faults")
	case c.rule == nil:
		c.in.Reason = "no remediation rule applies"
	case last != nil && last.GetError() == "" && c.since(last.GetFinishTime()) < cmp.Or(last.GetStep().GetWait(), durationpb.New(defaultWait)).AsDuration():
	case last == nil && c.repairs() >= c.policy.GetMaxRepairs():
		c.stall("the node was repaired %d times within %s", c.repairs(), c.policy.GetFlapWindow().AsDuration())
	default:
		step := c.nextStep()
		if step == nil {
			c.stall("all steps have been tried")
		} else if c.in.Reason = c.blocked(step); c.in.GetReason() == "" && c.due() {
			c.start(step)
		}
	}
}

// repairs counts the node's earlier incidents that had steps within the flap window.
func (c *incident) repairs() (n uint32) {
	for _, in := range c.history[c.in.GetNodeName()] {
		if step := lastStep(in); step != nil && c.since(step.GetStartTime()) < c.policy.GetFlapWindow().AsDuration() {
			n++
		}
	}
	return n
}

// nextStep returns the rule's first step that has not been tried, or the drain that must precede it.
// Steps are matched by content, because the rule and the policy can change during an incident.
func (c *incident) nextStep() *berthv1.RemediationStep {
	if len(c.in.GetSteps()) >= maxSteps {
		return nil
	}
	tried := slices.Clone(c.in.GetSteps())
	for _, step := range c.rule.GetSteps() {
		i := slices.IndexFunc(tried, func(t *berthv1.IncidentStep) bool { return sameAction(t.GetStep(), step) })
		if i >= 0 {
			tried = slices.Delete(tried, i, i+1)
			continue
		}
		if takesHostDown(step.GetAction()) && c.unsupported(step) == "" && !silent(c.node) && !c.drained() {
			return &berthv1.RemediationStep{Action: drain, Wait: durationpb.New(0)}
		}
		return step
	}
	return nil
}

func sameAction(a, b *berthv1.RemediationStep) bool {
	return a.GetAction() == b.GetAction() && a.GetComponent() == b.GetComponent() && a.GetUrl() == b.GetUrl()
}

// drained reports whether the host can go down without exceeding a disruption budget.
func (c *incident) drained() bool {
	d := c.node.GetDrain()
	return d.GetDoneTime() != nil || d.GetDeadline() != nil && c.since(d.GetDeadline()) >= forceGrace
}

// unsupported returns why a step cannot run on the node, or "".
func (c *incident) unsupported(step *berthv1.RemediationStep) string {
	switch action := step.GetAction(); {
	case (action == restart || action == reboot) && silent(c.node):
		return "the agent is unreachable"
	case action == restart && !c.node.CanRestart(step.GetComponent()):
		return fmt.Sprintf("the agent's configuration has no component %q", step.GetComponent())
	case action == reboot && !c.node.CanReboot():
		return "the agent's configuration has no reboot_command"
	case action == reinstall && !c.policy.GetAllowWipe():
		return "the policy does not allow wiping"
	}
	return ""
}

// due reports whether a fault of the rule has lasted long enough. The delay starts again after a
// pause, so that the last node to recover from a false alarm is not repaired.
func (c *incident) due() bool {
	after := c.policy.GetAfter().AsDuration()
	return c.since(c.in.GetResumeTime()) >= after && slices.ContainsFunc(c.present, func(condition *berthv1.NodeCondition) bool {
		lasted := c.since(faultOf(c.in, condition.GetType()).GetStartTime())
		if silent(c.node) {
			return min(lasted, c.Now.Sub(c.LeaderSince)) >= max(after, minSilence)
		}
		return c.node.GetStatus() == berthv1.Node_ready && slices.Contains(c.rule.GetConditions(), condition.GetType()) && (c.last() != nil || lasted >= after)
	})
}

// blocked returns why a step must wait, or "".
func (c *incident) blocked(step *berthv1.RemediationStep) string {
	risk := ""
	if disruptsServer(step.GetAction()) && c.unsupported(step) == "" {
		risk = c.quorumRisk()
	}
	switch hold := c.node.GetHold(); {
	case c.in.GetPaused():
		return "remediation " + c.policy.Name + " is paused: " + c.Paused[c.policy.Name]
	case (step.GetAction() == drain || step.GetAction() == quarantine) && c.healthy == 0:
		return "no healthy node can take over the node's work"
	case risk != "":
		return risk
	case c.holds():
	case hold != nil:
		return "the node is held by " + hold.GetOwner()
	case c.node.GetEligibility() != berthv1.Node_eligible:
		return "an operator has drained the node or made it ineligible"
	default:
		return c.overBudget()
	}
	return ""
}

// overBudget returns why the node's hold would exceed the policy's limits, or "".
func (c *incident) overBudget() string {
	switch rack := c.node.Rack(); {
	case c.totalHeld >= c.policy.GetMaxNodes():
		return fmt.Sprintf("max_nodes = %d is reached", c.policy.GetMaxNodes())
	case rack != "" && c.held[rack] >= c.policy.GetMaxPerRack():
		return clip(fmt.Sprintf("max_per_rack = %d is reached in rack %s", c.policy.GetMaxPerRack(), rack))
	}
	return ""
}

func (c *incident) requestHold() {
	c.acquire = true
	c.held[c.node.Rack()]++
	c.totalHeld++
}

func (c *incident) start(step *berthv1.RemediationStep) {
	if !c.holds() {
		c.requestHold()
		return
	}
	started := &berthv1.IncidentStep{Step: step, StartTime: timestamppb.New(c.Now), BootId: c.node.GetBootId()}
	c.in.State, c.in.Steps = berthv1.Incident_repairing, append(c.in.Steps, started)
	switch reason := c.unsupported(step); {
	case reason != "":
		c.fail(started, "skipped", reason)
	case step.GetAction() == quarantine:
		c.in.State = berthv1.Incident_quarantined
		c.finish(started, "quarantined", "needs an operator")
	case step.GetAction() == drain:
		started.Allocs = uint32(c.Allocs(c.node.GetId()))
	}
}

func (c *incident) finish(step *berthv1.IncidentStep, event, format string, args ...any) {
	step.FinishTime, step.Error = timestamppb.New(c.Now), ""
	c.record(event, format, args...)
}

func (c *incident) fail(step *berthv1.IncidentStep, event, reason string) {
	failStep(c.in, step, c.Now, event, reason)
}

func failStep(in *berthv1.Incident, step *berthv1.IncidentStep, now time.Time, event, reason string) {
	step.FinishTime, step.Error = timestamppb.New(now), clip(reason)
	record(in, now, event, step.GetStep().GetAction()+": "+reason)
}

func (c *incident) overdue(step *berthv1.IncidentStep) bool {
	return c.since(step.GetStartTime()) >= timeoutOf(step.GetStep())
}

// track finishes the running step if its action has taken effect or timed out.
func (c *incident) track(step *berthv1.IncidentStep) {
	action := step.GetStep().GetAction()
	switch {
	case action == drain:
		c.trackDrain(step)
	case action == restart && step.GetDelivered():
		c.finish(step, "restarted", "%s", step.GetStep().GetComponent())
	case action == webhook && step.GetDelivered():
		c.finish(step, "notified", "%s", step.GetStep().GetUrl())
	case action == reboot && nodeops.Rebooted(c.node, step.GetBootId()):
		c.finish(step, "rebooted", "by its agent")
	case action == powerCycle && step.GetDelivered() && nodeops.Rebooted(c.node, step.GetBootId()):
		c.finish(step, "rebooted", "through its BMC")
	case action == reinstall && step.GetDelivered() && nodeops.Rebooted(c.node, step.GetBootId()):
		c.finish(step, "reinstalled", "its root disk was overwritten")
	case c.overdue(step) && step.GetDelivered():
		c.fail(step, "failed", fmt.Sprintf("the node did not return within %s", timeoutOf(step.GetStep())))
	case c.overdue(step):
		c.fail(step, "failed", cmp.Or(step.GetError(), "timed out"))
	case !step.GetDelivered() && c.cleared():
		c.fail(step, "cancelled", "the faults have cleared")
	}
}

func (c *incident) cleared() bool {
	return !slices.ContainsFunc(c.in.GetFaults(), func(f *berthv1.IncidentFault) bool { return f.GetClearTime() == nil })
}

func (c *incident) trackDrain(step *berthv1.IncidentStep) {
	switch left := c.Allocs(c.node.GetId()); {
	case c.node.GetHold().GetOverridden():
		c.fail(step, "cancelled", "an operator has taken over")
	case c.drained():
		c.finish(step, "drained", "allocations moved or stopped: %d", step.GetAllocs())
	case silent(c.node) && c.node.GetDrain() != nil:
		c.fail(step, "failed", "the node is silent")
	case c.recovered():
		c.fail(step, "cancelled", "the faults have cleared")
	case c.overdue(step) && !step.GetStep().GetForce():
		c.fail(step, "failed", fmt.Sprintf("not complete after %s; allocations left: %d", timeoutOf(step.GetStep()), left))
		c.stall("the drain is incomplete, and the step does not set force")
	}
}

// enforce adds the changes to the node that the stored incident requires.
func (c *incident) enforce() {
	if c.node == nil {
		return
	}
	change := HoldChange{NodeID: c.node.GetId(), Owner: Owner(c.in)}
	hold, step, state := c.node.GetHold(), c.running(), c.in.GetState()
	undrained := c.node.GetDrain() == nil || step.GetStep().GetForce() && hold.GetDrained() && c.node.GetDrain().GetDeadline() == nil
	switch {
	case c.acquire:
		change.Action, change.Budget = berthv1.HoldChange_acquire, nodeops.Budget{Nodes: c.policy.GetMaxNodes(), PerRack: c.policy.GetMaxPerRack()}
	case !c.holds():
		return
	case undrained && !hold.GetOverridden() && (state == berthv1.Incident_quarantined || step.GetStep().GetAction() == drain):
		change.Drain = &berthv1.Drain{StartTime: timestamppb.New(c.Now), Reason: fmt.Sprintf("incident %d", c.in.GetId())}
		if step.GetStep().GetForce() {
			change.Drain.Deadline = timestamppb.New(step.GetStartTime().AsTime().Add(timeoutOf(step.GetStep())))
		}
	case hold.Counts() && (state == berthv1.Incident_stalled || state == berthv1.Incident_quarantined || c.hostRisk() != ""):
		change.Action = berthv1.HoldChange_park
	case c.deliverable(step) && step.GetStep().GetAction() == reinstall && !hold.GetAwaitsSuccessor():
		change.Action = berthv1.HoldChange_await_successor
	default:
		if c.deliverable(step) {
			c.Deliver = append(c.Deliver, c.in)
		}
		return
	}
	c.Holds = append(c.Holds, change)
}

// deliverable reports whether a step's request is unsent and still justified.
func (c *incident) deliverable(step *berthv1.IncidentStep) bool {
	if step == nil || step.GetDelivered() || step.GetStep().GetAction() == drain || c.in.GetPaused() || c.node.GetHold().GetOverridden() {
		return false
	}
	if disruptsServer(step.GetStep().GetAction()) && c.quorumRisk() != "" {
		return false
	}
	if c.node.GetHold().GetParked() && c.hostRisk() == "" { // while Ceph refuses, a delivery only asks it again
		return false
	}
	inRule := slices.ContainsFunc(c.rule.GetSteps(), func(s *berthv1.RemediationStep) bool { return sameAction(s, step.GetStep()) })
	return inRule && (!takesHostDown(step.GetStep().GetAction()) || silent(c.node) || c.drained())
}
