package berthv1

import (
	"cmp"
	"slices"
	"strings"
)

// AttributeMetricsAddress is the address on which a node's agent serves Prometheus metrics.
const AttributeMetricsAddress = "metrics.address"

// AttributeCheckFiles is the directory in which a node has the guest and the image of a cluster check.
const AttributeCheckFiles = "check.files"

// Attributes with which an agent advertises the commands in its repair block.
const (
	// AttributeReboot is "true" if the agent has a reboot command.
	AttributeReboot = "repair.reboot"
	// AttributeComponents lists the components that the agent can restart, separated by commas.
	AttributeComponents = "repair.components"
)

// ConditionNodeSilent is the fault of a node whose heartbeats have timed out. It appears in
// remediation rules and incidents, but not in Node.Conditions.
const ConditionNodeSilent = "node-silent"

// Rack returns the attribute node.rack, or else meta.rack. It is empty if the node has neither.
func (x *Node) Rack() string { return cmp.Or(x.GetAttributes()["node.rack"], x.GetMeta()["rack"]) }

// CanReboot reports whether the node's agent has a reboot command.
func (x *Node) CanReboot() bool { return x.GetAttributes()[AttributeReboot] == "true" }

// CanRestart reports whether the node's agent has a command to restart a component.
func (x *Node) CanRestart(component string) bool {
	return component != "" && slices.Contains(strings.Split(x.GetAttributes()[AttributeComponents], ","), component)
}

// Counts reports whether the hold exists and counts against budgets.
func (x *NodeHold) Counts() bool { return x != nil && !x.GetParked() }

// Ended reports whether the incident is resolved or closed.
func (x *Incident) Ended() bool { return x.GetEndTime() != nil }

// MaintenanceOwner starts the owner of a maintenance's holds and jobs.
const MaintenanceOwner = "maintenance/"

// CheckOwner starts the owner of a cluster check's jobs.
const CheckOwner = "cluster_check/"

// IsCheck reports whether the job is a test of a cluster check.
func (x *Job) IsCheck() bool { return strings.HasPrefix(x.GetOwner(), CheckOwner) }

// Maintenance returns the job's owner if that is a maintenance or a cluster check, or "".
func (x *Job) Maintenance() string {
	if strings.HasPrefix(x.GetOwner(), MaintenanceOwner) || x.IsCheck() {
		return x.GetOwner()
	}
	return ""
}

// MaintainedBy reports whether the jobs of owner, a result of Job.Maintenance, run on the node although it is
// drained and ineligible. A maintenance must hold the node. A cluster check need not, because its purpose is to
// test a host before it enters service.
func (x *Node) MaintainedBy(owner string) bool {
	return owner != "" && x.GetHold().GetOwner() == owner || strings.HasPrefix(owner, CheckOwner)
}
