package follow

import (
	"context"
	"slices"
	"strings"

	"github.com/berthd/berth/client"
	"github.com/berthd/berth/command/internal/ui"
	"github.com/berthd/berth/command/metal"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// isMachineWait reports whether an event indicates that a machine is waiting for a conductor or an
// operator.
func isMachineWait(job *berthv1.Job, alloc *berthv1.Alloc, event *berthv1.TaskEvent) bool {
	stale := event.GetType() == "quarantined" && !quarantinedSince(job, event)
	return job.GroupNamed(alloc.GetGroup()).MetalTask() != nil && (event.GetType() == "waiting" || stale)
}

func quarantinedSince(job *berthv1.Job, event *berthv1.TaskEvent) bool {
	return event.GetType() == "quarantined" && !event.GetTime().AsTime().Before(job.GetSubmitTime().AsTime())
}

// reportQuarantines prints the machines that were quarantined since the job was submitted, and
// reports whether there are any. Their allocations stay pending, so the watch would never end.
func (f *Follower) reportQuarantines(allocs []*berthv1.Alloc) (found bool) {
	for _, alloc := range allocs {
		for _, t := range alloc.GetTasks() {
			if events := t.GetEvents(); alloc.Wanted() && len(events) > 0 && quarantinedSince(f.Job, events[len(events)-1]) {
				f.Progress.Printf("Machine %s is quarantined: %s", alloc.GetNodeName(), ui.OneLine(events[len(events)-1].GetMessage()))
				found = true
			}
		}
	}
	return found
}

// OwnedMachines returns the part of a confirmation prompt that lists the machines holding a job's
// data, or "".
func OwnedMachines(ctx context.Context, c *client.Client, job *berthv1.Job) (string, error) {
	if !slices.ContainsFunc(job.GetGroups(), func(g *berthv1.Group) bool { return g.MetalTask() != nil }) {
		return "", nil
	}
	machines, err := metal.List(ctx, c, &berthv1.ListMachinesRequest{})
	var names []string
	for _, m := range machines {
		if m.GetOwner().GetNamespace() == job.GetNamespace() && m.GetOwner().GetJob() == job.GetName() {
			names = append(names, m.GetName())
		}
	}
	if len(names) == 0 {
		return "", err
	}
	return ", and erase all disks of the machines " + strings.Join(names, ", "), err
}
