package sites

import (
	"fmt"
	"net/netip"
	"slices"
	"time"

	"github.com/berthd/berth/internal/network/tenantnet"
)

// Some gateways accept only one local and one remote subnet in a child SA. They narrow the child that has
// all subnets, so the tunnel adds a child for each pair that is left.

const (
	// maxPairs is the number of pairs that can have a child of their own.
	maxPairs = 256
	// pairInterval is the time between two attempts for a pair that the remote gateway refuses.
	pairInterval = 30 * time.Second
)

// pair is a local and a remote subnet of the same address family.
type pair struct {
	// child names the pair's own child in the connection. It is empty if the pair has none.
	child         string
	local, remote netip.Prefix
}

func pairsOf(local, remote []string) (all []pair) {
	for _, l := range parsePrefixes(local) {
		for _, r := range parsePrefixes(remote) {
			if l.Addr().Is4() != r.Addr().Is4() {
				continue
			}
			p := pair{local: l, remote: r}
			if len(all) < maxPairs {
				p.child = fmt.Sprint("pair", len(all))
			}
			all = append(all, p)
		}
	}
	return all
}

// parsePrefixes skips the traffic selectors that are ranges, or have ports.
func parsePrefixes(texts []string) (all []netip.Prefix) {
	for _, text := range texts {
		if p, err := tenantnet.ParsePrefix(text); err == nil {
			all = append(all, p)
		}
	}
	return all
}

func (c childSA) installed() bool { return c.State == "INSTALLED" || c.State == "REKEYING" }

// carries reports whether a child carries all traffic of a pair.
func (c childSA) carries(p pair) bool {
	return c.installed() && slices.Contains(parsePrefixes(c.Local), p.local) && slices.Contains(parsePrefixes(c.Remote), p.remote)
}

// answers reports whether a child is the remote gateway's answer to a pair, even a narrowed one. Another
// attempt would create a duplicate.
func (c childSA) answers(p pair) bool {
	return c.Name == p.child || slices.ContainsFunc(parsePrefixes(c.Local), p.local.Overlaps) && slices.ContainsFunc(parsePrefixes(c.Remote), p.remote.Overlaps)
}

func childrenOf(associations []ikeSA) (all []childSA) {
	for _, sa := range associations {
		for _, child := range sa.Children {
			all = append(all, child)
		}
	}
	return all
}

// missingChildren returns the children to add to a tunnel that is up. It returns none during a negotiation.
func missingChildren(associations []ikeSA, pairs []pair) (names []string) {
	children := childrenOf(associations)
	if !slices.ContainsFunc(children, childSA.installed) || slices.ContainsFunc(associations, func(sa ikeSA) bool {
		return sa.State != "ESTABLISHED" || len(sa.Active)+len(sa.Queued) > 0
	}) {
		return nil
	}
	for _, p := range pairs {
		if p.child != "" && !slices.ContainsFunc(children, func(c childSA) bool { return c.answers(p) }) {
			names = append(names, p.child)
		}
	}
	return names
}
