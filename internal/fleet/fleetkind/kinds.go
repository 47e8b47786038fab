// Package fleetkind declares the kinds of the feature fleet:
// node pools, cluster checks, maintenance, remediation and rebalancing.
package fleetkind

import "github.com/berthd/berth/internal/core/resource"

// Kinds returns the feature's kinds, for package kinds to register.
func Kinds() []resource.Definition {
	return []resource.Definition{
		ClusterCheck,
		Maintenance,
		NodePool,
		RebalancePolicy,
		Remediation,
	}
}
