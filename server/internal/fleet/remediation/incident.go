package remediation

import (
	"cmp"
	"slices"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// With these limits, an incident fits in a log entry.
	maxFaults   = 12
	maxEvidence = 3 // faults that keep their evidence
	maxCrashes  = 1
	maxSteps    = 12

	// defaultStableFor applies without a policy.
	defaultStableFor = 30 * time.Second
	// unknownTimeout is how long a repair waits for a check that cannot run.
	unknownTimeout = 15 * time.Minute
)

// incident advances one incident.
type incident struct {
	*round
	in      *berthv1.Incident
	node    *berthv1.Node
	present []*berthv1.NodeCondition // the node's current faults
	policy  Policy                   // zero if none applies
	rule    *berthv1.RemediationRule // the rule for the current faults, or nil
	acquire bool                     // the next step waits only for the hold
}

func (c *incident) advance() {
	if c.node = c.findNode(); c.node == nil {
		if step := c.running(); step.GetStep().GetAction() != reinstall || c.overdue(step) {
			end(c.in, c.Now, berthv1.Incident_closed, "the node was removed")
		}
		return
	}
	c.observe()
	c.choosePolicy()
	if step := c.running(); step != nil {
		if disruptsServer(step.GetStep().GetAction()) {
			c.trackDisruption(step)
		} else {
			c.track(step)
		}
		if c.running() != nil {
			c.resumeHold()
			return
		}
		c.observe() // silence during the step was no fault
		c.choosePolicy()
	}
	switch {
	case c.in.GetState() == berthv1.Incident_quarantined:
	case c.recovered():
		if c.verified() {
			c.resolve()
		}
	case c.in.GetState() == berthv1.Incident_stalled:
	default:
		c.escalate()
	}
}

// findNode returns the incident's node. A reinstalled host joins as a new node with the same name,
// which inherits the hold unless the old node was removed first.
func (c *incident) findNode() *berthv1.Node {
	n := cmp.Or(c.byOwner[Owner(c.in)], c.byID[c.in.GetNodeId()])
	if successor := c.byName[c.in.GetNodeName()]; n == nil && !silent(successor) && c.running().GetStep().GetAction() == reinstall {
		n = successor
	}
	if n != nil {
		c.in.NodeId = n.GetId()
	}
	return n
}

func faultOf(in *berthv1.Incident, conditionType string) *berthv1.IncidentFault {
	for _, f := range in.GetFaults() {
		if f.GetCondition().GetType() == conditionType {
			return f
		}
	}
	return nil
}

// observe records the faults that have started or cleared, and new crashes.
func (c *incident) observe() {
	n, now := c.node, timestamppb.New(c.Now)
	if c.present = c.faultsOf(n); silent(n) && takesHostDown(c.running().GetStep().GetAction()) && !c.isOpen(berthv1.ConditionNodeSilent) {
		c.present = nil
	}
	for _, condition := range c.present {
		f := faultOf(c.in, condition.GetType())
		switch {
		case f == nil && len(c.in.GetFaults()) < maxFaults:
			f = &berthv1.IncidentFault{StartTime: now}
			c.in.Faults = append(c.in.Faults, f)
			c.record("detected", "%s: %s", condition.GetType(), condition.GetMessage())
		case f == nil:
			continue
		case f.GetClearTime() != nil:
			f.StartTime, f.ClearTime = now, nil
			c.record("returned", "%s: %s", condition.GetType(), condition.GetMessage())
		}
		if f.Condition = proto.CloneOf(condition); slices.Index(c.in.GetFaults(), f) >= maxEvidence {
			f.Condition.Evidence, f.Condition.Subjects = nil, nil
		}
	}
	for _, f := range c.in.GetFaults() {
		same := func(x *berthv1.NodeCondition) bool { return x.GetType() == f.GetCondition().GetType() }
		switch known := n.GetStatus() == berthv1.Node_ready && !slices.ContainsFunc(n.GetUnknownConditions(), same); {
		case f.GetClearTime() == nil && known && !slices.ContainsFunc(c.present, same):
			f.ClearTime = now
			c.record("cleared", "%s", f.GetCondition().GetType())
		case f.GetClearTime() != nil && !known:
			f.StartTime, f.ClearTime = now, nil // stable_for starts again
		}
	}
	// A crash precedes the detection of the silence that it causes.
	if crashes := n.GetCrashes(); len(crashes) > 0 && len(c.in.GetCrashes()) < maxCrashes && c.in.GetDetectTime().AsTime().Sub(crashes[0].GetTime().AsTime()) < 10*time.Minute {
		c.in.Crashes = append(c.in.Crashes, crashes[0])
		c.record("crashed", "%s (signature %s)", crashes[0].GetTitle(), crashes[0].GetSignature())
	}
}

func (c *incident) isOpen(conditionType string) bool {
	f := faultOf(c.in, conditionType)
	return f != nil && f.GetClearTime() == nil
}

// choosePolicy selects the first policy that has a rule for a current fault. Without one, the
// previous policy still determines stable_for.
func (c *incident) choosePolicy() {
	c.policy, c.rule = Policy{}, nil
	recorded := slices.DeleteFunc(slices.Clone(c.present), func(f *berthv1.NodeCondition) bool {
		return !c.isOpen(f.GetType()) || c.dismissed(c.node, f)
	})
	if silent(c.node) && c.last() != nil { // a host that a step has silenced gets the remaining steps
		for _, f := range c.in.GetFaults() {
			if f.GetClearTime() == nil {
				recorded = append(recorded, f.GetCondition())
			}
		}
	}
	for _, p := range c.Policies {
		if rule := p.rule(recorded); rule != nil && p.selects(c.node) {
			c.policy, c.rule = p, rule
			break
		} else if p.Name == c.in.GetPolicy() {
			c.policy = p
		}
	}
	c.in.Policy = c.policy.Name
	reason, paused := c.Paused[c.policy.Name]
	if paused && !c.in.GetPaused() {
		c.record("paused", "remediation %s: %s", c.policy.Name, reason)
	} else if !paused && c.in.GetPaused() {
		c.in.ResumeTime = timestamppb.New(c.Now)
	}
	c.in.Paused = paused
}

// recovered reports whether all faults have stayed cleared for long enough, also after the last step.
func (c *incident) recovered() bool {
	stableFor := defaultStableFor
	if c.policy.Remediation != nil {
		stableFor = c.policy.GetStableFor().AsDuration()
	}
	settled := c.last().GetError() != "" || c.since(c.last().GetFinishTime()) >= stableFor
	return len(c.present) == 0 && settled && !slices.ContainsFunc(c.in.GetFaults(), func(f *berthv1.IncidentFault) bool {
		return f.GetClearTime() == nil || c.since(f.GetClearTime()) < stableFor
	})
}

func (c *incident) resolve() {
	message := "the node is back in service"
	if c.node.GetEligibility() != berthv1.Node_eligible && !(c.holds() && c.node.GetHold().GetCordoned()) {
		message = "the faults have cleared; the node stays ineligible"
	}
	end(c.in, c.Now, berthv1.Incident_resolved, message)
	c.in.TimeToRecover = durationpb.New(c.since(c.in.GetDetectTime()))
}

// since returns the time since t, which is very long for nil.
func (c *incident) since(t *timestamppb.Timestamp) time.Duration { return c.Now.Sub(t.AsTime()) }

func (c *incident) holds() bool { return c.node.GetHold().GetOwner() == Owner(c.in) }

// last returns the latest step, or nil.
func (c *incident) last() *berthv1.IncidentStep { return lastStep(c.in) }

func lastStep(in *berthv1.Incident) *berthv1.IncidentStep {
	if steps := in.GetSteps(); len(steps) > 0 {
		return steps[len(steps)-1]
	}
	return nil
}

// running returns the unfinished step, or nil.
func (c *incident) running() *berthv1.IncidentStep {
	if step := c.last(); step.GetFinishTime() == nil {
		return step
	}
	return nil
}
