package lineage

import (
	"fmt"
	"slices"
	"strings"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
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

// OnNode returns the current disks of instances that are stored on a node: one entry per VM disk,
// and one without a disk name for the sticky directory of other tasks.
func (x *Index) OnNode(node *berthv1.Node) (all []*berthv1.RetainedDisk) {
	for a := range x.view.AllocsByNode(node.GetId()) {
		job := versionOf(x.view, a)
		g := job.GroupNamed(a.GetGroup())
		if x.Claim(a).Head == nil || !hasRun(a) || a.MovedTo() != "" || !job.KeepsLocalDisks(a.GetGroup()) || g.MetalTask() != nil {
			continue
		}
		disks := slices.DeleteFunc(g.PersistentDisks(), func(d berthv1.PersistentDisk) bool { return d.Storage != "" })
		if g.GetStateful().GetStickyDisk() && slices.ContainsFunc(g.GetTasks(), func(t *berthv1.Task) bool { return !t.HasPersistentDisks() }) {
			disks = append(disks, berthv1.PersistentDisk{})
		}
		for _, d := range disks {
			all = append(all, &berthv1.RetainedDisk{
				Id: a.GetId(), Namespace: a.GetNamespace(), Job: a.GetJob(), Group: a.GetGroup(), Index: a.GetIndex(),
				Task: d.Task, Disk: d.Name, CreateTime: a.GetCreateTime(), NodeId: node.GetId(), NodeName: node.GetName(),
			})
		}
	}
	return all
}
