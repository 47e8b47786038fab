package acl

import "strings"

// Operates reports whether p belongs to an operator or an external scheduler, as opposed to a tenant.
func (p Permissions) Operates() bool {
	return p.cluster&(Admin|ClusterWrite|NodeWrite|Schedule|Backup) != 0
}

// MainNamespace returns the first namespace that p names exactly, preferring those in which it may
// submit jobs, or "" if p has only patterns.
func (p Permissions) MainNamespace() (name string) {
	submits := false
	for pattern, c := range p.namespaces {
		s := c&Submit != 0
		if !strings.HasSuffix(pattern, "*") && (name == "" || s && !submits || s == submits && pattern < name) {
			name, submits = pattern, s
		}
	}
	return name
}
