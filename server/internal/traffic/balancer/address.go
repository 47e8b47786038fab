package balancer

import (
	"cmp"
	"fmt"
	"hash/crc32"
	"net/netip"
	"slices"

	"github.com/berthd/berth/internal/resource"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

func (b *balancer) pool(name string) *berthv1.AddressPool {
	return resource.AddressPool.Spec(b.view.Resource(resource.AddressPool.Ref("", name)))
}

// adopt records a placement in the status. claimed is set if that contains a new address of a pool.
func (b *balancer) adopt(p placement) (claimed bool, err error) {
	if p.pool == "" {
		b.details.Network, b.details.Announced = p.network, nil
		return false, nil
	}
	pool, held := b.pool(p.pool), b.details.GetAnnounced()
	address, _ := netip.ParseAddr(b.spec.GetAddress())
	if held.GetPool() == p.pool && (!address.IsValid() || held.GetAddress() == address.String()) {
		held.Interface = pool.GetInterface()
		return false, nil
	}
	if err := resource.CheckPoolUse(resource.Admission{State: b.view, Ref: b.r.Ref(), ByTenant: true}, p.pool, address); err != nil {
		return false, err
	}
	if !address.IsValid() {
		if address = b.freeAddress(p.pool, pool); !address.IsValid() {
			return false, problem.New(problem.Exhausted, "address_pool", "address pool %q has no free address", p.pool).WithRemedy("ask an operator to add a range")
		}
	} else if b.nodeAddresses()[address] {
		return false, problem.New(problem.Conflict, "address", "%s is the address of a node", address).WithRemedy("remove address to get a free one")
	}
	b.details.Network, b.details.Announced = "", &berthv1.AnnouncedAddress{Address: address.String(), Pool: p.pool, Interface: pool.GetInterface()}
	return true, nil
}

// freeAddress returns the first address of a pool that no load balancer or node uses, or the zero value.
func (b *balancer) freeAddress(name string, pool *berthv1.AddressPool) netip.Addr {
	used := b.nodeAddresses()
	for r := range b.view.Resources(resource.LoadBalancer.Name, "") {
		addresses, _ := resource.PoolClaims(r, name)
		for _, a := range addresses {
			used[a] = true
		}
	}
	for _, r := range resource.PoolRanges(pool) {
		for a := r.First; a.IsValid() && r.Contains(a); a = a.Next() {
			if !used[a] {
				return a
			}
		}
	}
	return netip.Addr{}
}

func (b *balancer) nodeAddresses() map[netip.Addr]bool {
	all := map[netip.Addr]bool{}
	for node := range b.view.Nodes("") {
		for _, text := range append([]string{node.GetAddress()}, node.GetHostAddresses()...) {
			if a, err := netip.ParseAddr(text); err == nil {
				all[a] = true
			}
		}
	}
	return all
}

// announce chooses the node that holds the pool's address. Moving the address can reset connections,
// so it stays while its replica is ready, and also while no other replica is.
func (b *balancer) announce(replicas []replica) {
	a := b.details.GetAnnounced()
	if a == nil {
		return
	}
	on := func(node string, test func(replica) bool) bool {
		return slices.ContainsFunc(replicas, func(r replica) bool { return r.GetNodeId() == node && test(r) })
	}
	able := func(r replica) bool { return r.ready && r.node.GetAnnouncements()[a.GetAddress()] == "" }
	// A node whose agent is restarting keeps an address, but cannot take one.
	others := slices.DeleteFunc(slices.Clone(replicas), func(r replica) bool { return !able(r) || r.node.GetStatus() != berthv1.Node_ready })
	switch {
	case on(a.GetNodeId(), able):
	case len(others) > 0:
		next := slices.MinFunc(others, func(x, y replica) int { return cmp.Compare(b.rank(x), b.rank(y)) })
		a.PreviousNodeId, a.NodeId = a.GetNodeId(), next.GetNodeId()
	case !on(a.GetNodeId(), func(replica) bool { return true }):
		a.NodeId = ""
	}
	// The previous holder finishes its connections while its replica is stopping.
	a.PreviousAddresses = nil
	if a.GetNodeId() == "" || !on(a.GetPreviousNodeId(), replica.stopping) {
		a.PreviousNodeId = ""
	} else if node := b.view.Node(a.GetPreviousNodeId()); node != nil {
		a.PreviousAddresses = node.GetHostAddresses()
	}
}

// rank orders the candidates for an address: first those that are not about to be replaced, and then
// by a hash, which spreads load balancers over the nodes.
func (b *balancer) rank(r replica) uint64 {
	rank := uint64(crc32.ChecksumIEEE([]byte(b.r.Ref().Key() + r.GetNodeId())))
	if r.node.GetDrain() != nil || r.GetJobVersion() != b.job.GetVersion() {
		rank |= 1 << 32
	}
	return rank
}

// announcementProblem describes why no node holds the pool's address, or returns "".
func (b *balancer) announcementProblem() string {
	a := b.details.GetAnnounced()
	if a == nil {
		return ""
	}
	if failure, ok := b.view.Node(a.GetNodeId()).GetAnnouncements()[a.GetAddress()]; ok && failure == "" {
		return ""
	}
	for _, r := range b.replicas() {
		if failure := r.node.GetAnnouncements()[a.GetAddress()]; failure != "" {
			return fmt.Sprintf("node %s cannot announce %s: %s", r.GetNodeName(), a.GetAddress(), failure)
		}
	}
	return "waiting for a node to announce " + a.GetAddress()
}
