package network

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"net/netip"
	"reflect"
	"slices"
	"sync"
	"time"

	"github.com/berthd/berth/agent/internal/core/hook"
	"github.com/berthd/berth/agent/internal/network/dns"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// installEventDelay is how long a task waits for a port before an event reports the wait.
	installEventDelay = 2 * time.Second
	// hotplugTimeout limits the wait for a port of a running task. The update is then retried.
	hotplugTimeout = 10 * time.Second
)

// Chassis is the node's Open vSwitch. All methods are idempotent.
type Chassis interface {
	// Plug adds a device to the integration bridge as a logical switch port.
	Plug(ctx context.Context, device, port string) error
	Unplug(ctx context.Context, device string) error
	// WaitInstalled returns once the flows of a device's port are installed.
	WaitInstalled(ctx context.Context, device string) error
	// Ports returns the logical switch ports by device.
	Ports(ctx context.Context) (map[string]string, error)
	// Userspace reports whether the datapath lacks offloads.
	Userspace() bool
}

// tenantNetworks connects allocations to tenant networks.
type tenantNetworks struct {
	chassis   Chassis
	resolvers tenantResolvers
	// allocs has a *tenantAlloc for each allocation ID that RepairPorts maintains.
	allocs sync.Map
	// dnsMu serializes the creation and removal of DNS ports.
	dnsMu sync.Mutex
}

// tenantAlloc guards an allocation's devices.
type tenantAlloc struct {
	mu sync.Mutex
	a  *attachment // nil after Teardown or Close; never modified
}

// EnableTenantNetworks must be called before any allocation is set up, and after ConfigureStandby.
// An error means that some private zones are unreadable until the servers send them again.
func (h *Hook) EnableTenantNetworks(chassis Chassis, names *dns.Server) error {
	h.tenant.chassis, h.tenant.resolvers.names = chassis, names
	h.tenant.resolvers.dns64.load(h.standby.cfg.ZonesDir)
	return h.tenant.resolvers.zones.load(h.standby.cfg.ZonesDir)
}

func (h *Hook) planTenant(t *hook.Task, a *attachment) error {
	if h.tenant.chassis == nil {
		return problem.New(problem.Unsupported, "", "this agent does not support tenant networks")
	}
	a.Tenant = cmp.Or(a.Tenant, &tenantRecord{})
	_, err := a.planPorts(t, h.tenant.chassis.Userspace())
	return err
}

// setUpTenant connects the allocation, and returns once OVN has installed its ports.
func (h *Hook) setUpTenant(ctx context.Context, t *hook.Task, a *attachment) (hook.Result, error) {
	if a.Tenant.VM && !t.Spec.HasNetworkStack() {
		return hook.Result{}, problem.New(problem.Unsupported, "", "task %q cannot share the tenant networks of a VM", t.Spec.GetName()).
			WithRemedy("move it to another group")
	}
	if err := h.connect(ctx, t, a); err != nil {
		return hook.Result{}, err
	}
	if t.Incoming { // OVN installs the port of a migrating VM when the VM arrives
		return a.result(), nil
	}
	return a.result(), hook.Transient(h.tenant.awaitPorts(ctx, t, a.Tenant.Ports))
}

// updateTenant plugs and unplugs the ports of a running allocation. It needs no Open vSwitch if they
// have not changed.
func (h *Hook) updateTenant(ctx context.Context, t *hook.Task, a *attachment) (hook.Result, error) {
	changed, err := a.planPorts(t, h.tenant.chassis.Userspace())
	if err != nil {
		return hook.Result{}, err
	}
	if !changed && !a.Tenant.Updating {
		return a.result(), h.serveTenant(t, a)
	}
	a.Tenant.Updating = true
	if err := a.save(); err != nil {
		return hook.Result{}, err
	}
	if err := h.connect(ctx, t, a); err != nil {
		return hook.Result{}, err
	}
	ctx, cancel := context.WithTimeout(ctx, hotplugTimeout)
	defer cancel()
	if err := h.tenant.awaitPorts(ctx, t, a.Tenant.Ports); err != nil {
		return hook.Result{}, err
	}
	a.Tenant.Updating = false
	return a.result(), a.save()
}

// recoverTenant resumes DNS and the repair of the ports.
func (h *Hook) recoverTenant(t *hook.Task, a *attachment) error {
	h.tenant.lock(a).mu.Unlock()
	return h.serveTenant(t, a)
}

// lock locks an allocation's devices, and hands a copy of its attachment to RepairPorts.
func (n *tenantNetworks) lock(a *attachment) *tenantAlloc {
	stored, _ := n.allocs.LoadOrStore(a.id, new(tenantAlloc))
	held, snapshot, record := stored.(*tenantAlloc), *a, *a.Tenant
	snapshot.Tenant = &record
	held.mu.Lock()
	held.a = &snapshot
	return held
}

// forget ends the repair and the DNS service of an allocation.
func (n *tenantNetworks) forget(allocID string) {
	if stored, ok := n.allocs.LoadAndDelete(allocID); ok {
		held := stored.(*tenantAlloc)
		held.mu.Lock()
		held.a = nil
		held.mu.Unlock()
	}
	n.resolvers.remove(allocID)
}

// connect makes the host match the allocation's grant.
func (h *Hook) connect(ctx context.Context, t *hook.Task, a *attachment) error {
	n := &h.tenant
	changed, err := a.planPorts(t, n.chassis.Userspace())
	if err == nil && changed {
		err = a.save()
	}
	if err != nil {
		return err
	}
	defer n.lock(a).mu.Unlock()
	n.resolvers.keep(a.id, a.Tenant.Ports)
	if err := n.removeRetired(ctx, a); err != nil {
		return hook.Transient(err)
	}
	for _, p := range a.Tenant.Ports {
		if err := n.join(ctx, a.id, p); err != nil {
			return hook.Transient(fmt.Errorf("connecting the DNS server of network %q: %w", p.Network, err))
		}
		if err := p.create(a.namespace(), n.chassis.Userspace()); err != nil {
			return fmt.Errorf("creating the interface for network %q: %w", p.Network, err)
		}
		if err := t.Fault("network device created"); err != nil {
			return err
		}
		if err := n.chassis.Plug(ctx, p.Device, p.Port); err != nil {
			return hook.Transient(fmt.Errorf("connecting to network %q: %w", p.Network, err))
		}
		if err := t.Fault("network device plugged"); err != nil {
			return err
		}
	}
	if err := a.route(); err != nil {
		return fmt.Errorf("adding routes: %w", err)
	}
	return h.serveTenant(t, a)
}

// removeRetired disconnects the ports that have left the grant. A tap stays until its VM has closed
// it, because QEMU would poll a deleted tap without pause.
func (n *tenantNetworks) removeRetired(ctx context.Context, a *attachment) error {
	var open []tenantPort
	for _, p := range a.Tenant.Retired {
		if a.isVM() && p.isOpen() {
			open = append(open, p)
		} else if err := removeLink(p.Device); err != nil {
			return err
		}
		if err := n.chassis.Unplug(ctx, p.Device); err != nil {
			return fmt.Errorf("disconnecting from network %q: %w", p.Network, err)
		}
		if !slices.ContainsFunc(a.Tenant.Ports, func(o tenantPort) bool { return o.Network == p.Network }) {
			if err := n.leave(ctx, a.id, p); err != nil {
				return err
			}
		}
	}
	if len(open) == len(a.Tenant.Retired) {
		return nil
	}
	a.Tenant.Retired = open
	return a.save()
}

// disconnect removes all ports of an allocation whose tasks have exited.
func (n *tenantNetworks) disconnect(ctx context.Context, a *attachment) error {
	for _, p := range slices.Concat(a.Tenant.Ports, a.Tenant.Retired) {
		if err := errors.Join(n.chassis.Unplug(ctx, p.Device), removeLink(p.Device), n.leave(ctx, a.id, p)); err != nil {
			return fmt.Errorf("disconnecting from network %q: %w", p.Network, err)
		}
	}
	return nil
}

// awaitPorts waits until OVN has installed the ports, and with them their security groups.
func (n *tenantNetworks) awaitPorts(ctx context.Context, t *hook.Task, ports []tenantPort) error {
	for _, p := range ports {
		const pending = "OVN has not installed the port on network %q"
		first, cancel := context.WithTimeout(ctx, installEventDelay)
		err := n.chassis.WaitInstalled(first, p.Device)
		slow := first.Err() != nil && ctx.Err() == nil
		cancel()
		if err != nil && slow {
			t.Event("waiting", fmt.Sprintf(pending+" yet; if this lasts, check the status of the network and of ovn with berth get, and run berth doctor on the node", p.Network))
			err = n.chassis.WaitInstalled(ctx, p.Device)
		}
		if err != nil {
			return fmt.Errorf(pending+": %w", p.Network, err)
		}
	}
	return nil
}

// serveTenant serves DNS to the allocation, takes it over from an earlier standby process, and
// writes the files in /etc.
func (h *Hook) serveTenant(t *hook.Task, a *attachment) error {
	e := endpoint{Namespace: a.namespace(), Address: tenantListener, Servers: customServers(t, a), Own: ownServices(t, a), Ports: a.Tenant.Ports}
	if reflect.DeepEqual(h.tenant.resolvers.get(a.id), &e) && h.standby.has(a.id, e) {
		return nil
	}
	if !a.isVM() {
		conf := resolvConfFor(t, a)
		conf.servers = nil
		for _, text := range a.Tenant.Ports[0].DNSServers {
			if server, err := netip.ParseAddr(text); err == nil {
				conf.servers = append(conf.servers, netip.AddrPortFrom(server, dnsPort))
			}
		}
		if len(e.Servers) > 0 { // Berth's server forwards to the job's servers
			conf.servers = []netip.AddrPort{netip.AddrPortFrom(a.Tenant.Ports[0].dnsPort().Addresses[0].Addr(), dnsPort)}
		}
		if err := errors.Join(writeHostFiles(t, a), overwrite(a.path("resolv.conf"), conf.String())); err != nil {
			return err
		}
	}
	if err := h.tenant.resolvers.set(a.id, &e); err != nil {
		return err
	}
	revokePermits(a.dir)
	h.addStandby(t, e)
	return nil
}

// Device returns the host device of an allocation's port on a network, or on its first network.
func (h *Hook) Device(allocID, network string) (string, error) {
	e := h.tenant.resolvers.get(allocID)
	if e == nil {
		return "", problem.New(problem.Conflict, "alloc_id", "allocation %s is not connected to a tenant network", allocID).
			WithRemedy("choose a running allocation whose group has an attach block")
	}
	var names []string
	for _, p := range e.Ports {
		if names = append(names, p.Network); network == "" || p.Network == network {
			return p.Device, nil
		}
	}
	return "", problem.New(problem.NotFound, "network", "the allocation is not attached to network %.80q", network).WithRemedy("use one of %q", names)
}

// grantsOf returns the task's attachments.
func grantsOf(t *hook.Task) []*berthv1.AttachmentGrant {
	return t.Assigned.GetAssignment().GetAttachments()
}
