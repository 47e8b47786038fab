package berthv1

// silentQuotaLevel is the feature level from which quotas do not count the grants on silent nodes.
const silentQuotaLevel = 5

// Silent reports whether a node is unreachable, or is nil because it was removed.
func (x *Node) Silent() bool {
	return x == nil || x.GetStatus() == Node_down || x.GetStatus() == Node_disconnected || x.GetStatus() == Node_asleep
}

// ChargesQuota reports whether the grants on a node, which may be nil, count against quotas at a feature level. Those on
// a silent node do not, because a project with a full quota could otherwise not replace the work of a failed host.
func (x *Node) ChargesQuota(level uint32) bool {
	return x != nil && (level < silentQuotaLevel || !x.Silent())
}
