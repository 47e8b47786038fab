package node

import (
	"cmp"
	"context"
	"slices"

	"github.com/berthd/berth/command/internal/cli"
	"github.com/berthd/berth/command/internal/ui"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// awaitDisks prints the disks that must still be copied off the node, and records them in w.disks.
func (w *drainWatch) awaitDisks(ctx context.Context, n *berthv1.Node, allocs []*berthv1.Alloc) error {
	r, err := w.client.Recycle.ListRetainedDisks(ctx, &berthv1.ListRetainedDisksRequest{Namespace: "*", NodeId: n.GetId()})
	if err != nil {
		return err
	}
	w.disks = r
	for _, a := range allocs {
		if !slices.Contains(r.GetAwaitedAllocs(), a.GetId()) {
			continue
		}
		next, err := w.successor(ctx, a)
		if err != nil {
			return err
		}
		reason := w.formatUnreplaced(a)
		if next != nil {
			a.NextAlloc = next.GetId() // the successor may have been placed after the allocations were listed
			reason = "not in use on " + cli.NodeLabel(next.GetNodeName(), next.GetNodeId()) + " yet; see berth alloc status " + ui.ShortID(next.GetId())
		}
		if !w.printed[a.GetId()+reason] {
			w.printed[a.GetId()+reason] = true
			w.progressf("  %-8s disks of %s: %s\n", "waiting", a.Name(), reason)
		}
	}
	return nil
}

// formatUnreplaced describes an allocation that has no successor yet.
func (w *drainWatch) formatUnreplaced(a *berthv1.Alloc) string {
	return "the replacement is not placed yet; see " + w.Qualify(a.GetNamespace(), "berth job status") + " " + a.GetJob()
}

// isCopying reports whether an allocation's successor is still waiting for its disks.
func (w *drainWatch) isCopying(a *berthv1.Alloc) bool {
	return slices.Contains(w.disks.GetAwaitedAllocs(), a.GetId()) && cmp.Or(a.MovedTo(), a.GetNextAlloc()) != ""
}

// isStranded reports whether only disks are left on the node, and none of their instances fits on
// another node.
func (w *drainWatch) isStranded(allocs []*berthv1.Alloc) bool {
	return w.tally.unplaced > 0 && len(w.remaining) == 0 && len(w.disks.GetAwaitedAllocs()) > 0 && !slices.ContainsFunc(allocs, w.isCopying)
}

// noteRemainingData names the data that a drain does not move, because no allocation uses it.
func (w *drainWatch) noteRemainingData(ctx context.Context, n *berthv1.Node) {
	for _, d := range w.disks.GetDisks() {
		if d.GetCopiedTo() == "" {
			w.progressf("Unused disks of %s remain on the node (%s). List them with: %s\n", d.Instance(), ui.ShortID(d.GetId()), w.Qualify(d.GetNamespace(), "berth recycle list"))
		}
	}
	for _, v := range volumesOn(ctx, w.client, n) {
		if v.GetState().GetMove() == nil {
			w.progressf("Volume %s remains on the node. Move it with: %s -node NODE %s\n", v.GetName(), w.Qualify(v.GetNamespace(), "berth volume move"), v.GetName())
		}
	}
}
