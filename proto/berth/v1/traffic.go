package berthv1

// CanaryPercent returns the percentage of the load balancers' requests that a group's canaries get.
func (d *Deployment) CanaryPercent(group string) uint32 {
	if d == nil || !d.Active() {
		return 0
	}
	return d.GroupNamed(group).GetTraffic().GetPercent()
}

// ErrorPercent returns the error rate as a percentage. It is 0 without requests.
func (c *RequestCounts) ErrorPercent() float64 {
	return 100 * float64(c.GetErrors()) / float64(max(c.GetRequests(), 1))
}
