package workload

import (
	"github.com/berthd/berth/internal/security/securitykind"
	"github.com/berthd/berth/server/internal/core/feature"
)

// findMissingLimits reports a secured cluster without default limits. Earlier releases gave them only to new clusters.
func findMissingLimits(r *feature.Report) {
	limits := securitykind.DefaultLimits
	if r.View.Authority().GetEnforceAuth() && r.View.Resource(limits.Ref("", limits.FixedName)) == nil {
		r.Add(feature.Problem{
			Kind: "cluster", Check: "default-limits", Summary: "has no default limits", Cause: "a tenant without limits of its own can use the whole cluster",
			NextStep: "apply the default_limits of docs/security/limits.md",
		})
	}
}
