package lineage

import (
	"fmt"
	"slices"
	"strings"
	"time"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/storage/volumerules"
)

// hasRun reports whether an allocation has started, and so may have created disks.
func hasRun(a *berthv1.Alloc) bool { return a.Ran() || a.GetStatus() == berthv1.Alloc_running }

// Losses describes the existing disks that next would replace, detach or stop keeping, in the groups
// that it retains. The descriptions are sorted.
func Losses(view *state.View, next *berthv1.Job) (losses []string) {
	stored := view.Job(next.GetNamespace(), next.GetName())
	seen := map[string]bool{}
	for id, claim := range Claims(view, stored) {
		name := claim.Head.GetGroup()
		old, g := stored.GroupNamed(name), next.GroupNamed(name)
		if seen[name] || !claim.Wanted || !hasRun(view.Alloc(id)) || g == nil || old.MetalTask() != nil {
			continue
		}
		seen[name] = true
		if !next.KeepsDisks(name) {
			losses = append(losses, fmt.Sprintf("group %q: %s would no longer be persistent", name, DescribeDisks(old)))
			continue
		}
		for _, d := range old.PersistentDisks() {
			if loss := diskLoss(d, g); loss != "" {
				losses = append(losses, fmt.Sprintf("group %q: disk %q of task %q %s", name, d.Name, d.Task, loss))
			}
		}
	}
	slices.Sort(losses)
	return losses
}

func diskLoss(d berthv1.PersistentDisk, next *berthv1.Group) string {
	wanted := next.PersistentDisks()
	switch i := slices.IndexFunc(wanted, d.SameName); {
	case i < 0:
		return "would be detached"
	case d.Storage != wanted[i].Storage:
		return "would be created again on other storage"
	case !d.Satisfies(wanted[i]) && !next.GetStateful().GetStickyDisk():
		return "would be replaced because its image changed"
	}
	return ""
}

// DescribeDisks names a group's persistent data in a message.
func DescribeDisks(g *berthv1.Group) string {
	if names := g.DiskNames(""); len(names) > 0 {
		return "the disks (" + strings.Join(names, ", ") + ")"
	}
	return "the sticky disk"
}

// Holders returns the claimed allocations whose disks are on a node. A volume can be on another node than its owner.
func (x *Index) Holders(nodeID string) (all []*berthv1.Alloc) {
	add := func(a *berthv1.Alloc) {
		job := versionOf(x.view, a)
		if x.Claim(a).Head != nil && a.MovedTo() == "" && job.KeepsLocalDisks(a.GetGroup()) && job.HasInstanceVolume(a.GetGroup()) {
			all = append(all, a)
		}
	}
	for v := range x.view.VolumesOn(nodeID) {
		if owner := volumerules.Owner(x.view, v); owner != nil {
			add(owner)
		}
	}
	for a := range x.view.AllocsByNode(nodeID) { // the node has yet to report these
		if x.Claim(a).Head != nil && hasRun(a) && Locate(x.view, x.Claim(a).Head, time.Time{}).Volume == nil {
			add(a)
		}
	}
	return all
}

// OnNode returns the current disks of instances that are stored on a node: one entry per VM disk,
// and one without a disk name for the sticky directory of other tasks.
func (x *Index) OnNode(node *berthv1.Node) (all []*berthv1.RetainedDisk) {
	for _, a := range x.Holders(node.GetId()) {
		g := versionOf(x.view, a).GroupNamed(a.GetGroup())
		disks := slices.DeleteFunc(g.PersistentDisks(), func(d berthv1.PersistentDisk) bool { return d.Storage != "" })
		if g.HasStickyFiles() {
			disks = append(disks, berthv1.PersistentDisk{})
		}
		for _, d := range disks {
			all = append(all, &berthv1.RetainedDisk{
				Id: a.GetId(), AllocId: a.GetId(), Namespace: a.GetNamespace(), Job: a.GetJob(), Group: a.GetGroup(), Index: a.GetIndex(),
				Task: d.Task, Disk: d.Name, CreateTime: a.GetCreateTime(), NodeId: node.GetId(), NodeName: node.GetName(),
			})
		}
	}
	return all
}
