package berthv1

// CheckRouting is the value of Check.on for a check that selects the instances with a role.
const CheckRouting = "routing"

// LacksOnlyRole reports whether the checks that withhold traffic from an instance are all routing
// checks. That is no fault: a database's replica is healthy, but not in the primary's service.
func (x *ServiceInstance) LacksOnlyRole() bool {
	lacks := false
	for _, c := range x.GetChecks() {
		switch {
		case c.GetOn() == "liveness" || c.GetStatus() == CheckState_passing || c.GetLastStatus() == CheckState_passing:
		case c.GetOn() == CheckRouting:
			lacks = true
		default:
			return false
		}
	}
	return lacks
}
