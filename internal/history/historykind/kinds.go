// Package historykind declares the kinds of the feature history:
// prices.
package historykind

import "github.com/berthd/berth/internal/core/resource"

// Kinds returns the feature's kinds, for package kinds to register.
func Kinds() []resource.Definition {
	return []resource.Definition{
		Prices,
	}
}
