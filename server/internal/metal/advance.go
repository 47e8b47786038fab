package metal

import (
	"cmp"
	"slices"

	"google.golang.org/protobuf/proto"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// advance reconciles the machine with its allocations, and starts the operation that is due. It is
// idempotent.
func (c *change) advance() {
	m := c.m
	if a := c.alloc(); m.GetAllocId() != "" && (a == nil || !a.Wanted() || a.Terminal()) {
		c.release(a)
	} else if a != nil && m.GetQuarantine().GetStage() == stagePlan && a.GetJobVersion() != m.GetOperation().GetJobVersion() {
		c.deploy(m.GetOperation().GetReason()) // the new version may have fixed the spec
	}
	c.claim()
	if m.GetOperation() == nil && !halted(m) && m.GetPhase() != berthv1.Machine_rescue {
		c.startNext()
	}
	if m.GetRestored() && m.GetOperation().Destructive() && m.GetQuarantine() == nil {
		c.quarantine(stageRestore, errRestored(m))
	}
}

// halted reports whether the machine waits for an operator.
func halted(m *berthv1.Machine) bool { return m.GetQuarantine() != nil || m.GetMaintenance() != "" }

// awaitsJob reports whether the machine was adopted with its installed OS, and no job has taken it
// over.
func awaitsJob(m *berthv1.Machine) bool {
	return m.GetInstallation().GetAdopted() && m.GetInstallation().GetImage() == ""
}

// startNext starts the operation that an idle machine needs, if any.
func (c *change) startNext() {
	switch m := c.m; {
	case m.GetAllocId() != "":
		if m.GetPhase() != berthv1.Machine_active {
			c.run()
		}
	case m.GetInventory() == nil && (m.GetCleanPending() || m.GetInstallation() == nil):
		c.start(berthv1.Machine_inspecting, berthv1.MachineOperation_inspect, "first inspection")
	case m.GetCleanPending():
		c.clean(m.GetInventory().GetDisks(), "", "cleaning was requested")
	case awaitsJob(m):
		c.setPhase(berthv1.Machine_adopted)
	case m.GetDirty():
		c.setPhase(berthv1.Machine_retained)
	default:
		m.Owner = nil
		c.setPhase(berthv1.Machine_available)
	}
}

// run boots the allocation's OS, and installs it first unless the root disk already has it.
func (c *change) run() {
	if c.holdsForeignData() {
		c.m.DataNamespace = cmp.Or(c.m.GetDataNamespace(), unknownData)
		c.clean(c.m.GetInventory().GetDisks(), secureErase, "the disks may hold the data of another namespace")
		return
	}
	c.recordData()
	config, err := c.task().MetalConfig()
	installed := c.m.GetInstallation()
	if err == nil && awaitsJob(c.m) {
		installed.Image, installed.Generation = config.Payload(), config.GetGeneration()
	}
	switch {
	case installed == nil:
		c.deploy("installation")
	case err != nil || !config.SameSystem(installed.GetImage(), installed.GetGeneration()):
		c.deploy("the image or generation changed")
	default:
		c.start(berthv1.Machine_deploying, berthv1.MachineOperation_boot, "the system is already installed")
	}
}

// claim binds a new allocation to the machine. The scheduler may have placed it just before the
// machine became unavailable, so the checks are repeated here.
func (c *change) claim() {
	m := c.m
	for a := range c.view.AllocsByNode(m.GetId()) {
		if a.Ended() || a.GetId() == m.GetAllocId() || a.GetId() == c.before.GetAllocId() {
			continue
		}
		owner := &berthv1.MachineOwner{Namespace: a.GetNamespace(), Job: a.GetJob(), Group: a.GetGroup(), Index: a.GetIndex()}
		reason := unavailable(m)
		if m.GetAllocId() != "" || m.GetOwner() != nil && m.GetOwner().Key() != owner.Key() {
			reason = "belongs to another instance"
		}
		switch {
		case !a.Wanted():
			c.endAlloc(a, berthv1.Alloc_complete, "stopped before it started")
		case reason != "":
			c.endAlloc(a, berthv1.Alloc_failed, "machine "+m.GetName()+" "+reason)
		default:
			m.AllocId, m.Owner = a.GetId(), owner
		}
	}
}

// release powers the machine off because its allocation is stopped. a may be nil.
func (c *change) release(a *berthv1.Alloc) {
	m := c.m
	kind := m.GetOperation().GetKind()
	stopping := kind == berthv1.MachineOperation_power_off || kind == berthv1.MachineOperation_fence
	if stage := m.GetQuarantine().GetStage(); stage == stagePlan || stage == stageNetwork || m.GetQuarantine() == nil && !stopping {
		c.powerOff("its allocation was stopped")
	}
	// An operator may never intervene, so the allocation is terminated without the power-off. The
	// exception is a stateful instance, whose successor must not start while the machine may still
	// be running.
	mayRun := m.GetInstallation() != nil && m.GetPower() != berthv1.Machine_off
	if halted(m) && (!mayRun || c.group().GetStateful() == nil) {
		c.endAlloc(a, berthv1.Alloc_complete, "machine "+m.GetName()+" waits for an operator and was not powered off")
		m.AllocId = ""
	}
}

func (c *change) powerOff(reason string) {
	op := c.start(berthv1.Machine_releasing, berthv1.MachineOperation_power_off, reason)
	if c.m.GetInstallation() != nil {
		op.Grace = c.task().GetKillTimeout()
	}
}

var cleanActions = map[string]berthv1.MachineDiskAction_Action{
	"metadata":  berthv1.MachineDiskAction_metadata,
	"discard":   berthv1.MachineDiskAction_discard,
	secureErase: berthv1.MachineDiskAction_secure_erase,
}

// clean starts erasing disks. method must be valid, or empty to use the machine's default.
func (c *change) clean(disks []*berthv1.MachineDisk, method, reason string) {
	op := c.start(berthv1.Machine_cleaning, berthv1.MachineOperation_clean, reason)
	action := cleanActions[cmp.Or(method, c.m.GetSpec().GetCleanMethod(), secureErase)]
	if c.m.GetDataNamespace() == "" && c.m.GetDirty() { // the job ran before feature level 5
		c.recordData()
	}
	for _, d := range disks {
		op.Disks = append(op.Disks, &berthv1.MachineDiskAction{Disk: proto.CloneOf(d), Action: action})
	}
	if len(disks) == 0 {
		c.recordCleaning(op)
		c.m.Operation = nil
		c.startNext()
	}
}

// markDirty records that any disk may hold data from now on.
func (c *change) markDirty() {
	c.m.Dirty = true
	for _, d := range c.m.GetInventory().GetDisks() {
		d.Blank = false
	}
}

// markWriting records that an operation is about to write to its disks.
func (c *change) markWriting(op *berthv1.MachineOperation) {
	if root := c.m.GetInstallation().GetRootDisk(); op.GetKind() == berthv1.MachineOperation_deploy {
		c.markDirty()
		c.m.Installation = nil
	} else if writes(op, root) || root == nil && covers(op, c.m.GetInventory().GetDisks()) {
		c.m.Installation = nil
	}
}

func writes(op *berthv1.MachineOperation, d *berthv1.MachineDisk) bool {
	return slices.ContainsFunc(op.GetDisks(), func(a *berthv1.MachineDiskAction) bool { return a.GetDisk().Same(d) })
}

func covers(op *berthv1.MachineOperation, disks []*berthv1.MachineDisk) bool {
	return !slices.ContainsFunc(disks, func(d *berthv1.MachineDisk) bool { return !writes(op, d) })
}

func holdsData(inventory *berthv1.MachineInventory) bool {
	return slices.ContainsFunc(inventory.GetDisks(), func(d *berthv1.MachineDisk) bool { return !d.GetBlank() })
}
