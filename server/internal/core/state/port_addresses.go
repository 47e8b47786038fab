package state

import (
	"cmp"
	"net/netip"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// These indexes are derived from the ports and the jobs.
var (
	portsByAddress = newIndex(func(a, b addressLink) int { return a.compare(b.networkAddress) })
	portsByMAC     = newIndex(func(a, b *berthv1.NetworkPort) int {
		return cmp.Or(cmp.Compare(a.GetNamespace(), b.GetNamespace()),
			cmp.Compare(a.GetGrant().GetNetwork(), b.GetGrant().GetNetwork()), cmp.Compare(a.GetGrant().GetMac(), b.GetGrant().GetMac()))
	})
	// usedRuns holds the maximal runs of consecutive used addresses, so that finding a free address
	// takes one lookup.
	usedRuns = newIndex(func(a, b addressRun) int { return a.compare(b.networkAddress) })
	// declaredAddresses holds the addresses that the latest job versions name.
	declaredAddresses = newIndex(func(a, b declaredAddress) int {
		return cmp.Or(a.compare(b.networkAddress), cmp.Compare(a.job, b.job))
	})
)

type networkAddress struct {
	namespace, network string
	address            netip.Addr
}

func (a networkAddress) compare(b networkAddress) int {
	return cmp.Or(cmp.Compare(a.namespace, b.namespace), cmp.Compare(a.network, b.network), a.address.Compare(b.address))
}

func (a networkAddress) with(address netip.Addr) networkAddress {
	return networkAddress{a.namespace, a.network, address}
}

type addressLink struct {
	networkAddress
	port *berthv1.NetworkPort
}

type addressRun struct {
	networkAddress
	last netip.Addr
}

type declaredAddress struct {
	networkAddress
	job string
}

// PortAt returns the port that has an address, or nil.
func (t *tables) PortAt(namespace, network string, address netip.Addr) *berthv1.NetworkPort {
	return portsByAddress.in(t).Get(addressLink{networkAddress: networkAddress{namespace, network, address}}).port
}

// PortWithMAC returns the port that has a MAC address, or nil.
func (t *tables) PortWithMAC(namespace, network, mac string) *berthv1.NetworkPort {
	return portsByMAC.in(t).Get(&berthv1.NetworkPort{Namespace: namespace, Grant: &berthv1.AttachmentGrant{Network: network, Mac: mac}})
}

// UnusedAddress returns the first address from start on that no port has. It ignores subnets.
func (t *tables) UnusedAddress(namespace, network string, start netip.Addr) netip.Addr {
	if run, ok := t.runBelow(networkAddress{namespace, network, start}); ok && !run.last.Less(start) {
		return run.last.Next()
	}
	return start
}

// LastUsedAddress returns the end of the last run of used addresses that starts at or below limit, or
// the zero Addr.
func (t *tables) LastUsedAddress(namespace, network string, limit netip.Addr) netip.Addr {
	run, _ := t.runBelow(networkAddress{namespace, network, limit})
	return run.last
}

// AddressDeclared reports whether a job names an address as a fixed or an allowed address.
func (t *tables) AddressDeclared(namespace, network string, address netip.Addr) bool {
	at := networkAddress{namespace, network, address}
	for d := range from(declaredAddresses.in(t), declaredAddress{networkAddress: at}, nil) {
		return d.networkAddress == at
	}
	return false
}

// runBelow returns the network's last run that starts at or below an address.
func (t *tables) runBelow(at networkAddress) (run addressRun, ok bool) {
	for r := range usedRuns.in(t).Descend(addressRun{networkAddress: at}) {
		if r.with(at.address) == at {
			return r, true
		}
		break
	}
	return run, false
}

func (tx *Tx) indexAddresses(p *berthv1.NetworkPort) {
	portsByMAC.put(tx, p)
	for _, address := range p.GetGrant().IPs() {
		at := networkAddress{p.GetNamespace(), p.GetGrant().GetNetwork(), address}
		portsByAddress.put(tx, addressLink{at, p})
		run := addressRun{at, address}
		if below, ok := tx.runBelow(at); ok && below.last.Next() == address {
			run.networkAddress = below.networkAddress
		}
		if above, ok := usedRuns.in(tx.tables).Delete(addressRun{networkAddress: at.with(address.Next())}); ok {
			run.last = above.last
		}
		usedRuns.put(tx, run)
	}
}

func (tx *Tx) unindexAddresses(p *berthv1.NetworkPort) {
	portsByMAC.in(tx.tables).Delete(p)
	for _, address := range p.GetGrant().IPs() {
		at := networkAddress{p.GetNamespace(), p.GetGrant().GetNetwork(), address}
		portsByAddress.in(tx.tables).Delete(addressLink{networkAddress: at})
		run, ok := tx.runBelow(at)
		if !ok || run.last.Less(address) {
			continue
		}
		usedRuns.in(tx.tables).Delete(run)
		if run.address != address {
			usedRuns.put(tx, addressRun{run.networkAddress, address.Prev()})
		}
		if run.last != address {
			usedRuns.put(tx, addressRun{at.with(address.Next()), run.last})
		}
	}
}

// indexDeclared replaces a job in declaredAddresses. Either job may be nil.
func (tx *Tx) indexDeclared(before, after *berthv1.Job) {
	each := func(job *berthv1.Job, apply func(declaredAddress) (declaredAddress, bool)) {
		for _, g := range job.GetGroups() {
			for _, attach := range g.GetNetwork().GetAttachments() {
				for _, a := range attach.DeclaredAddresses() {
					apply(declaredAddress{networkAddress{job.GetNamespace(), attach.GetNetwork(), a}, job.GetName()})
				}
			}
		}
	}
	each(before, declaredAddresses.in(tx.tables).Delete)
	each(after, declaredAddresses.in(tx.tables).Set)
}
