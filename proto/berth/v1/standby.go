package berthv1

// DesiredStandby returns the number of standby instances that the group should have.
func (g *Group) DesiredStandby() uint32 {
	if g != nil && g.StandbyCount != nil {
		return *g.StandbyCount
	}
	return g.GetScaling().GetStandby()
}

// StandbyObstacle returns why a group of the job cannot have standby instances, or "".
func (x *Job) StandbyObstacle(g *Group) string {
	switch t := x.GetType(); {
	case t == Job_system || t == Job_sysbatch:
		return "a " + t.String() + " job runs once on every node"
	case t == Job_batch:
		return "the instances of a batch job run to completion"
	case x.GetGang() || g.GetGang():
		return "the members of a gang work together"
	case g.GetStateful() != nil:
		return "the instances of a stateful group are not interchangeable"
	case g.GetWholeNode() || g.MetalTask() != nil:
		return "an instance holds a whole node"
	}
	return ""
}

// StandbyOf returns the number of standby instances of a group of the job. They have the indexes
// after the group's count, or all indexes if the group is resting.
func (x *Job) StandbyOf(g *Group) uint32 {
	n := g.DesiredStandby()
	if g.Resting() {
		n += g.DeclaredCount()
	}
	if n > 0 && x.StandbyObstacle(g) == "" {
		return n
	}
	return 0
}

// CapabilityStandby is the driver capability to run a task with a reduced grant.
const CapabilityStandby = "standby"

// Reduced reports whether the allocation has the reduced grant of a standby instance.
func (a *Alloc) Reduced() bool { return a.GetAssignment().GetStandby() != nil }

// ActiveTasks returns the tasks' grants as they are, or were, before a reduction for standby.
func (x *Assignment) ActiveTasks() []*TaskGrant {
	if s := x.GetStandby(); s != nil {
		return s.GetActiveTasks()
	}
	return x.GetTasks()
}
