package cgroup

// Path returns the group's path from the root of a hierarchy, as an OCI runtime expects it.
func (g *Group) Path() string { return "/" + g.host.parent + "/" + g.name }
