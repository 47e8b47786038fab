package acl

import "github.com/berthd/berth/internal/security/tenancy"

// unprivileged holds the namespace capabilities of a developer.
const unprivileged = allNamespaced &^ (HostMount | Privileged | Members)

// memberRoles are not policies, because a custom policy may be named "owner". They grant nothing in the cluster.
var memberRoles = map[string]Capability{tenancy.Owner: unprivileged | Members, tenancy.Developer: unprivileged, tenancy.Viewer: Read}

// MemberRole returns the capabilities of a member's role in its namespace, or none for an unknown role.
func MemberRole(role string) Capability { return memberRoles[role] }

// GrantRole adds a member's role to permissions that Compile or ForToken has just returned.
func (p Permissions) GrantRole(namespace, role string) {
	if c := MemberRole(role); c != 0 {
		p.namespaces[namespace] |= c
	}
}
