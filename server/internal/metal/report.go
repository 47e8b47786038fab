package metal

import (
	"cmp"
	"context"
	"slices"

	"google.golang.org/protobuf/proto"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler"
)

// Size limits for conductor reports, in bytes.
const (
	maxConsole   = 32 << 10
	maxProgress  = 32 << 10
	maxInventory = 512 << 10
)

// Report persists the progress or the result of an operation.
func (c *Controller) Report(ctx context.Context, q *berthv1.ReportMachineRequest) error {
	size := proto.Size(q.GetProgress()) + proto.Size(q.GetBmcInfo()) + proto.Size(q.GetSensors()) + proto.Size(q.GetFailure().GetProblem())
	if size > maxProgress || len(q.GetAddresses()) > 64 {
		return problem.New(problem.Invalid, "progress", "the report exceeds %d KiB or 64 addresses", maxProgress>>10)
	}
	_, err := c.update(ctx, q.GetMachineId(), func(ch *change) error {
		if err := ch.report(proto.CloneOf(q)); err != nil {
			return err
		}
		if q.GetOperationId() != "" && q.GetResult() == berthv1.ReportMachineRequest_running && automatic(ch.m.GetOperation()) {
			if why := c.quorumRisk(ctx, ch); why != "" {
				return problem.New(problem.Unavailable, "", "%s", why)
			}
		}
		return nil
	})
	return err
}

func checkHolder(m *berthv1.Machine, nodeID string, epoch uint64) error {
	if m.GetConductor() == nil || m.GetConductor().GetNodeId() != nodeID || m.GetEpoch() != epoch {
		return problem.New(problem.Conflict, "epoch", "node %s does not hold machine %s in epoch %d", nodeID, m.GetName(), epoch)
	}
	return nil
}

func (c *change) report(q *berthv1.ReportMachineRequest) error {
	m, op := c.m, c.m.GetOperation()
	if err := checkHolder(m, q.GetNodeId(), q.GetEpoch()); err != nil {
		return err
	}
	id, result := q.GetOperationId(), q.GetResult()
	switch {
	case id == "":
	case result == berthv1.ReportMachineRequest_succeeded && id == m.GetLastOperation().GetId(),
		result == berthv1.ReportMachineRequest_failed && id == op.GetId() && m.GetQuarantine() != nil:
		return nil // a repeated result
	case id != op.GetId() || !m.Busy():
		return problem.New(problem.Conflict, "operation_id", "operation %s of machine %s was cancelled", id, m.GetName())
	}
	m.Power, m.BmcInfo = cmp.Or(q.GetPower(), m.GetPower()), cmp.Or(q.GetBmcInfo(), m.GetBmcInfo())
	c.pinFirstCertificate(q.GetFirstUse())
	c.recordAlarm(q.GetSensors())
	if id == "" {
		return nil
	}
	if p := q.GetProgress(); p != nil {
		p.DisksWritten = p.GetDisksWritten() || op.GetProgress().GetDisksWritten()
		op.Progress = p
	}
	if op.Destructive() && (op.GetProgress().GetDisksWritten() || result == berthv1.ReportMachineRequest_succeeded) {
		c.markWriting(op)
	}
	if err := c.recordInventory(op, q); err != nil {
		c.quarantine(stageInventory, err)
		return nil
	}
	switch result {
	case berthv1.ReportMachineRequest_succeeded:
		c.completeOperation(op, q)
	case berthv1.ReportMachineRequest_failed:
		f := q.GetFailure()
		m.Quarantine = &berthv1.MachineFailure{
			Stage:   cmp.Or(f.GetStage(), op.GetProgress().GetStep()),
			Problem: cmp.Or(f.GetProblem(), &berthv1.Problem{Reason: "the conductor reported no cause"}),
			Console: f.GetConsole()[max(0, len(f.GetConsole())-maxConsole):], Time: c.timestamp(),
		}
	case berthv1.ReportMachineRequest_running:
	}
	return nil
}

// recordAlarm starts or ends the machine's alarm. An alarm that continues keeps its start and evidence.
func (c *change) recordAlarm(r *berthv1.BmcAlarmReport) {
	if r == nil {
		return
	}
	alarm := r.GetAlarm()
	if alarm != nil {
		stopsPlacement := alarm.GetStopsPlacement()
		alarm = cmp.Or(c.m.GetAlarm(), alarm)
		alarm.Type, alarm.StopsPlacement, alarm.Widespread = berthv1.ConditionBMCAlarm, stopsPlacement, false
	}
	c.m.Alarm = alarm
}

func (c *change) completeOperation(op *berthv1.MachineOperation, q *berthv1.ReportMachineRequest) {
	m := c.m
	m.Operation, m.LastOperation = nil, op
	switch op.GetKind() {
	case berthv1.MachineOperation_inspect:
		if awaitsJob(m) && !m.GetCleanPending() {
			c.start(berthv1.Machine_adopted, berthv1.MachineOperation_boot, "the inspection is complete")
		}
	case berthv1.MachineOperation_clean:
		c.recordCleaning(op)
	case berthv1.MachineOperation_deploy:
		m.Installation = proto.CloneOf(op.GetInstallation())
		m.Installation.Time, m.Installation.Addresses = c.timestamp(), addressesOf(m.GetInstallation(), q.GetAddresses())
		fallthrough
	case berthv1.MachineOperation_boot:
		m.Power = berthv1.Machine_on
		if m.GetAllocId() != "" {
			c.setPhase(berthv1.Machine_active)
		}
	case berthv1.MachineOperation_power_off:
		if m.Power = berthv1.Machine_off; !op.GetSleep() {
			c.endAlloc(c.alloc(), berthv1.Alloc_complete, "powered off; the disks are kept")
			m.AllocId = ""
		}
	case berthv1.MachineOperation_fence:
		m.FenceTime, m.Power = c.timestamp(), berthv1.Machine_off
	case berthv1.MachineOperation_verify, berthv1.MachineOperation_rescue, berthv1.MachineOperation_none:
	}
}

// recordInventory stores the inventory that an inspection or a cleaning reports.
func (c *change) recordInventory(op *berthv1.MachineOperation, q *berthv1.ReportMachineRequest) error {
	reported, stored := q.GetInventory(), c.m.GetInventory()
	missing := stored == nil && q.GetResult() == berthv1.ReportMachineRequest_succeeded
	switch {
	case op.GetKind() == berthv1.MachineOperation_inspect && (reported != nil || missing):
		return c.recordInspection(reported)
	case op.GetKind() == berthv1.MachineOperation_clean && proto.Size(reported) <= maxInventory:
		for _, d := range reported.GetDisks() { // a disk added since the inspection must not reach the next job unnoticed
			if !slices.ContainsFunc(stored.GetDisks(), d.Same) {
				stored.Disks = append(stored.Disks, d)
			}
		}
	}
	return nil
}

func (c *change) recordInspection(inventory *berthv1.MachineInventory) error {
	m, first := c.m, c.m.GetInventory() == nil
	if err := c.setInventory(inventory); err != nil {
		return err
	}
	switch found := holdsData(inventory); {
	case m.GetInstallation() != nil, m.GetOwner() != nil && m.GetDirty():
		c.markDirty()
	case found: // the owner did not write this data, so it must not overwrite it
		c.endAlloc(c.alloc(), berthv1.Alloc_failed, "machine "+m.GetName()+" holds unknown data")
		m.Dirty, m.Owner, m.AllocId, m.DataNamespace = true, nil, "", ""
	default:
		if m.Dirty = false; first {
			c.recordNoData()
		}
	}
	return nil
}

// setInventory validates and stores an inventory. On error, the machine is unchanged.
func (c *change) setInventory(inventory *berthv1.MachineInventory) error {
	if hw := inventory.GetHardware(); hw != nil {
		hw.Pci, hw.Disks, hw.Nics = nil, nil, nil
	}
	invalid := func(format string, args ...any) error {
		return problem.New(problem.Invalid, "", format, args...).WithRemedy("rebuild the ramdisk with this version of berth, then run berth machine retry %s", c.m.GetName())
	}
	switch arch := c.m.GetSpec().GetArch(); {
	case inventory.GetArch() == "" || len(inventory.GetHardware().GetCells()) == 0:
		return invalid("the inventory has no architecture or no CPUs")
	case proto.Size(inventory) > maxInventory:
		return invalid("the inventory exceeds %d KiB", maxInventory>>10)
	case arch != "" && arch != inventory.GetArch():
		return problem.New(problem.Invalid, "", "the machine is %s, but was enrolled as %s", inventory.GetArch(), arch).
			WithRemedy("check the BMC and MAC addresses, or run berth machine enroll %s -update -arch %s", c.m.GetName(), inventory.GetArch())
	}
	if _, err := scheduler.MachineOf(&berthv1.Node{Name: c.m.GetName(), Hardware: inventory.GetHardware()}); err != nil {
		return invalid("the inventory is invalid: %w", err)
	}
	inventory.Time = c.timestamp()
	c.m.Inventory = inventory
	c.m.Class = classOf(c.m)
	return nil
}

// recordCleaning marks the erased disks as blank.
func (c *change) recordCleaning(op *berthv1.MachineOperation) {
	m, inventory := c.m, c.m.GetInventory()
	for _, d := range inventory.GetDisks() {
		d.Blank = d.GetBlank() || writes(op, d)
	}
	if erasesAll(op, inventory.GetDisks()) {
		c.recordNoData()
	}
	if !holdsData(inventory) {
		m.CleanPending, m.Installation = false, nil
		if m.GetAllocId() == "" {
			m.Owner = nil
		}
	}
	m.Dirty, m.Class = holdsData(inventory), classOf(m)
}
