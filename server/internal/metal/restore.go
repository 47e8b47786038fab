package metal

import (
	"slices"
	"time"

	"github.com/google/uuid"

	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// Distrust marks the machines of a snapshot as restored before the snapshot becomes the cluster's
// state. A machine that was free or being deployed when the
// snapshot was saved may hold data by now, so no machine is rebooted or erased automatically until
// an operator confirms it.
func Distrust(store *state.Store) {
	view, now := store.View(), time.Now()
	if !view.HasMachines() {
		return
	}
	store.Update(view.Revision(), now, func(tx *state.Tx) {
		for _, stored := range slices.Collect(view.Machines("")) {
			c := newChange(view, stored, now)
			c.distrust()
			tx.PutMachine(c.m)
		}
	})
}

func (c *change) distrust() {
	m := c.m
	m.Restored, m.OrderRevision = true, 0
	c.assign(&berthv1.MachineLease{InstanceId: "restored/" + uuid.NewString()}) // see revokedLease
	if !m.GetDirty() {                                                          // any namespace may have used it since
		m.DataNamespace, m.LastOperation = "", nil
	}
	if m.GetQuarantine() != nil {
		return
	}
	switch kind := m.GetOperation().GetKind(); {
	case kind == berthv1.MachineOperation_fence, m.GetOperation().GetSleep():
		m.Operation = nil
	case kind == berthv1.MachineOperation_boot && !m.GetOperation().GetRestart() && m.GetPhase() != berthv1.Machine_deploying:
		m.Operation = nil // the pool wakes its host again
	case kind == berthv1.MachineOperation_none && !m.GetDirty():
		c.start(berthv1.Machine_inspecting, berthv1.MachineOperation_inspect, "a snapshot was restored")
		fallthrough
	case kind != berthv1.MachineOperation_none:
		c.quarantine(stageRestore, errRestored(m))
	}
}

func errRestored(m *berthv1.Machine) error {
	return problem.New(problem.Conflict, "", "the machine's record comes from a snapshot, and its disks may have changed since").
		WithRemedy("if operation %s is still wanted, run berth machine retry %s; to keep a running system, stop its allocation and run berth machine adopt", m.GetOperation().GetKind(), m.GetName())
}
