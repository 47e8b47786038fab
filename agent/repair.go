package agent

import (
	"maps"
	"slices"
	"strings"

	"github.com/berthd/berth/agent/internal/fleet/hostaction"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Repair holds the commands that servers may have the agent run. Each is a program and its arguments.
type Repair struct {
	// RebootCommand reboots the host. Without it, the agent never does.
	RebootCommand []string
	// Components maps names to the commands that restart them.
	Components map[string][]string
}

// advertise adds the attributes that tell servers which commands exist.
func (r Repair) advertise(n *berthv1.Node) {
	if len(r.RebootCommand) > 0 {
		n.Attributes[berthv1.AttributeReboot] = "true"
	}
	if len(r.Components) > 0 {
		n.Attributes[berthv1.AttributeComponents] = strings.Join(slices.Sorted(maps.Keys(r.Components)), ",")
	}
}

func (a *Agent) hostActions() *hostaction.Runner {
	return &hostaction.Runner{
		Reboot: a.cfg.Repair.RebootCommand, Components: a.cfg.Repair.Components, Log: a.log,
		BootID: func() string { return a.node.Load().GetBootId() },
	}
}
