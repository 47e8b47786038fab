package metal

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	byOperator = "requested by an operator"
	maxReason  = 256 // bytes
)

// action is an operator's command for a machine.
type action struct {
	apply func(*change, *berthv1.OperateMachineRequest) error
	// anytime is true if the action is allowed during an operation and in maintenance.
	anytime bool
	// netboots is true if the action needs a boot MAC address.
	netboots bool
}

var actions = map[string]action{
	"inspect":     {apply: (*change).inspectAction, netboots: true},
	"clean":       {apply: (*change).cleanAction, netboots: true},
	"reinstall":   {apply: (*change).reinstallAction, netboots: true},
	"rescue":      {apply: (*change).rescueAction, netboots: true},
	"unrescue":    {apply: (*change).unrescueAction, anytime: true},
	"adopt":       {apply: (*change).adoptAction},
	"retry":       {apply: (*change).retryAction},
	"maintenance": {apply: (*change).maintenanceAction, anytime: true},
	"resume":      {apply: (*change).resumeAction, anytime: true},
}

// Operate applies an operator's action to a machine.
func (c *Controller) Operate(ctx context.Context, id string, q *berthv1.OperateMachineRequest) (*berthv1.Machine, error) {
	a, ok := actions[q.GetAction()]
	if !ok {
		return nil, problem.New(problem.Invalid, "action", "unknown action %q", q.GetAction()).
			WithRemedy("use one of: %s", strings.Join(slices.Sorted(maps.Keys(actions)), ", "))
	}
	return c.update(ctx, id, func(ch *change) error {
		ch.dryRun = q.GetDryRun()
		switch m := ch.m; {
		case q.GetCheckRevision() != 0 && q.GetCheckRevision() != m.GetOrderRevision():
			return problem.Stale("machine", m.GetName(), q.GetCheckRevision(), m.GetOrderRevision())
		case a.anytime:
		case m.GetMaintenance() != "":
			return problem.New(problem.Conflict, "machine", "machine %s is in maintenance", m.GetName()).WithRemedy("run berth machine maintenance -off %s", m.GetName())
		case m.Busy():
			return errBusy(m)
		case a.netboots && m.GetSpec().GetBootMac() == "":
			return problem.New(problem.Conflict, "machine", "machine %s has no boot MAC address", m.GetName()).
				WithRemedy("set it with berth machine enroll %s -update -boot-mac MAC", m.GetName())
		}
		return a.apply(ch, q)
	})
}

func (c *change) inspectAction(*berthv1.OperateMachineRequest) error {
	c.start(berthv1.Machine_inspecting, berthv1.MachineOperation_inspect, byOperator)
	return nil
}

func (c *change) cleanAction(q *berthv1.OperateMachineRequest) error {
	m := c.m
	switch _, ok := cleanActions[q.GetMethod()]; {
	case q.GetMethod() != "" && !ok:
		return problem.New(problem.Invalid, "method", "unknown cleaning method %q", q.GetMethod()).WithRemedy("use metadata, discard or secure-erase")
	case m.GetAllocId() != "" && (m.GetQuarantine() == nil || len(q.GetDisks()) == 0):
		return errInUse(m).WithRemedy("stop the machine's job first")
	case m.GetInventory() == nil:
		return errNotInspected(m)
	}
	all := m.GetInventory().GetDisks()
	var disks []*berthv1.MachineDisk
	for _, name := range q.GetDisks() {
		named := slices.DeleteFunc(slices.Clone(all), func(d *berthv1.MachineDisk) bool {
			return name == "" || !slices.Contains([]string{d.GetSerial(), d.GetWwn(), d.GetName()}, name)
		})
		if len(named) != 1 {
			return problem.New(problem.Invalid, "disks", "%q matches %d disks of machine %s", name, len(named), m.GetName()).WithRemedy("its disks are: %s", diskList(all))
		}
		if !slices.Contains(disks, named[0]) {
			disks = append(disks, named[0])
		}
	}
	if disks == nil {
		disks = all
	}
	m.Restored = false
	c.clean(disks, q.GetMethod(), byOperator)
	return nil
}

func (c *change) reinstallAction(*berthv1.OperateMachineRequest) error {
	if a := c.alloc(); a == nil || !a.Wanted() {
		return problem.New(problem.Conflict, "machine", "machine %s runs no job", c.m.GetName()).WithRemedy(`run a job with driver "metal"`)
	}
	if c.holdsForeignData() {
		return problem.New(problem.Conflict, "machine", "the disks of machine %s may hold the data of another namespace", c.m.GetName()).
			WithRemedy("erase them first with berth machine retry %s", c.m.GetName())
	}
	c.m.Restored = false
	c.deploy(byOperator)
	if failure := c.m.GetQuarantine(); failure != nil {
		return problem.FromProto(failure.GetProblem())
	}
	return nil
}

func (c *change) rescueAction(*berthv1.OperateMachineRequest) error {
	c.start(berthv1.Machine_rescue, berthv1.MachineOperation_rescue, byOperator)
	c.markDirty()
	return nil
}

func (c *change) unrescueAction(*berthv1.OperateMachineRequest) error {
	switch m := c.m; {
	case m.GetPhase() != berthv1.Machine_rescue:
		return problem.New(problem.Conflict, "machine", "machine %s is not in rescue mode", m.GetName())
	case m.GetAllocId() != "" && c.holdsForeignData():
		c.run() // it erases the disks first
	case m.GetAllocId() != "" && m.GetInstallation() == nil:
		c.deploy("the installation was incomplete")
	case m.GetAllocId() != "":
		c.start(berthv1.Machine_deploying, berthv1.MachineOperation_boot, "end of rescue").Restart = true
	case awaitsJob(m):
		c.start(berthv1.Machine_adopted, berthv1.MachineOperation_boot, "end of rescue").Restart = true
	default:
		c.powerOff("end of rescue")
	}
	return nil
}

func (c *change) adoptAction(q *berthv1.OperateMachineRequest) error {
	m, owner := c.m, q.GetOwner()
	switch {
	case m.GetAllocId() != "":
		return errInUse(m).WithRemedy("stop the machine's job first")
	case m.GetPhase() == berthv1.Machine_rescue:
		return problem.New(problem.Conflict, "machine", "machine %s is in rescue mode", m.GetName()).WithRemedy("run berth machine rescue -exit %s", m.GetName())
	case owner != nil && !(namePattern.MatchString(owner.GetJob()) && namePattern.MatchString(owner.GetGroup())):
		return problem.New(problem.Invalid, "owner", "the owner needs the names of a job and a group")
	case owner != nil && c.view.Namespace(owner.GetNamespace()) == nil:
		return problem.New(problem.NotFound, "owner", "namespace %q does not exist", owner.GetNamespace())
	}
	m.Owner, m.CleanPending, m.Restored = owner, false, false
	m.Installation = &berthv1.MachineInstallation{Adopted: true, Time: c.timestamp()}
	c.recordData() // the operator hands the data over
	c.markDirty()
	c.start(berthv1.Machine_verifying, berthv1.MachineOperation_verify, "adoption")
	return nil
}

func (c *change) retryAction(*berthv1.OperateMachineRequest) error {
	m := c.m
	if m.GetQuarantine() == nil && !m.GetRestored() {
		return problem.New(problem.Conflict, "machine", "machine %s is not quarantined", m.GetName())
	}
	// A retry confirms a snapshot restore, unless the machine is quarantined for another reason,
	// in which case the operator has not seen the restore warning yet.
	m.Restored = m.GetRestored() && m.GetQuarantine() != nil && m.GetQuarantine().GetStage() != stageRestore
	c.restart()
	return nil
}

// restart runs the machine's operation again from its first step.
func (c *change) restart() {
	m, op := c.m, c.m.GetOperation()
	m.Quarantine = nil
	startsJob := op.GetKind() == berthv1.MachineOperation_deploy || op.GetKind() == berthv1.MachineOperation_boot && !awaitsJob(m)
	switch {
	case op == nil:
	case m.GetAllocId() == "" && (startsJob || m.GetPhase() == berthv1.Machine_active):
		c.powerOff("its allocation was stopped")
	case op.GetKind() == berthv1.MachineOperation_deploy:
		c.deploy(op.GetReason())
	case op.GetKind() == berthv1.MachineOperation_fence:
		m.Operation = nil // fenced again if the host is still lost and the budget allows it
	case op.GetSleep():
		m.Operation = nil // the host may be back in service
	default:
		retry := c.start(m.GetPhase(), op.GetKind(), op.GetReason())
		retry.Disks, retry.Restart, retry.Grace = op.GetDisks(), op.GetRestart(), op.GetGrace()
	}
}

func (c *change) maintenanceAction(q *berthv1.OperateMachineRequest) error {
	if len(q.GetReason()) > maxReason {
		return problem.New(problem.Invalid, "reason", "the reason exceeds %d bytes", maxReason)
	}
	c.m.Maintenance = cmp.Or(q.GetReason(), c.m.GetMaintenance(), "no reason given")
	return nil
}

func (c *change) resumeAction(*berthv1.OperateMachineRequest) error {
	if c.m.GetMaintenance() != "" {
		if c.m.Maintenance = ""; c.m.GetQuarantine() == nil {
			c.restart()
		}
	}
	return nil
}

// CheckPower returns an error unless an operator may apply a power action to the machine.
func CheckPower(m *berthv1.Machine, action string) error {
	switch {
	case action == "status":
	case !slices.Contains([]string{"on", "off", "soft", "cycle", "reset"}, action):
		return problem.New(problem.Invalid, "action", "unknown power action %q", action).WithRemedy("use status, on, off, soft, cycle or reset")
	case m.Busy():
		return errBusy(m).WithRemedy("wait for it, or suspend it with berth machine maintenance %s", m.GetName())
	}
	return nil
}
