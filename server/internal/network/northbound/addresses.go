package northbound

import (
	"fmt"
	"net/netip"
	"slices"

	"github.com/berthd/berth/internal/network/tenantnet"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// An external address belongs to the resource whose status lists it. The leader reserves an address
// in its ledger, commits it in the status, and only then configures it in OVN. A new leader reads
// the ledger from the statuses, so it loses only reservations that were never used.

// claim is the need of a router, a floating IP or a VPN for external addresses.
type claim struct {
	owner    owner
	external *external // nil if it needs none
	families []family
	// fixed are the addresses in the spec, at most one per family.
	fixed []netip.Addr
	// stored are the addresses in the status.
	stored []netip.Addr
	// given are those of them that another resource takes over.
	given []netip.Addr
	// lender is the claim of the router whose address a floating IP uses, or nil.
	lender *claim

	// The result of ledger.assign.
	assigned []netip.Addr
	problem  string
}

// newClaim returns a claim without needs, or nil for a kind that has no external addresses.
func newClaim(r *berthv1.Resource) *claim {
	c := &claim{owner: ownerOf(r)}
	switch r.GetKind() {
	case kindNetwork:
		c.stored = parseAddresses(detailsOf(r, &berthv1.TenantNetworkStatus{}).GetExternalAddresses()...)
	case kindRouter:
		c.stored = parseAddresses(detailsOf(r, &berthv1.RouterStatus{}).GetExternalAddresses()...)
	case kindFloating:
		if status := detailsOf(r, &berthv1.FloatingIPStatus{}); status.GetRouter() == "" {
			c.stored = parseAddresses(status.GetAddress())
		}
	case kindVPN:
		c.stored = parseAddresses(detailsOf(r, &berthv1.VPNStatus{}).GetAddress())
	default:
		return nil
	}
	return c
}

// accepts reports whether the claim may keep an address. It may be outside ranges that have shrunk.
func (c *claim) accepts(a netip.Addr) bool {
	fixed, isFixed := first(c.fixed, familyOf(a).has)
	return c.external != nil && c.lender == nil && c.external.usable(a) && slices.Contains(c.families, familyOf(a)) && (!isFixed || a == fixed) && !slices.Contains(c.given, a)
}

// active returns the addresses that a claim may use in OVN.
func (w *world) active(c *claim) []netip.Addr {
	if c.lender != nil {
		return slices.DeleteFunc(w.active(c.lender), func(a netip.Addr) bool { return !c.families[0].has(a) })
	}
	return slices.DeleteFunc(slices.Clone(c.stored), func(a netip.Addr) bool {
		return !c.accepts(a) || w.ledger != nil && w.ledger.holders[a] != c.owner
	})
}

// addresses returns the addresses for the owner's status, and those of them that are committed.
func (p *projection) addresses(c *claim) (assigned, active []netip.Addr) {
	if active = p.active(c); c.problem != "" {
		p.notReady("%s", c.problem)
	} else if len(active) < len(c.assigned) {
		p.notReady("assigning an external address")
	}
	return c.assigned, active
}

// usable reports whether an address is a host address that is not the upstream router's.
func (e *external) usable(a netip.Addr) bool {
	s, ok := subnetOf(e.subnets, a)
	return ok && a != s.Router && s.Hosts().Contains(a)
}

func (e *external) offers(f family) bool {
	return slices.ContainsFunc(e.spec.GetRanges(), func(text string) bool {
		low, _, ok := tenantnet.ParseRange(text)
		return ok && f.has(low)
	})
}

func (e *external) defaultFamily() family {
	if e.offers(ipv4) {
		return ipv4
	}
	return ipv6
}

// ledger holds the stored and reserved addresses. It spans all external networks, since two of them
// may share a segment.
type ledger struct {
	holders map[netip.Addr]owner
	held    map[owner][]netip.Addr
	waiting map[owner]bool
}

func newLedger() *ledger {
	return &ledger{holders: map[netip.Addr]owner{}, held: map[owner][]netip.Addr{}, waiting: map[owner]bool{}}
}

// take records addresses for an owner, except those that have a holder.
func (l *ledger) take(o owner, addresses ...netip.Addr) {
	for _, a := range addresses {
		if _, taken := l.holders[a]; !taken {
			l.holders[a], l.held[o] = o, append(l.held[o], a)
		}
	}
}

// assign updates the addresses of a claim in s, and reports whether it released any.
func (l *ledger) assign(s *space, c *claim) (released bool) {
	l.take(c.owner, c.stored...)
	l.held[c.owner] = slices.DeleteFunc(l.held[c.owner], func(a netip.Addr) bool {
		replaced := slices.ContainsFunc(c.stored, func(other netip.Addr) bool {
			return familyOf(a).has(other) && c.accepts(other) && l.holders[other] == c.owner
		})
		unused := (replaced || !c.accepts(a)) && !slices.Contains(c.stored, a)
		if unused {
			delete(l.holders, a)
			released = true
		}
		return unused
	})
	c.assigned, c.problem = nil, ""
	delete(l.waiting, c.owner)
	for _, f := range c.families {
		if c.external == nil || c.lender != nil {
			break
		}
		a, ok := first(l.held[c.owner], func(a netip.Addr) bool { return f.has(a) && c.accepts(a) })
		if !ok {
			var err error
			if a, err = l.free(s, c, f); err != nil {
				c.problem, l.waiting[c.owner] = err.Error(), true
				continue
			}
			l.take(c.owner, a)
		}
		c.assigned = append(c.assigned, a)
	}
	if len(l.held[c.owner]) == 0 {
		delete(l.held, c.owner)
	}
	return released
}

// free returns the first free address for a claim.
func (l *ledger) free(s *space, c *claim, f family) (netip.Addr, error) {
	e, count := c.external, 0
	for o, other := range s.claims {
		for _, a := range l.held[o] {
			// An address that this claim is about to release does not count against its replacement.
			if e.usable(a) && (other != c || c.accepts(a)) {
				count++
			}
		}
	}
	if count >= int(e.spec.GetQuota()) {
		return netip.Addr{}, fmt.Errorf("namespace %q holds its quota of %d addresses on external network %q; delete a floating IP or ask an operator to raise the quota",
			s.name, e.spec.GetQuota(), e.name())
	}
	fixed, isFixed := first(c.fixed, f.has)
	for _, text := range e.spec.GetRanges() {
		a, last, ok := tenantnet.ParseRange(text)
		if isFixed {
			a, last, ok = fixed, fixed, ok && !fixed.Less(a) && !last.Less(fixed)
		}
		for ; ok && f.has(a) && contains(prefixesOf(e.subnets), a) && !last.Less(a); a = a.Next() {
			if _, taken := l.holders[a]; !taken && e.usable(a) {
				return a, nil
			}
		}
	}
	if isFixed {
		return netip.Addr{}, fmt.Errorf("address %s is not available on external network %q; choose another, or omit it", fixed, e.name())
	}
	return netip.Addr{}, fmt.Errorf("external network %q has no free %s address; release one or ask an operator to add a range or a block", e.name(), f.title())
}
