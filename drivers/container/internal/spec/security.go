package spec

import (
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"strings"

	"github.com/containerd/containerd/v2/contrib/seccomp"
	capability "github.com/containerd/containerd/v2/pkg/cap"
	"github.com/containerd/containerd/v2/pkg/oci"
	"github.com/opencontainers/runtime-spec/specs-go"

	"github.com/berthd/berth/drivers/internal/grant"
)

func (b *Builder) setSecurity(ctx context.Context) error {
	c, s := b.Config, b.Spec
	if c.NeedsPrivilege() && !b.policy.Privileged {
		return invalid("privileged", "this node does not allow privileged containers, custom seccomp settings or host namespaces").
			WithRemedy("set agent.container.allow_privileged")
	}
	s.Process.NoNewPrivileges = c.GetNoNewPrivileges()
	if c.GetPrivileged() {
		if err := oci.ApplyOpts(ctx, nil, nil, s, oci.WithPrivileged, oci.WithHostDevices, oci.WithAllDevicesAllowed); err != nil {
			return err
		}
	}
	if err := b.setCapabilities(); err != nil {
		return err
	}
	switch profile := c.GetSeccomp(); {
	case profile == "unconfined", profile == "" && c.GetPrivileged():
	case profile == "default", profile == "":
		s.Linux.Seccomp = seccomp.DefaultProfile(s) // depends on the capabilities
	default:
		// Ignoring the conditions of a profile in Docker's format would allow too much.
		decoder := json.NewDecoder(strings.NewReader(profile))
		decoder.DisallowUnknownFields()
		if err := decoder.Decode(&s.Linux.Seccomp); err != nil {
			return invalid("seccomp", "invalid OCI seccomp profile: %w", err)
		}
		if s.Linux.Seccomp.DefaultAction == "" {
			return invalid("seccomp", "the seccomp profile has no defaultAction")
		}
	}
	return nil
}

func (b *Builder) setCapabilities() error {
	add, err := Capabilities(b.Config.GetCapAdd())
	if err != nil {
		return invalid("cap_add", "%w", err)
	}
	drop, err := Capabilities(b.Config.GetCapDrop())
	if err != nil {
		return invalid("cap_drop", "%w", err)
	}
	allowed, err := Capabilities(b.policy.Capabilities)
	if err != nil {
		return err
	}
	defaults := b.Spec.Process.Capabilities.Bounding
	if b.task.Network.Namespace == "" { // raw sockets would read and forge the node's traffic
		defaults = without(defaults, []string{"CAP_NET_RAW"})
	}
	if denied := without(without(add, defaults), allowed); len(denied) > 0 && !b.policy.Privileged {
		return invalid("cap_add", "this node does not allow capability %s", denied[0]).
			WithRemedy("add it to agent.container.allow_capabilities")
	}
	set := slices.Concat(without(defaults, drop), add)
	if slices.ContainsFunc(b.Config.GetCapAdd(), isAll) {
		set = without(add, drop)
	}
	var ambient []string // also for users other than root
	if _, limited := b.Config.GetUlimits()["memlock"]; !limited && grant.NeedsIPCLock(b.task) {
		ambient = []string{"CAP_IPC_LOCK"}
	}
	set = slices.Compact(slices.Sorted(slices.Values(append(set, ambient...))))
	b.Spec.Process.Capabilities = &specs.LinuxCapabilities{Bounding: set, Permitted: set, Effective: set, Inheritable: ambient, Ambient: ambient}
	return nil
}

// Capabilities converts names such as "net_admin" to their OCI form. "all" is every capability
// that the agent has.
func Capabilities(names []string) ([]string, error) {
	if slices.ContainsFunc(names, isAll) {
		return capability.Current()
	}
	var list []string
	for _, name := range names {
		full := "CAP_" + strings.TrimPrefix(strings.ToUpper(name), "CAP_")
		if !slices.Contains(capability.Known(), full) {
			return nil, fmt.Errorf("unknown capability %q; see capabilities(7)", name)
		}
		list = append(list, full)
	}
	return list, nil
}

func isAll(name string) bool { return strings.EqualFold(name, "all") }

func without(list, remove []string) []string {
	return slices.DeleteFunc(slices.Clone(list), func(s string) bool { return slices.Contains(remove, s) })
}
