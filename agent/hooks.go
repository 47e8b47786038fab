package agent

import (
	"github.com/berthd/berth/agent/internal/hook"
)

// hooks returns the allocation hooks that change the host, in setup order: volumes, network,
// devices, load balancers.
func (a *Agent) hooks() []hook.Hook {
	return []hook.Hook{a.volumes, a.network, a.devices.Manager, a.balancers}
}
