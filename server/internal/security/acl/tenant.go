package acl

// Tenant returns the name under which the holder's API calls are accounted: the first namespace
// pattern in which it may submit work, or else the first that it may read. More tokens for the same
// namespace therefore get no larger share. limited is false for operators and external schedulers.
func (p Permissions) Tenant() (name string, limited bool) {
	if p.cluster&(Admin|ClusterWrite|NodeWrite|Schedule|Backup) != 0 {
		return "", false
	}
	submits := false
	for pattern, c := range p.namespaces {
		s := c&Submit != 0
		if name == "" || s && !submits || s == submits && pattern < name {
			name, submits = pattern, s
		}
	}
	return name, true
}
