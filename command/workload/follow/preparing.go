package follow

import (
	"time"

	"github.com/berthd/berth/command/internal/cli"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// preparingInterval is the minimum time between progress lines of one task.
const preparingInterval = time.Second

// preparingLine is the last progress line printed for a task.
type preparingLine struct {
	message string
	at      time.Time
}

// printPreparing prints the progress of image pulls and setup errors, from one instance of each task.
func (f *Follower) printPreparing(allocs []*berthv1.Alloc) {
	if f.preparing == nil {
		f.preparing = map[string]preparingLine{}
	}
	seen := map[string]bool{}
	for _, alloc := range allocs {
		for _, t := range alloc.GetTasks() {
			events, key := t.GetEvents(), alloc.GetGroup()+"/"+t.GetTask()
			if len(events) == 0 || seen[key] || alloc.GetDesired() != berthv1.Alloc_run || alloc.GetModifyRevision() < f.evalRevision {
				continue
			}
			event, last := events[len(events)-1], f.preparing[key]
			seen[key] = event.GetType() == "preparing" || event.GetType() == "setup failed" || isMachineWait(f.Job, alloc, event)
			if seen[key] && event.GetMessage() != last.message && time.Since(last.at) >= preparingInterval {
				f.preparing[key] = preparingLine{event.GetMessage(), time.Now()}
				f.Progress.Printf("  %s on %s: %s", t.GetTask(), cli.NodeLabel(alloc.GetNodeName(), alloc.GetNodeId()), event.GetMessage())
			}
		}
	}
}
