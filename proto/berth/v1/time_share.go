package berthv1

// Resting reports whether the group takes part in a time share whose other side has the turn. All its
// instances are then on standby.
func (g *Group) Resting() bool {
	m := g.GetTimeShare()
	return m != nil && m.GetSide() != m.GetTurn().GetSide()
}

// DeclaredCount returns the group's count, which defaults to 1, whether or not the group is resting.
func (g *Group) DeclaredCount() uint32 {
	if g != nil && g.Count == nil {
		return 1
	}
	return g.GetCount()
}

// SharesTime reports whether the instance at an index takes turns. Those of scaling.standby do not.
func (g *Group) SharesTime(index uint32) bool {
	return g.GetTimeShare() != nil && index < g.DeclaredCount()
}

// TimeShareObstacle returns why a group of the job cannot take part in a time share, or "".
func (x *Job) TimeShareObstacle(g *Group) string {
	switch {
	case x.GetOwner() != "":
		return "the job belongs to " + x.GetOwner()
	case x.GetProtected():
		return "the job is protected"
	}
	return x.StandbyObstacle(g)
}

// keepTimeShares copies the memberships in time shares from the stored job, which may be nil.
func (x *Job) keepTimeShares(stored *Job) {
	for _, g := range x.GetGroups() {
		if g.TimeShare = stored.GroupNamed(g.GetName()).GetTimeShare(); g.TimeShare != nil && x.TimeShareObstacle(g) != "" {
			g.TimeShare = nil
		}
	}
}
