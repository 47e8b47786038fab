package convert

import (
	"fmt"
	"math"
	"regexp"
	"strings"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// This file converts the Docker settings that Nomad and Compose share.

// formatSize formats a number of bytes, rounded up to MiB.
func formatSize(bytes float64) string { return fmt.Sprintf("%.0fMiB", math.Ceil(bytes/(1<<20))) }

func addMount(config *block, source, target string, readOnly bool) *block {
	b := config.add("mount", "")
	b.setText("host_path", source)
	b.setText("path", target)
	if !readOnly {
		b.setExpr("writable", "true")
	}
	return b
}

func (c *converter) hostMount(config *block, n *node, source, target string, readOnly bool) *block {
	b := addMount(config, source, target, readOnly)
	c.note(b, n, "%s must exist on the node and be listed in the agent's container.host_paths", source)
	return b
}

// propagation sets the propagation mode of a mount in config. Call it after privileges.
func (c *converter) propagation(config, mount *block, n *node, mode string) {
	switch {
	case mode == "" || mode == "rprivate":
	case mode == "rslave" || mode == "rshared" && config.has("privileged"):
		mount.setText("propagation", mode)
	default:
		c.note(config, n, "not converted: propagation %s; Berth has rprivate, rslave and, with privileged, rshared", mode)
	}
}

var noNewPrivileges = regexp.MustCompile(`^no-new-privileges([:=]true)?$`)

// privileges converts privileged, cap_add, cap_drop and security_opt.
func (c *converter) privileges(b *block, n *node) {
	if privileged := n.get("privileged"); privileged != nil && privileged.text() != "false" {
		b.set("privileged", privileged)
		c.note(b, privileged, "the agent needs container.allow_privileged")
	}
	if added := n.texts("cap_add"); len(added) > 0 {
		b.setList("cap_add", added)
		c.note(b, n.peek("cap_add"), "capabilities beyond Docker's defaults must be in the agent's container.allow_capabilities")
	}
	b.setList("cap_drop", n.texts("cap_drop"))
	for _, option := range n.all(scalarNode, "security_opt") {
		switch text := option.text(); {
		case noNewPrivileges.MatchString(text):
			b.setExpr("no_new_privileges", "true")
		case strings.Replace(text, ":", "=", 1) == "seccomp=unconfined":
			b.setText("seccomp", "unconfined")
		default:
			c.drop(b, option, "Berth has no equivalent of %s", text)
		}
	}
}

// sysctl converts a kernel parameter, unless Berth would reject it.
func (c *converter) sysctl(b *block, n *node, name, value string, bridged bool) {
	rejected := false
	(&berthv1.ContainerConfig{Sysctls: map[string]string{name: value}}).Check(!bridged, func(_, _, reason string) {
		rejected = true
		c.drop(b, n, "%s", reason)
	})
	if !rejected {
		b.setEntry("sysctls", name, value)
	}
}
