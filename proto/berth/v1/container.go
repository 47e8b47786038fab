package berthv1

import (
	"slices"
	"strings"

	"google.golang.org/protobuf/proto"
)

type containerTraits struct{ defaultTraits }

func (containerTraits) newConfig() proto.Message { return &ContainerConfig{} }

func (containerTraits) restartsInPlace() bool { return true }

// constraints selects nodes that have the task's runtime and allow its privileges.
func (containerTraits) constraints(t *Task) (out []*Constraint) {
	require := func(attribute string) { out = append(out, containerConstraint(attribute)) }
	config := t.GetConfig()
	if runtime := text(config, "runtime"); runtime != "" && !strings.Contains(runtime, "${") {
		require("runtime." + runtime)
	}
	security := ContainerConfig{
		Privileged: config.GetFields()["privileged"].GetBoolValue(), Seccomp: text(config, "seccomp"),
		PidMode: text(config, "pid_mode"), IpcMode: text(config, "ipc_mode"),
	}
	if security.NeedsPrivilege() {
		require("privileged")
	}
	if config.GetFields()["lxcfs"].GetBoolValue() {
		require("lxcfs")
	}
	if security.SharesPIDs() {
		require("shared_pid")
	}
	return out
}

func containerConstraint(attribute string) *Constraint {
	return &Constraint{Attribute: "driver.container." + attribute, Operator: "=", Value: "true"}
}

// IsContainer reports whether the container driver runs the task.
func (x *Task) IsContainer() bool { return hasTraits[containerTraits](x) }

// HasContainers reports whether any task of the group is a container.
func (g *Group) HasContainers() bool { return slices.ContainsFunc(g.GetTasks(), (*Task).IsContainer) }

// ImpliedConstraints returns the constraints that follow from the group's own settings.
func (g *Group) ImpliedConstraints() []*Constraint {
	if !g.GetUserNamespace() {
		return nil
	}
	out := []*Constraint{containerConstraint("user_namespace")}
	if g.NetworkMode() == NetworkHost {
		out = append(out, containerConstraint("user_namespace_on_host_network"))
	}
	for _, t := range g.GetTasks() {
		if runtime := text(t.GetConfig(), "runtime"); t.IsContainer() && runtime != "" && !strings.Contains(runtime, "${") {
			out = append(out, containerConstraint("user_namespace."+runtime))
		}
	}
	return out
}
