// Package healthkind declares the kinds of the feature health:
// notifications and silences.
package healthkind

import "github.com/berthd/berth/internal/core/resource"

// Kinds returns the feature's kinds, for package kinds to register.
func Kinds() []resource.Definition {
	return []resource.Definition{
		Notification,
		Silence,
	}
}
