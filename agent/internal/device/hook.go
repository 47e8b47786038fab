package device

import (
	"context"
	"errors"
	"slices"
	"strings"
	"time"

	"github.com/berthd/berth/agent/internal/core/hook"
	"github.com/berthd/berth/drivers"
	"github.com/berthd/berth/internal/lib/delay"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Name implements hook.Hook.
func (*Manager) Name() string { return "devices" }

// Setup claims and prepares the task's devices.
func (m *Manager) Setup(ctx context.Context, t *hook.Task) (hook.Result, error) {
	return m.attach(ctx, t, false)
}

func (m *Manager) attach(ctx context.Context, t *hook.Task, running bool) (hook.Result, error) {
	m.adopt(t)
	if len(t.Resolved.Grant.GetDevices()) == 0 {
		return hook.Result{}, nil
	}
	grants, err := m.claimDevices(ctx, t)
	if err != nil {
		return hook.Result{}, err
	}
	result := hook.Result{Env: map[string]string{}}
	for _, g := range grants {
		name := "BERTH_DEVICE_" + strings.ToUpper(strings.NewReplacer("-", "_", ".", "_").Replace(g.GetKind()))
		result.Env[name] = strings.TrimPrefix(result.Env[name]+","+g.GetId(), ",")
	}
	for _, p := range m.cfg.Providers {
		r := &Request{
			NodeID: t.Node.GetId(), NetNS: t.Resolved.Network.Namespace, RootFS: t.Driver.Has(drivers.CapRootFS),
			Confined: confined(t), Namespace: t.Resolved.Namespace, Warn: func(message string) { t.Event("device warning", message) },
			Grants: slices.DeleteFunc(slices.Clone(grants), func(g *Grant) bool { return g.Provider != p.Name() }),
		}
		if t.Assigned != nil {
			r.IMEXChannel = t.Assigned.ImexChannel
		}
		if len(r.Grants) > 0 {
			if err := m.prepare(ctx, p, r, running, &result); err != nil {
				return hook.Result{}, err
			}
		}
	}
	return result, nil
}

// confined reports whether the task's driver is known to deny access to other devices.
func confined(t *hook.Task) bool {
	privileged := t.Resolved.Config.GetFields()["privileged"].AsInterface()
	return t.Driver.Name == "exec" || t.Driver.Name == "container" && (privileged == nil || privileged == false)
}

func (m *Manager) prepare(ctx context.Context, p Provider, r *Request, running bool, result *hook.Result) error {
	for _, g := range r.Grants {
		g.claim.op.Lock()
		defer g.claim.op.Unlock()
	}
	if previous := r.Previous(); running && previous != nil {
		return applyEdits(result, previous)
	}
	edits, err := p.Prepare(ctx, r)
	if err != nil {
		return err
	}
	if err := applyEdits(result, edits); err != nil {
		return err
	}
	for _, g := range r.Grants {
		g.claim.Edits = edits
		if err := m.save(g.claim); err != nil {
			return err
		}
	}
	return nil
}

// Update attaches the devices that were added to a running VM, and releases removed devices once
// they are unplugged. Unchanged devices are not prepared again, because a device plugin may reset
// them.
func (m *Manager) Update(ctx context.Context, t *hook.Task) (hook.Result, error) {
	return m.attach(ctx, t, true)
}

// Recover resumes watching the health of the task's devices.
func (m *Manager) Recover(_ context.Context, t *hook.Task) error {
	m.adopt(t)
	m.failHolders()
	return nil
}

// Teardown releases the allocation's devices.
func (m *Manager) Teardown(_ context.Context, a *hook.Alloc) error {
	m.mu.Lock()
	claims := slices.Clone(m.claims)
	m.mu.Unlock()
	var errs []error
	for _, c := range slices.Backward(claims) {
		if c.Alloc == a.ID {
			errs = append(errs, m.release(c))
		}
	}
	return errors.Join(errs...)
}

// adopt connects the task's existing claims to its runner, and revokes those no longer granted.
func (m *Manager) adopt(t *hook.Task) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, c := range m.claims {
		if c.Alloc != t.ID || c.Task != t.Resolved.Name || c.revoked {
			continue
		}
		c.fail, c.share = t.Fail, newShareWatch(t, c)
		c.revoked = !slices.ContainsFunc(t.Resolved.Grant.GetDevices(), func(g *berthv1.DeviceGrant) bool { return g.GetId() == c.Device.GetId() })
		if c.revoked {
			t.Go(func(ctx context.Context) {
				for m.release(c) != nil {
					if delay.Sleep(ctx, time.Second) != nil {
						return // Teardown or the next Recover retries
					}
				}
			})
		}
	}
}
