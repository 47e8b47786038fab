package network

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"io/fs"
	"log/slog"
	"net"
	"net/netip"
	"os"
	"slices"
	"sync"

	"github.com/vishvananda/netlink"

	"github.com/berthd/berth/agent/internal/core/discovery"
	"github.com/berthd/berth/agent/internal/core/hook"
	"github.com/berthd/berth/agent/internal/core/resources"
	"github.com/berthd/berth/agent/internal/network/isolation"
	"github.com/berthd/berth/drivers/egress"
	"github.com/berthd/berth/internal/lib/atomicfile"
	"github.com/berthd/berth/internal/lib/controller"
	"github.com/berthd/berth/internal/lib/jsonfile"
	"github.com/berthd/berth/internal/lib/wake"
	"github.com/berthd/berth/internal/network/nodenet"
	"github.com/berthd/berth/internal/security/securitykind"
	"github.com/berthd/berth/internal/security/tenancy"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// identity is what package isolation needs to know about a user of the bridge; see isolation.Member.
type identity struct {
	Scope    string           `json:"scope,omitempty"`
	Port     string           `json:"port,omitempty"`
	MAC      net.HardwareAddr `json:"mac,omitempty"`
	Confined bool             `json:"confined,omitempty"`
	Exempt   bool             `json:"exempt,omitempty"`
}

// identify returns the identity of an allocation on the bridge.
func identify(t *hook.Task, a *attachment) (identity, error) {
	id := identity{Scope: tenancy.Scope(t.Assigned.GetNamespace(), t.Job.GetNamespaceId()), Confined: t.Group.GetEnforceEgress()}
	id.Exempt = !a.Separated && !id.Confined
	if a.isVM() {
		id.Port = nodenet.TapPrefix(t.Resolved.ID)
		return id, nil
	}
	var inside, port netlink.Link
	err := a.namespace().Do(func() (err error) {
		inside, err = netlink.LinkByName(bridgeInterface)
		return err
	})
	if err == nil {
		port, err = netlink.LinkByIndex(inside.Attrs().ParentIndex)
	}
	switch {
	case err == nil:
		id.Port, id.MAC = port.Attrs().Name, inside.Attrs().HardwareAddr
	case id.Confined:
		return id, fmt.Errorf("finding the allocation's port on bridge %s: %w", a.Bridge.Name, err)
	}
	return id, nil
}

// isolate brings the isolation rules in line with the bridge's users, and returns the number of changed tables.
func (b *bridge) isolate(users []bridgeUser) (int, error) {
	spec := isolation.Bridge{Name: b.Name, MAC: b.mac(), Subnets: b.Subnets}
	reserved, err := b.guestMACs(users)
	if err != nil {
		return 0, err
	}
	for _, u := range users {
		macs := reserved[u.Port]
		if u.MAC != nil {
			macs = []net.HardwareAddr{u.MAC}
		}
		if len(u.Addresses) > 0 {
			spec.Members = append(spec.Members, isolation.Member{
				Scope: u.Scope, Addresses: u.Addresses, Port: u.Port, Guest: u.VM, MACs: macs, Confined: u.Confined, Exempt: u.Exempt, Private: u.Private,
			})
		}
	}
	if slices.ContainsFunc(users, func(u bridgeUser) bool { return u.Confined }) {
		if err := jsonfile.Read(b.policyFile(), &spec.Policy); err != nil {
			return 0, fmt.Errorf("reading the egress policy of bridge %s: %w", b.Name, err)
		}
	} else if err := os.RemoveAll(b.policyFile()); err != nil {
		return 0, err
	}
	return isolation.Sync(spec)
}

// policyFile has the isolation.Policy. It is stored next to the users, so that it holds while the agent restarts.
func (b *bridge) policyFile() string { return b.dir() + "/policy.json" }

// confinement follows what the allocations with enforce_egress may reach.
type confinement struct {
	cache *resources.Cache // nil in tests
	// wake signals a change of the policy, or of the allocations that need it.
	wake chan struct{}

	mu sync.Mutex
	// published is nil until the servers have sent the ports.
	published *berthv1.Known
}

// UseEgressPolicy sets the source of the egress policy. Call it before any allocation is set up.
func (h *Hook) UseEgressPolicy(cache *resources.Cache) { h.confinement.cache = cache }

func (c *confinement) notify() {
	wake.Signal(c.wake)
}

func (c *confinement) rules() egress.Rules {
	var stored *berthv1.Resource
	if c.cache != nil {
		stored = c.cache.Get(securitykind.EgressPolicyRef())
	}
	return egress.NewRules(securitykind.EgressStatus(stored))
}

// save writes the current policy for a bridge, whose lock the caller holds.
func (c *confinement) save(b *bridge) error {
	var policy isolation.Policy
	old, err := os.ReadFile(b.policyFile())
	if err != nil && !errors.Is(err, fs.ErrNotExist) {
		return err
	}
	_ = json.Unmarshal(old, &policy) // the last ports apply until the servers send new ones
	policy.Rules = c.rules()
	c.mu.Lock()
	known := c.published
	c.mu.Unlock()
	if known != nil {
		policy.Published = nil
	}
	for _, p := range known.GetPublishedPorts() {
		policy.Published = append(policy.Published, berthv1.PortRange{First: uint16(p.GetFirst()), Last: uint16(p.GetLast()), Protocol: p.GetProtocol(), Address: p.GetAddress()})
	}
	data, err := json.Marshal(policy)
	if err != nil || slices.Equal(data, old) {
		return err
	}
	return atomicfile.Write(b.policyFile(), data, 0o600, atomicfile.NoSync)
}

// checkNameServers refuses the name servers of a VM on the bridge that the VM itself cannot reach, because the node
// queries them for it.
func (c *confinement) checkNameServers(t *hook.Task, a *attachment) error {
	for _, server := range customServers(t, a) {
		if !c.mayQuery(t, a, server) {
			return problem.New(problem.Invalid, "network.dns.servers", "the VM may not reach the name server %s", server).
				WithRemedy("use another server, or ask an operator to add it to allow_addresses in the egress_policy")
		}
	}
	return nil
}

// mayQuery reports whether the node may query a name server for a VM on the bridge.
func (c *confinement) mayQuery(t *hook.Task, a *attachment, server netip.AddrPort) bool {
	local := slices.Contains(localAddresses(), server.Addr()) || slices.ContainsFunc(a.Bridge.Subnets, func(p netip.Prefix) bool { return p.Contains(server.Addr()) })
	return !t.Group.GetEnforceEgress() || !local && c.rules().Allows(server)
}

// RunConfinement applies changes of the egress policy and of the cluster's published ports until ctx is
// cancelled. It watches the ports only while an allocation needs them.
func (h *Hook) RunConfinement(ctx context.Context, catalog *discovery.Catalog, log *slog.Logger) {
	c, topic := &h.confinement, berthv1.PublishedPortsTopic()
	var wg sync.WaitGroup
	defer wg.Wait()
	wg.Go(func() { c.cache.Source(securitykind.EgressPolicy.Name)(ctx, func(controller.Key) { c.notify() }) })
	ports := catalog.Subscribe()
	defer ports.Close()
	for {
		select {
		case <-ctx.Done():
			return
		case <-c.wake:
		case <-ports.C:
		}
		bridges := h.confiningBridges()
		if len(bridges) == 0 {
			ports.Want(nil)
			continue
		}
		ports.Want([]*berthv1.Topic{topic})
		c.mu.Lock()
		c.published = ports.Get(topic)
		c.mu.Unlock()
		for _, b := range bridges {
			if err := b.withLock(func() error { return c.apply(b) }); err != nil {
				log.Warn("cannot apply the egress policy; retrying with the next repair", "bridge", b.Name, "error", err)
			}
		}
	}
}

func (c *confinement) apply(b *bridge) error {
	users, err := b.users()
	if err != nil || len(users) == 0 {
		return err
	}
	if err := c.save(b); err != nil {
		return err
	}
	_, err = b.isolate(users)
	return err
}

// confiningBridges returns the bridges of the allocations with enforce_egress, by name.
func (h *Hook) confiningBridges() map[string]*bridge {
	bridges := map[string]*bridge{}
	for _, stored := range h.published.Range {
		p := stored.(*publication)
		p.mu.Lock()
		if p.a != nil && p.identity.Confined {
			bridges[p.a.Bridge.Name] = p.a.Bridge
		}
		p.mu.Unlock()
	}
	return bridges
}
