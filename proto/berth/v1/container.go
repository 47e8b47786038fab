package berthv1

import (
	"strings"

	"google.golang.org/protobuf/proto"
)

type containerTraits struct{ defaultTraits }

func (containerTraits) newConfig() proto.Message { return &ContainerConfig{} }

func (containerTraits) restartsInPlace() bool { return true }

// constraints selects nodes that have the task's runtime and allow its privileges.
func (containerTraits) constraints(t *Task) (out []*Constraint) {
	require := func(attribute string) {
		out = append(out, &Constraint{Attribute: "driver.container." + attribute, Operator: "=", Value: "true"})
	}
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
	return out
}
