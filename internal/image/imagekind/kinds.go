// Package imagekind declares the kinds of the feature image:
// image policies.
package imagekind

import "github.com/berthd/berth/internal/core/resource"

// Kinds returns the feature's kinds, for package kinds to register.
func Kinds() []resource.Definition {
	return []resource.Definition{
		ImagePolicy,
	}
}
