package remediation

import (
	"fmt"

	"github.com/berthd/berth/internal/fleet/fleetkind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// CheckRequest asks for a cluster check of a node.
type CheckRequest struct{ Name, Node string }

// verified reports whether a node whose faults have cleared may return to service. If the policy requires a cluster
// check, it requests that, and stalls the incident if it does not pass. A node that no step has taken out of service
// needs none.
func (c *incident) verified() bool {
	if !c.policy.GetCheck() || !c.holds() || c.node.GetHold().GetOverridden() {
		return true
	}
	name := fmt.Sprintf("incident-%d-%d", c.in.GetId(), len(c.in.GetSteps()))
	switch report := c.Report(name); {
	case report.GetState() == fleetkind.CheckPassed:
		c.record("checked", "cluster check %s has passed", name)
		return true
	case report.GetEndTime() == nil:
		c.in.Reason = "waiting for cluster check " + name
		c.Checks = append(c.Checks, CheckRequest{name, c.node.GetName()})
	default:
		if reason := clip(fmt.Sprintf("cluster check %s did not pass: %s", name, report.GetMessage())); c.in.GetState() != berthv1.Incident_stalled || c.in.GetReason() != reason {
			c.stall("%s", reason)
		}
	}
	return false
}
