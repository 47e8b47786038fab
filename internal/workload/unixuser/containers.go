package unixuser

import (
	"slices"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// LacksUserNamespace reports whether a group must not run on a node with shared directories. A task that runs as
// its submitter could pass an open directory to the group's containers, which can be any user of the node.
//
// Sidecars are the operator's. A group that is privileged, or has the node's PID or IPC namespace, needs the
// capability privileged, and cannot have a user namespace.
func LacksUserNamespace(job *berthv1.Job, g *berthv1.Group) bool {
	if job.GetRunAsSubmitter() || g.GetUserNamespace() {
		return false
	}
	own := slices.DeleteFunc(slices.Clone(g.GetTasks()), func(t *berthv1.Task) bool { return !t.IsContainer() || t.IsInjected() })
	return len(own) > 0 && !slices.ContainsFunc(own, func(t *berthv1.Task) bool {
		fields := t.GetConfig().GetFields()
		config := berthv1.ContainerConfig{Privileged: fields["privileged"].GetBoolValue(), PidMode: fields["pid_mode"].GetStringValue(), IpcMode: fields["ipc_mode"].GetStringValue()}
		return config.UserNamespaceConflict() != ""
	})
}
