package command

import (
	"fmt"
	"slices"

	"github.com/berthd/berth/command/internal/ui"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// awaitsUpdate reports whether a task that restarts in place has yet to reach the submitted version.
func (f *follower) awaitsUpdate(alloc *berthv1.Alloc) bool {
	return slices.ContainsFunc(alloc.GetTasks(), func(t *berthv1.TaskState) bool { return t.Behind(f.version) })
}

// reportUpdates prints the progress of in-place restarts, and reports whether one has failed.
func (f *follower) reportUpdates(allocs []*berthv1.Alloc) (failed bool) {
	for _, alloc := range allocs {
		for _, t := range alloc.GetTasks() {
			if !alloc.Wanted() || alloc.GetJobVersion() != f.version || !t.Behind(f.version) {
				continue
			}
			var text string
			switch events := t.GetEvents(); {
			case t.GetUpdate().GetFailedVersion() == f.version:
				text, failed = "keeps running its previous version: "+t.GetUpdate().GetError(), true
			case len(events) > 0 && events[len(events)-1].GetType() == "updating":
				text = events[len(events)-1].GetMessage()
			default:
				continue
			}
			line := fmt.Sprintf("%s[%d] task %s: %s", alloc.GetGroup(), alloc.GetIndex(), t.GetTask(), ui.OneLine(text))
			if !slices.Contains(f.printed, line) {
				f.printed = append(f.printed, line)
				f.progress.Printf("  %s", line)
			}
		}
	}
	return failed
}
