package restored

import (
	"cmp"
	"fmt"
	"slices"

	"github.com/berthd/berth/internal/security/tenancy"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// narrow removes the access from a snapshot that the running cluster has since taken away. Access that was
// granted later is not kept, because a restore may be meant to undo it.
func narrow(tx *state.Tx, old, live *state.View, reseal Reseal) error {
	for t := range old.Tokens("") {
		if current := live.Token(t.GetId()); current == nil {
			tx.DeleteToken(t.GetId())
		} else {
			tx.PutToken(edited(t, func(t *berthv1.Token) {
				t.RevokeTime, t.Unconfirmed = cmp.Or(t.GetRevokeTime(), current.GetRevokeTime()), current.GetUnconfirmed()
			}))
		}
	}
	for p := range old.Policies() {
		if current := live.Policy(p.GetName()); current != nil { // no token or user still has a deleted policy
			tx.PutPolicy(narrowPolicy(p, current))
		}
	}
	for ns := range old.Namespaces() {
		if len(ns.GetMembers()) > 0 {
			tx.PutNamespace(narrowMembers(ns, live.Namespace(ns.GetName())))
		}
	}
	narrowNodes(tx, old, live)
	narrowPeerings(tx, old, live)
	narrowGrants(tx, old, live)
	for r := range old.UserRecords() {
		current := live.UserRecord(r.GetUser().GetId())
		if current == nil {
			tx.DeleteUser(r.GetUser().GetId())
			continue
		}
		secrets, err := reseal(live, old, current)
		if err != nil {
			return fmt.Errorf("keeping the password of user %q: %w", current.GetUser().GetName(), err)
		}
		tx.PutUser(&berthv1.UserRecord{User: narrowUser(r.GetUser(), current.GetUser()), Secrets: secrets})
	}
	return nil
}

// narrowUser returns a user of the snapshot with the current means of logging in, and the rights that both have.
func narrowUser(old, current *berthv1.User) *berthv1.User {
	return edited(old, func(u *berthv1.User) {
		u.HasPassword, u.SecondFactors, u.RecoveryCodesLeft = current.GetHasPassword(), current.GetSecondFactors(), current.GetRecoveryCodesLeft()
		u.InvitationExpireTime, u.InvitedById, u.ExternalId = current.GetInvitationExpireTime(), current.GetInvitedById(), current.GetExternalId()
		u.Disabled = u.GetDisabled() || current.GetDisabled()
		u.RemovedFromDirectory, u.Unconfirmed = current.GetRemovedFromDirectory(), current.GetUnconfirmed()
		u.Policies, u.Groups = common(u.GetPolicies(), current.GetPolicies()), common(u.GetGroups(), current.GetGroups())
		u.SshKeys, u.DirectorySshKeys = common(u.GetSshKeys(), current.GetSshKeys()), common(u.GetDirectorySshKeys(), current.GetDirectorySshKeys())
	})
}

func narrowPolicy(old, current *berthv1.Policy) *berthv1.Policy {
	return edited(old, func(p *berthv1.Policy) {
		p.Cluster = common(p.GetCluster(), current.GetCluster())
		for _, rule := range p.GetNamespaces() {
			var granted []string
			for _, other := range current.GetNamespaces() {
				if other.GetName() == rule.GetName() || other.GetName() == tenancy.Retired(rule.GetName()) {
					granted = append(granted, other.GetCapabilities()...)
				}
			}
			rule.Capabilities = common(rule.GetCapabilities(), granted)
		}
		p.Namespaces = slices.DeleteFunc(p.Namespaces, func(rule *berthv1.NamespaceRule) bool { return len(rule.GetCapabilities()) == 0 })
	})
}

// roles is ordered from the fewest rights to the most.
var roles = []string{tenancy.Viewer, tenancy.Developer, tenancy.Owner}

// narrowMembers returns a namespace of the snapshot with the members that it still has, in the lesser of their
// roles. A namespace that was deleted since has none.
func narrowMembers(old, current *berthv1.Namespace) *berthv1.Namespace {
	return edited(old, func(ns *berthv1.Namespace) {
		ns.Members = slices.DeleteFunc(ns.Members, func(m *berthv1.NamespaceMember) bool {
			return current.GetId() != old.GetId() || tenancy.Member(current, m.GetKind(), m.GetId()) == nil
		})
		for _, m := range ns.GetMembers() {
			if role := tenancy.Member(current, m.GetKind(), m.GetId()).GetRole(); slices.Index(roles, role) < slices.Index(roles, m.GetRole()) {
				m.Role = role
			}
		}
	})
}

// narrowNodes keeps the current certificates of nodes, which include the revocations of nodes that the snapshot lacks.
func narrowNodes(tx *state.Tx, old, live *state.View) {
	for c := range live.NodeCertificates() {
		if !old.NodeCertificate(c.GetNodeId()).GetJoinTime().AsTime().After(c.GetJoinTime().AsTime()) {
			tx.PutNodeCertificate(c)
		}
	}
	for t := range old.JoinTokens() {
		if live.JoinToken(t.GetId()) == nil {
			tx.DeleteJoinToken(t.GetId())
		}
	}
	if approvals := old.Conductors(); approvals != nil {
		tx.PutConductors(edited(approvals, func(c *berthv1.Conductors) {
			c.Approved = slices.DeleteFunc(c.Approved, func(a *berthv1.ConductorApproval) bool { return live.Conductor(a.GetNodeId()) == nil })
		}))
	}
}
