package follow

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/berthd/berth/command/internal/cli"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// hopelessCrashes is the number of crashes after which a deployment is no longer watched. A task
// may crash once or twice while its dependencies start.
const hopelessCrashes = 3

// crashLog tracks the crashes that a watch has seen.
type crashLog struct {
	last  map[string]time.Time // time of the last crash, by allocation ID and task
	shown []string             // the groups and tasks whose output was printed
}

// isNew reports whether a task has crashed since the previous observation. If old is set, the
// crashes before its first observation predate the submission.
func (l *crashLog) isNew(alloc *berthv1.Alloc, t *berthv1.TaskState, old bool) bool {
	if l.last == nil {
		l.last = map[string]time.Time{}
	}
	key, crash := alloc.GetId()+"/"+t.GetTask(), t.RecentCrashes().GetLast()
	before, seen := l.last[key]
	l.last[key] = crash.GetTime().AsTime()
	return crash != nil && (seen && !before.Equal(l.last[key]) || !seen && !old)
}

// markShown reports whether the output of a group's task should be printed: once, and for few tasks.
func (l *crashLog) markShown(key string) bool {
	if slices.Contains(l.shown, key) || len(l.shown) == ShownFailures {
		return false
	}
	l.shown = append(l.shown, key)
	return true
}

// reportCrashes prints the new crashes of the submitted version, and reports whether there are any.
// For a service, it prints one crash of each task, with the task's output.
func (f *Follower) reportCrashes(ctx context.Context, allocs []*berthv1.Alloc) (crashed bool) {
	for _, alloc := range allocs {
		for _, t := range alloc.GetTasks() {
			isNew := f.crashes.isNew(alloc, t, alloc.GetCreateRevision() < f.evalRevision)
			if !isNew || !alloc.Wanted() || alloc.Terminal() || alloc.GetJobVersion() < f.Version || t.Behind(f.Version) {
				continue
			}
			crashed = true
			if IsBatch(f.Job) {
				f.Progress.Printf("  %s", formatCrash(alloc, t))
			} else if f.crashes.markShown(alloc.GetGroup() + "/" + t.GetTask()) {
				f.Progress.Printf("  %s", formatCrash(alloc, t))
				f.printOutputAboveProgress(ctx, alloc.GetId(), t.GetTask())
			}
		}
	}
	return crashed
}

// formatCrash describes a task's last crash.
func formatCrash(alloc *berthv1.Alloc, t *berthv1.TaskState) string {
	return fmt.Sprintf("%s[%d] on %s: %s %s; restart %d", alloc.GetGroup(), alloc.GetIndex(),
		cli.NodeLabel(alloc.GetNodeName(), alloc.GetNodeId()), t.GetTask(), FormatEvent(t.RecentCrashes().GetLast()), t.GetRestarts())
}

// printOutputAboveProgress is like printLastOutput, but keeps the progress display intact.
func (f *Follower) printOutputAboveProgress(ctx context.Context, allocID, task string) {
	for _, line := range lastOutput(ctx, f.Client, allocID, task) {
		f.Progress.Printf("%s", line)
	}
}

// isHopeless reports whether the submitted version crash-loops and its deployment will not revert
// it, so that waiting for the progress deadline would show nothing new.
func (f *Follower) isHopeless(s Observation) bool {
	h := s.Status.GetHealth()
	i := slices.IndexFunc(s.Allocs, func(a *berthv1.Alloc) bool { return a.GetId() == h.GetAllocId() })
	if h.GetState() != berthv1.JobCrashLooping || i < 0 || s.Allocs[i].GetJobVersion() != f.Version || s.Allocs[i].Updating() {
		return false
	}
	alloc := s.Allocs[i]
	strategy := cmp.Or(f.Job.GroupNamed(alloc.GetGroup()).GetUpdate(), f.Job.GetUpdate())
	if strategy.GetAutoRevert() && f.Version > 1 {
		return false
	}
	return alloc.Terminal() || slices.ContainsFunc(alloc.GetTasks(), func(t *berthv1.TaskState) bool { return t.RecentCrashes().GetCount() >= hopelessCrashes })
}
