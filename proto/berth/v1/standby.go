package berthv1

// DesiredStandby returns the number of standby instances that the group should have.
func (g *Group) DesiredStandby() uint32 {
	if g != nil && g.StandbyCount != nil {
		return *g.StandbyCount
	}
	return g.GetScaling().GetStandby()
}
