package tenancy

import berthv1 "github.com/berthd/berth/proto/berth/v1"

// The values of NamespaceMember.kind.
const (
	User           = "user"
	Group          = "group"
	ServiceAccount = "service_account"
)

// The values of NamespaceMember.role.
const (
	Owner     = "owner"
	Developer = "developer"
	Viewer    = "viewer"
)

// Member returns a member of a namespace, which may be nil, or nil.
func Member(ns *berthv1.Namespace, kind, id string) *berthv1.NamespaceMember {
	for _, m := range ns.GetMembers() {
		if m.GetKind() == kind && m.GetId() == id {
			return m
		}
	}
	return nil
}
