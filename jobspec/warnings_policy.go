package jobspec

import (
	"cmp"
	"slices"
	"strings"

	"github.com/berthd/berth/jobspec/internal/syntax"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// policyWarnings checks a group's stateful, disruption, shutdown and update settings.
func policyWarnings(g *berthv1.Group, where string, warn func(string, ...any)) {
	if g.GetEphemeral() && !g.HasPersistentDisks() {
		warn("%s: ephemeral has no effect, because no task has VM disks", where)
	}
	if g.GetEnforceDisk() && g.HasPersistentDisks() && !g.HasContainers() {
		warn("%s: enforce_disk has no effect, because VM disks have their own sizes", where)
	}
	if g.GetUserNamespace() && slices.ContainsFunc(g.GetTasks(), func(t *berthv1.Task) bool { return !t.IsContainer() && !t.IsMeshSidecar() }) {
		warn("%s: user_namespace applies only to containers; the other tasks have the node's user IDs", where)
	}
	if g.GetStateful() != nil {
		d := g.GetOnDisconnect()
		// An instance with its own volume in the pool "local" cannot be replaced in any case.
		bound := slices.ContainsFunc(g.GetVolumes(), func(v *berthv1.VolumeRequest) bool {
			return v.GetPerInstance() != nil && cmp.Or(v.GetPerInstance().GetPool(), "local") == "local"
		})
		if d.GetStopAfter().AsDuration() == 0 && !g.Leased() && !bound {
			warn("%s: without on_disconnect { stop_after }, an instance on a lost node is not replaced until the node returns or is removed", where)
		}
		if d != nil && (d.Replace != nil && !d.GetReplace() || d.GetReconcile() != "" && d.GetReconcile() != "keep_new") {
			warn("%s: replace and reconcile have no effect on a stateful group, because each index has at most one instance", where)
		}
	}
	if vms := vmsIn(g); len(vms) > 1 {
		warn("%s: VMs that share a group (%s) cannot be live-migrated, so a drain restarts them", where, strings.Join(vms, ", "))
	}
	if g.GetDisruption().GetMaxUnavailable() == "0" || g.GetDisruption().GetMaxUnavailable() == "0%" {
		warn("%s: max_unavailable is 0, so a drain waits until its deadline", where)
	}
	if g.GetShutdownDelay().AsDuration() > 0 && len(g.GetServices()) == 0 {
		warn("%s: shutdown_delay only delays the stop, because the group has no service to deregister", where)
	}
	if u := g.GetUpdate(); u.GetPromoteAfter().AsDuration() > 0 && u.GetPromote() != "healthy" {
		warn(`%s: promote_after has no effect without promote = "healthy"`, where)
	}
}

// vmsIn returns the names of a group's VM tasks.
func vmsIn(g *berthv1.Group) (names []string) {
	for _, t := range g.GetTasks() {
		if t.MigratesLive() {
			names = append(names, t.GetName())
		}
	}
	return names
}

// fileWarnings checks a task's artifacts and templates.
func fileWarnings(t *berthv1.Task, where string, warn func(string, ...any)) {
	for _, a := range t.GetArtifacts() {
		if !isPinned(a) {
			warn("%s: artifact %s has no checksum, so its content is not verified", where, syntax.Clip(a.GetSource()))
		}
	}
	for _, x := range t.GetTemplates() {
		if x.GetChangeSignal() != "" && x.GetChangeMode() != "signal" {
			warn(`%s: change_signal has no effect without change_mode = "signal"`, where)
		}
		if len(x.GetChangeScript()) > 0 && x.GetChangeMode() != "script" {
			warn(`%s: change_script has no effect without change_mode = "script"`, where)
		}
	}
}
