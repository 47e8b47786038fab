package volumerules

import (
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// A local volume is usually created before the job that uses it, so the servers choose its node without
// knowing what that job needs. The volume floats until an allocation opens it: a placement on another
// node moves it there.

// floats reports whether the placement may take a volume that is bound to its node to another one.
// A volume that has snapshots, or that a gang or a system job claims, does not float.
func (b *Binding) floats(c *Claimant) bool {
	v := b.Volume
	floating, claims := v.GetState().GetFloating() && len(v.GetState().GetSnapshots()) == 0, b.claims(c)
	if b.movesCold(c) {
		floating, claims = true, slices.DeleteFunc(claims, func(x Claim) bool { return x.Alloc.GetId() == c.Ignored })
	}
	return floating && v.GetNodeId() != "" && b.copy == nil && !c.Gang && Immovable(b.s, v) == nil &&
		(Pool{Name: v.GetState().GetPool()}).Serves(b.s.Node(v.GetNodeId())) && len(claims) == 0
}

// movesCold reports whether a stopped VM takes the volume along. A migration and a drain take every volume, and an
// update takes those that follow. A start takes none.
func (b *Binding) movesCold(c *Claimant) bool {
	previous, node := b.s.Alloc(c.Alloc.GetPreviousAlloc()), b.s.Node(b.Volume.GetNodeId())
	return !node.Silent() && (previous.GetPower().GetMoveTo() != "" ||
		previous.Stopped() && (c.Moves || node.GetDrain() != nil || previous.PoweredOff() && b.spec.GetFollow()))
}

// Float lets the instance run on any node with space for the volume, if the volume is floating.
func (b *Binding) Float() {
	if b.Floating {
		b.NodeID, b.NeedsMiB, b.copy = "", spaceToMove(b.Volume, b.spec.GetSizeMib()), &berthv1.VolumeCopy{Method: berthv1.VolumeCopy_offline}
	}
}

// staysOn reports whether a floating volume is on a node already.
func (b *Binding) staysOn(nodeID string) bool { return b.Floating && nodeID == b.Volume.GetNodeId() }

// NeedsOn returns the space that a local pool must have if the instance is placed on a node.
func (b *Binding) NeedsOn(nodeID string) uint64 {
	if b.staysOn(nodeID) {
		return 0
	}
	return b.NeedsMiB
}
