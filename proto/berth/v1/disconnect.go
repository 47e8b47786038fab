package berthv1

// Replaces reports whether an instance may get a replacement while it waits for its node. The policy may be nil.
func (x *DisconnectPolicy) Replaces() bool { return x == nil || x.Replace == nil || x.GetReplace() }

// ReplacedAtOnce reports whether an instance of a group, unless it has local data, gets a replacement as soon as its
// node is down. It remains beside that replacement until it is lost.
func (x *Job) ReplacedAtOnce(g *Group) bool {
	return x.GetType() == Job_service && g.GetStateful() == nil && !x.IsGang(g) && g.GetOnDisconnect().Replaces()
}
