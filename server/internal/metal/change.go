package metal

import (
	"cmp"
	"time"

	"github.com/google/uuid"
	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/durationpb"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// Stages at which the servers themselves quarantine a machine. The values are stored in the state.
const (
	stagePlan      = "plan"
	stageRestore   = "snapshot restore"
	stageNetwork   = "network"
	stageInventory = "inventory"
)

// change is a pending change to one machine.
type change struct {
	view    *state.View
	now     time.Time
	before  *berthv1.Machine // nil for a new machine
	m       *berthv1.Machine // a private copy
	allocs  []*berthv1.AllocStatusUpdate
	fencing *berthv1.FencingPolicy
	deleted bool
	dryRun  bool
}

func newChange(view *state.View, stored *berthv1.Machine, now time.Time) *change {
	return &change{view: view, now: now, before: stored, m: proto.CloneOf(stored)}
}

func (c *change) timestamp() *timestamppb.Timestamp { return timestamppb.New(c.now) }

func (c *change) setPhase(phase berthv1.Machine_Phase) {
	if c.m.GetPhase() != phase {
		c.m.Phase, c.m.PhaseTime = phase, c.timestamp()
	}
}

// start replaces the machine's operation, and lifts a quarantine unless the operation cannot run.
func (c *change) start(phase berthv1.Machine_Phase, kind berthv1.MachineOperation_Kind, reason string) *berthv1.MachineOperation {
	running := c.m.GetInstallation() != nil && c.m.GetPower() != berthv1.Machine_off && c.m.GetPhase() != berthv1.Machine_rescue
	c.setPhase(phase)
	c.m.Quarantine = nil
	c.m.Operation = &berthv1.MachineOperation{Id: uuid.NewString(), Kind: kind, CreateTime: c.timestamp(), Reason: reason}
	// Rescue is for a broken OS, so it does not wait for a shutdown.
	if running && (kind == berthv1.MachineOperation_deploy || kind == berthv1.MachineOperation_inspect) {
		c.m.Operation.Grace = cmp.Or(c.task().GetKillTimeout(), durationpb.New(berthv1.DefaultVMShutdownTimeout))
	}
	if kind == berthv1.MachineOperation_boot {
		c.planBoot(c.m.Operation)
	}
	return c.m.Operation
}

func (c *change) quarantine(stage string, err error) {
	c.m.Quarantine = &berthv1.MachineFailure{Stage: stage, Problem: problem.From(err).Proto(), Time: c.timestamp()}
}

// assign assigns the machine to a conductor. A nil holder unassigns it.
func (c *change) assign(holder *berthv1.MachineLease) {
	if !proto.Equal(holder, c.m.GetConductor()) {
		c.m.Conductor = holder
		c.m.Epoch++
	}
	if c.m.GetPhase() == berthv1.Machine_enrolled && holder != nil {
		c.setPhase(berthv1.Machine_verifying)
	}
}

// entry returns the log entry for the change, or nil if nothing has changed.
func (c *change) entry() *berthv1.MachineChanged {
	e := &berthv1.MachineChanged{Machine: c.m, Delete: c.deleted, Fencing: c.fencing, NewOrder: !sameOrder(c.before, c.m)}
	if c.deleted {
		return e
	}
	e.Allocs = c.allocs
	if u := c.allocStatus(); u != nil {
		e.Allocs = append(e.Allocs, u)
	}
	if node := nodeOf(c.m); node != nil && !sameNode(c.view.Node(node.GetId()), node) {
		e.Node = node
	}
	if e.Node == nil && len(e.Allocs) == 0 && c.fencing == nil && proto.Equal(c.before, c.m) {
		return nil
	}
	if c.m.GetInventory() != nil && proto.Equal(c.before.GetInventory(), c.m.GetInventory()) {
		e.Machine, e.SameInventory = proto.CloneOf(c.m), true
		e.Machine.Inventory = nil
	}
	return e
}

// sameOrder reports whether a and b result in the same order for the conductor.
func sameOrder(a, b *berthv1.Machine) bool {
	return a != nil && a.GetEpoch() == b.GetEpoch() && a.Busy() == b.Busy() && a.GetOperation().GetId() == b.GetOperation().GetId() &&
		proto.Equal(a.GetSpec(), b.GetSpec()) && proto.Equal(a.GetCredential(), b.GetCredential())
}
