package acl

import berthv1 "github.com/berthd/berth/proto/berth/v1"

// ForUser returns the permissions that an administrator has granted to a user directly.
func ForUser(u *berthv1.User, custom Lookup) Permissions {
	return ForToken(&berthv1.Token{Policies: u.GetPolicies(), DeletedNamespaces: u.GetDeletedNamespaces()}, custom)
}

// Union returns the permissions that allow what either p or other allows.
func (p Permissions) Union(other Permissions) Permissions {
	both := Permissions{cluster: p.cluster | other.cluster, namespaces: map[string]Capability{}}
	for _, side := range []Permissions{p, other} {
		for pattern, c := range side.namespaces {
			both.namespaces[pattern] |= c
		}
	}
	return both
}

// Intersect returns the permissions that allow only what both p and other allow. Two patterns
// either are disjoint or one covers the other, so the patterns of the operands suffice.
func (p Permissions) Intersect(other Permissions) Permissions {
	common := Permissions{cluster: p.cluster & other.cluster, namespaces: map[string]Capability{}}
	for pattern := range p.Union(other).namespaces {
		if c := p.In(pattern) & other.In(pattern); c != 0 {
			common.namespaces[pattern] = c
		}
	}
	return common
}

// Empty reports whether p allows nothing.
func (p Permissions) Empty() bool { return Permissions{}.Includes(p) }

// MayDelegate reports whether the holder of p may create a token with the permissions of other.
// It ignores ClusterRead, which every built-in role has.
func (p Permissions) MayDelegate(other Permissions) bool {
	other.cluster &^= ClusterRead
	return p.Includes(other)
}
