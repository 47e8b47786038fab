// Package packkind declares the kinds of the feature packs:
// installed and published packs.
package packkind

import "github.com/berthd/berth/internal/core/resource"

// Kinds returns the feature's kinds, for package kinds to register.
func Kinds() []resource.Definition {
	return []resource.Definition{
		ClusterPackArchive,
		ClusterPackRelease,
		Pack,
		PackArchive,
		PackRelease,
	}
}
