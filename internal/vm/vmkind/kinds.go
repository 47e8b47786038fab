// Package vmkind declares the kinds of the feature vm:
// VMs, their sizes and SSH keys.
package vmkind

import "github.com/berthd/berth/internal/core/resource"

// Kinds returns the feature's kinds, for package kinds to register.
func Kinds() []resource.Definition {
	return []resource.Definition{
		SSHKey,
		VM,
		VMSize,
	}
}
