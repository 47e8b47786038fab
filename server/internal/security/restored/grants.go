package restored

import (
	"cmp"
	"slices"

	"github.com/berthd/berth/internal/core/resource"
	"github.com/berthd/berth/internal/security/securitykind"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// narrowGrants withdraws the exceptions from tenants' isolation that the running cluster no longer has.
func narrowGrants(tx *state.Tx, old, live *state.View) {
	narrowEgress(tx, old, live)
	defaultsRef := securitykind.DefaultLimits.Ref("", securitykind.DefaultLimits.FixedName)
	defaults := securitykind.DefaultLimits.Spec(old.Resource(defaultsRef))
	if current := securitykind.DefaultLimits.Spec(live.Resource(defaultsRef)); exceeds(defaults, current) {
		defaults = withdraw(defaults, defaults, current, current)
		tx.PutResource(edited(old.Resource(defaultsRef), func(r *berthv1.Resource) { r.Spec = resource.Encode(defaults) }))
	}
	for ns := range old.Namespaces() {
		ref := securitykind.Limits.Ref("", ns.GetName())
		own := securitykind.Limits.Spec(old.Resource(ref))
		was, is := securitykind.CompleteLimits(own, defaults), securitykind.TenantLimits(live.Resource, ns.GetName())
		if exceeds(was, is) { // one of the states has the resource, because the defaults grant no more
			own = withdraw(cmp.Or(own, &berthv1.Limits{}), was, is, securitykind.Limits.Spec(live.Resource(ref)))
			tx.PutResource(edited(cmp.Or(old.Resource(ref), live.Resource(ref)), func(r *berthv1.Resource) { r.Spec = resource.Encode(own) }))
		}
	}
}

// exceeds reports whether limits grant a network, the node's users or nested containers, and others do not. Both may be nil.
func exceeds(was, is *berthv1.Limits) bool {
	return was.GetHostNetwork() && !is.GetHostNetwork() || was.GetHostUsers() && !is.GetHostUsers() ||
		was.GetNestedContainers() && !is.GetNestedContainers() || !slices.Equal(commonModes(was, is), was.GetNetworkModes())
}

// withdraw returns stored limits without the grants that were in effect and no longer are. current holds the running
// cluster's version of them, or nil. It decides between false and unset, because only false binds operators.
func withdraw(stored, was, is, current *berthv1.Limits) *berthv1.Limits {
	current = cmp.Or(current, &berthv1.Limits{})
	return edited(stored, func(l *berthv1.Limits) {
		if was.GetHostNetwork() && !is.GetHostNetwork() {
			l.HostNetwork = current.HostNetwork
		}
		if was.GetHostUsers() && !is.GetHostUsers() {
			l.HostUsers = current.HostUsers
		}
		if was.GetNestedContainers() && !is.GetNestedContainers() {
			l.NestedContainers = current.NestedContainers
		}
		if modes := commonModes(was, is); !slices.Equal(modes, was.GetNetworkModes()) {
			if l.NetworkModes = modes; len(modes) == 0 {
				l.NetworkModes = []string{"none"} // an empty list would inherit the defaults
			}
		}
	})
}

// commonModes returns the network_modes that both limits grant.
func commonModes(was, is *berthv1.Limits) []string {
	switch {
	case slices.Contains(is.GetNetworkModes(), "all"):
		return was.GetNetworkModes()
	case slices.Contains(was.GetNetworkModes(), "all"):
		return is.GetNetworkModes()
	}
	return common(was.GetNetworkModes(), append([]string{"none"}, is.GetNetworkModes()...))
}

// narrowEgress keeps the exceptions that both states have, and the denials of either.
func narrowEgress(tx *state.Tx, old, live *state.View) {
	stored, current := old.Resource(securitykind.EgressPolicyRef()), live.Resource(securitykind.EgressPolicyRef())
	if stored == nil || current == nil {
		return
	}
	was, is := securitykind.EgressPolicy.Spec(stored), securitykind.EgressPolicy.Spec(current)
	tx.PutResource(edited(stored, func(r *berthv1.Resource) {
		r.Spec = resource.Encode(&berthv1.EgressPolicy{
			AllowAddresses: common(was.GetAllowAddresses(), is.GetAllowAddresses()),
			DenyAddresses:  append(was.GetDenyAddresses(), without(is.GetDenyAddresses(), was.GetDenyAddresses())...),
		})
		if r.GetStatus() != nil { // agents enforce these rules until the leader derives new ones
			r.Status.Details = current.GetStatus().GetDetails()
		}
	}))
}
