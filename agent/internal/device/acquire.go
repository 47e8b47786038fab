package device

import (
	"context"
	"fmt"
	"slices"
	"time"

	"github.com/berthd/berth/agent/internal/core/hook"
	"github.com/berthd/berth/internal/lib/delay"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/scheduler/topology"
)

const (
	// claimTimeout is how long a task waits for a missing or withheld device. After a reboot,
	// plugins, NVML and VFs appear later than the agent.
	claimTimeout = 2 * time.Minute
	pollInterval = 250 * time.Millisecond
)

// claimDevices claims the task's devices and returns their grants.
func (m *Manager) claimDevices(ctx context.Context, t *hook.Task) (grants []*Grant, err error) {
	for _, granted := range t.Resolved.Grant.GetDevices() {
		// Two device blocks can get shares of one device.
		if i := slices.IndexFunc(grants, func(g *Grant) bool { return g.GetId() == granted.GetId() }); i >= 0 {
			grants[i].ShareMilli += granted.GetShareMilli()
			continue
		}
		c, err := m.awaitClaim(ctx, t, granted)
		if err != nil {
			return nil, err
		}
		grants = append(grants, &Grant{Device: c.Device, ShareMilli: granted.GetShareMilli(), Index: indexOf(t.Assigned, granted), m: m, claim: c})
	}
	assignAsks(grants, t.Spec.GetResources().GetDevices())
	if t.Spec.UsesVFIO() {
		if err := assignSwitches(grants); err != nil {
			return nil, err
		}
	}
	var siblings []string
	for _, g := range grants {
		if g.VFIO = t.Spec.UsesVFIO() || g.Ask.GetVfio(); g.VFIO {
			siblings = append(siblings, g.GetPciAddress())
		}
	}
	for _, g := range grants {
		g.siblings = siblings
	}
	return grants, nil
}

func indexOf(a *berthv1.Alloc, granted *berthv1.DeviceGrant) (index int) {
	for _, task := range a.GetAssignment().GetTasks() {
		for _, d := range task.GetDevices() {
			if d.GetId() == granted.GetId() {
				return index
			}
			if d.GetKind() == granted.GetKind() {
				index++
			}
		}
	}
	return index
}

func (m *Manager) awaitClaim(ctx context.Context, t *hook.Task, granted *berthv1.DeviceGrant) (*claim, error) {
	reported := ""
	for deadline := time.Now().Add(claimTimeout); ; {
		c, obstacle, permanent := m.tryClaim(t, granted)
		switch {
		case c != nil:
			return c, nil
		case permanent || time.Now().After(deadline):
			return nil, Unusable("%s", obstacle)
		case obstacle != reported:
			reported = obstacle
			t.Progress("waiting for device", obstacle)
		}
		if delay.Sleep(ctx, pollInterval) != nil {
			return nil, ctx.Err()
		}
	}
}

// tryClaim returns the task's claim on a device, or the reason why the device cannot be claimed.
func (m *Manager) tryClaim(t *hook.Task, granted *berthv1.DeviceGrant) (c *claim, obstacle string, permanent bool) {
	m.mu.Lock()
	defer m.mu.Unlock()
	d, name := m.devices[granted.GetId()], granted.GetKind()+" "+granted.GetId()
	switch {
	case d == nil:
		return nil, "the node does not offer " + name, false
	case d.failed:
		return nil, d.unhealthyMessage(), true
	}
	shared := granted.GetShareMilli() > 0 && granted.GetShareMilli() < topology.WholeDevice
	for _, other := range m.claims {
		switch {
		case other.Device.GetId() != d.GetId():
		case other.Alloc == t.ID && other.Task == t.Resolved.Name && !other.revoked:
			return other, "", false
		case !shared || !other.Shared:
			return nil, fmt.Sprintf("%s is still held by allocation %s", name, other.Alloc), false
		}
	}
	switch {
	case m.locked[d.Function]:
		return nil, name + " is being reconfigured", false
	case !d.GetHealthy():
		return nil, d.unhealthyMessage(), false
	}
	c = &claim{Alloc: t.ID, Task: t.Resolved.Name, BootID: m.bootID, Device: d, Shared: shared, Enforced: true, fail: t.Fail}
	c.share = newShareWatch(t, c)
	m.claims = append(m.claims, c)
	return c, "", false
}
