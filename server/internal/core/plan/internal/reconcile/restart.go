package reconcile

import (
	"fmt"
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Some drivers apply a new config or environment by restarting only the affected task, so the
// allocation keeps its address, ports, volumes and other tasks. The planner treats such a restart
// like a resize: it counts against the rollout's limit and changes the allocation's job version.
// The allocation is unavailable until its agent reports the new version (Alloc.Updating).

// capabilityPrefetch is the driver capability to fetch an image while the old task runs.
const capabilityPrefetch = "prefetch"

// restartable reports whether a change from old to next is applied by restarting the task.
func restartable(job *berthv1.Job, old, next *berthv1.Task) bool {
	longRunning := (job.GetType() == berthv1.Job_service || job.GetType() == berthv1.Job_system) &&
		(next.GetLifecycle() == nil || next.GetLifecycle().GetSidecar())
	return longRunning && next.NeedsRestart(old)
}

// ignoreRestarts copies the fields that a restart can change from after to before, and returns a
// description of each restart. Both groups must be private copies.
func ignoreRestarts(job *berthv1.Job, before, after *berthv1.Group) (changes []string) {
	if len(before.GetTasks()) != len(after.GetTasks()) {
		return nil
	}
	for i, next := range after.GetTasks() {
		old := before.GetTasks()[i]
		if !restartable(job, old, next) {
			continue
		}
		old.Config = next.GetConfig()
		// Artifacts and templates can depend on the environment, and a restart does not recreate
		// them.
		if len(next.GetArtifacts())+len(next.GetTemplates()) == 0 {
			old.Env = next.GetEnv()
		}
		if next.IsInjected() {
			old.CopyRestartFields(next)
		}
		changes = append(changes, fmt.Sprintf("task %s restarts", next.GetName()))
	}
	return changes
}

// restartObstacle returns why a task of an allocation cannot restart in place, or "".
func (r *reconciler) restartObstacle(a *berthv1.Alloc, t *berthv1.Task) string {
	node := r.Node(a.GetNodeId())
	started := slices.ContainsFunc(a.GetTasks(), func(st *berthv1.TaskState) bool { return st.GetTask() == t.GetName() && st.GetUpdate() != nil })
	switch {
	case !t.IsInjected() && !driverCan(node, t.GetDriver(), capabilityPrefetch):
		return fmt.Sprintf("driver %s on %s cannot restart a task in place", t.GetDriver(), node.GetName())
	case !started:
		return fmt.Sprintf("task %s has not started", t.GetName())
	}
	return ""
}

func driverCan(node *berthv1.Node, driver, capability string) bool {
	return slices.ContainsFunc(node.GetDrivers(), func(d *berthv1.DriverInfo) bool {
		return d.GetName() == driver && slices.Contains(d.GetCapabilities(), capability)
	})
}
