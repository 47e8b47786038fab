package follow

import (
	"context"
	"fmt"
	"slices"

	"github.com/berthd/berth/command/internal/ui"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// AwaitsUpdate reports whether a task has yet to apply the submitted version in place, by a restart
// or while it runs.
func (f *Follower) AwaitsUpdate(alloc *berthv1.Alloc) bool {
	return slices.ContainsFunc(alloc.GetTasks(), func(t *berthv1.TaskState) bool {
		live := t.GetLiveUpdate()
		return t.Behind(f.Version) || live != nil && t.GetPhase() == berthv1.TaskState_started && live.GetAppliedVersion() < f.Version
	})
}

// ReportUpdates prints the progress of in-place updates, and reports whether a failure ends the
// watch. A failed restart fails a deployment, which is watched to its end.
func (f *Follower) ReportUpdates(ctx context.Context, allocs []*berthv1.Alloc) (failed bool) {
	for _, alloc := range allocs {
		if !alloc.Wanted() || alloc.Terminal() || alloc.GetJobVersion() != f.Version {
			continue
		}
		for _, t := range alloc.GetTasks() {
			text, broken := "", true
			switch events := t.GetEvents(); {
			case t.GetLiveUpdate().GetFailedVersion() == f.Version:
				text, failed = "cannot apply the change while it runs, and keeps retrying: "+t.GetLiveUpdate().GetError(), true
			case !t.Behind(f.Version):
				continue
			case t.GetUpdate().GetFailedVersion() == f.Version:
				text, failed = "keeps running its previous version: "+t.GetUpdate().GetError(), failed || !f.usesDeployments()
			case len(events) > 0 && events[len(events)-1].GetType() == "updating":
				text, broken = events[len(events)-1].GetMessage(), false
			default:
				continue
			}
			line := fmt.Sprintf("%s[%d] task %s: %s", alloc.GetGroup(), alloc.GetIndex(), t.GetTask(), ui.OneLine(text))
			if f.printOnce(line, line) && broken && f.printOnce("output of "+alloc.GetGroup()+"/"+t.GetTask(), "") {
				f.printOutputAboveProgress(ctx, alloc.GetId(), t.GetTask())
			}
		}
	}
	return failed
}

// printOnce reports whether key is new. If so, it prints line, unless that is empty.
func (f *Follower) printOnce(key, line string) bool {
	if slices.Contains(f.printed, key) {
		return false
	}
	if f.printed = append(f.printed, key); line != "" {
		f.Progress.Printf("  %s", line)
	}
	return true
}
