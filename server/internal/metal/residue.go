package metal

import (
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// secureErase is the default cleaning method, and the only one after which no data can be read.
const secureErase = "secure-erase"

// residueLevel is the feature level of Machine.data_namespace.
const residueLevel = 5

// noData is the Machine.data_namespace of disks that hold no namespace's data. An empty value means that
// their past is unknown.
const noData = "-"

// unknownData replaces the empty value once an erasure is due, so that a rescue after a failed one does not make the
// disks pass for the owner's.
const unknownData = "?"

// ownerNamespace returns the owner's namespace in the form of Machine.data_namespace.
func (c *change) ownerNamespace() string {
	name := c.m.GetOwner().GetNamespace()
	return name + "/" + c.view.Namespace(name).GetId()
}

// recordData records that the disks may hold data of the machine's owner, if it has one.
func (c *change) recordData() {
	if c.m.GetOwner() != nil && c.view.FeatureLevel() >= residueLevel {
		c.m.DataNamespace = c.ownerNamespace()
	}
}

// recordNoData records that the disks are new or securely erased.
func (c *change) recordNoData() {
	if c.view.FeatureLevel() >= residueLevel {
		c.m.DataNamespace = noData
	}
}

// holdsForeignData reports whether a quicker cleaning may have left data of another namespace than the owner's.
func (c *change) holdsForeignData() bool {
	m := c.m
	switch {
	case m.GetDataNamespace() != "":
		return m.GetDataNamespace() != noData && m.GetDataNamespace() != c.ownerNamespace()
	case c.view.FeatureLevel() < residueLevel:
		return false
	case m.GetDirty() || m.GetInstallation() != nil: // the owner has used the disks since before residueLevel
		return false
	}
	last := m.GetLastOperation()
	return last.GetKind() != berthv1.MachineOperation_clean || !erasesAll(last, m.GetInventory().GetDisks())
}

// erasesAll reports whether an operation securely erases every disk.
func erasesAll(op *berthv1.MachineOperation, disks []*berthv1.MachineDisk) bool {
	return covers(op, disks) && !slices.ContainsFunc(op.GetDisks(), func(a *berthv1.MachineDiskAction) bool {
		return a.GetAction() != berthv1.MachineDiskAction_secure_erase
	})
}
