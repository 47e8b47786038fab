package network

import (
	"errors"
	"fmt"
	"slices"
	"sync"

	"github.com/berthd/berth/agent/internal/core/hook"
)

// publication is the part of an allocation's network that Repair maintains.
type publication struct {
	mu sync.Mutex
	a  *attachment // nil after Teardown or Close
	// requested are the mappings of the job, and active those for the node's current address.
	requested, active []mapping
	identity          identity
	// applied is set once the rules for requested are in place and recorded.
	applied bool
}

// publish applies the allocation's port mappings and firewall rules, and hands them to Repair.
// Unless force is set, it does nothing if this process has already applied the same mappings.
func (h *Hook) publish(t *hook.Task, a *attachment, force bool) (err error) {
	if a.CNI == nil {
		return nil
	}
	stored, _ := h.published.LoadOrStore(t.ID, new(publication))
	p := stored.(*publication)
	p.mu.Lock()
	defer p.mu.Unlock()
	var requested []mapping
	if a.Network.PortsMapped {
		requested = mappingsOf(t)
	}
	if p.applied && !force && slices.Equal(requested, p.requested) && (a.Bridge == nil || p.identity.Confined == t.Group.GetEnforceEgress()) {
		return nil
	}
	if a.Bridge != nil {
		if p.identity, err = identify(t, a); err != nil {
			return err
		}
		defer h.confinement.notify()
	}
	p.a, p.requested = a, requested
	defer func() { p.applied = err == nil }()
	if err := h.activate(t.ID, p, t.Node.GetAddress()); err != nil {
		// The mapping is older than the other program's claim, so the allocation keeps it.
		t.Event("port conflict", err.Error())
	}
	if a.Bridge == nil {
		return a.recordPluginRules()
	}
	return h.saveUser(p)
}

// activate sets the active mappings and binds their ports.
func (h *Hook) activate(id string, p *publication, nodeAddress string) error {
	before := p.active
	p.active = onNode(p.requested, nodeAddress)
	if h.ports.holds(id) && (before == nil || slices.EqualFunc(before, p.active, func(x, y mapping) bool { return x.Host == y.Host })) {
		return nil
	}
	return h.ports.hold(id, p.active)
}

func (h *Hook) saveUser(p *publication) error {
	b := p.a.Bridge
	u := bridgeUser{VM: p.a.isVM(), Addresses: p.a.addresses(), Mappings: p.active, Private: privatePorts(p.requested), identity: p.identity}
	return b.withLock(func() error {
		if u.Confined {
			if err := h.confinement.save(b); err != nil {
				return err
			}
		}
		before, err := b.users()
		if err = errors.Join(err, b.saveUser(p.a.id, u)); err != nil {
			return err
		}
		first := !slices.ContainsFunc(before, func(o bridgeUser) bool { return len(o.Addresses) > 0 })
		switch {
		case first:
			return b.addRules()
		case !p.applied && !u.VM && len(u.Mappings) == 0:
			// An allocation without ports needs no iptables rules of its own, and running iptables delays its start.
			return h.confinement.apply(b)
		}
		_, err = b.syncRules()
		return err
	})
}

// unpublish ends the repair of an allocation, and releases its ports on the host.
func (h *Hook) unpublish(id string) {
	if stored, ok := h.published.LoadAndDelete(id); ok {
		p := stored.(*publication)
		p.mu.Lock()
		defer p.mu.Unlock()
		p.a = nil
		h.confinement.notify()
	}
	h.ports.release(id)
}

// Repair restores the firewall rules that another program has removed, and adapts the mappings to
// the node's address. It returns the number of rules that it had to restore or remove. Call it
// every few seconds. It runs no program on a node without bridge or CNI allocations.
func (h *Hook) Repair(nodeAddress string) (repaired int, errs error) {
	bridges, rulesets := map[string]*bridge{}, map[firewall]ruleset{}
	for _, stored := range h.published.Range {
		p := stored.(*publication)
		p.mu.Lock()
		switch {
		case p.a == nil:
		case p.a.Bridge == nil:
			n, err := p.a.restorePluginRules(rulesets)
			repaired, errs = repaired+n, errors.Join(errs, err)
		default:
			bridges[p.a.Bridge.Name] = p.a.Bridge
			errs = errors.Join(errs, h.followAddress(p, nodeAddress))
		}
		p.mu.Unlock()
	}
	for _, b := range bridges {
		errs = errors.Join(errs, b.withLock(func() error {
			users, err := b.users()
			if err != nil || len(users) == 0 { // the last user has just left
				return err
			}
			macsErr := b.reserveGuestMACs(users)
			rules, rulesErr := b.syncRules()
			zones, zoneErr := b.joinZone()
			repaired += rules + zones
			return errors.Join(macsErr, rulesErr, zoneErr)
		}))
	}
	return repaired, errs
}

// followAddress moves the mappings when the node's address changes to or from loopback. They stay
// where they are while a program on the host uses one of the new ports.
func (h *Hook) followAddress(p *publication, nodeAddress string) error {
	before := p.active
	if p.applied && slices.Equal(before, onNode(p.requested, nodeAddress)) {
		return nil
	}
	if err := h.activate(p.a.id, p, nodeAddress); err != nil {
		p.active = before
		return errors.Join(fmt.Errorf("allocation %s: %w", p.a.id, err), h.ports.hold(p.a.id, before))
	}
	err := h.saveUser(p)
	p.applied = err == nil
	return err
}
