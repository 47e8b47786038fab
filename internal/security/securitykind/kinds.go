// Package securitykind declares the kinds of the feature security:
// tenant limits, the egress policy and project templates.
package securitykind

import "github.com/berthd/berth/internal/core/resource"

// Kinds returns the feature's kinds, for package kinds to register.
func Kinds() []resource.Definition {
	return []resource.Definition{
		DefaultLimits,
		EgressPolicy,
		Limits,
		ProjectTemplate,
	}
}
