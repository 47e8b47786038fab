package berthv1

import (
	"cmp"
	"slices"
	"time"
)

// The metrics of scaling targets.
const (
	MetricCPU         = "cpu"
	MetricMemory      = "memory"
	MetricGPU         = "gpu"
	MetricRequests    = "requests"
	MetricConcurrency = "concurrency"
	MetricPrometheus  = "prometheus"
)

// Autoscaled reports whether the autoscaler owns the group's count.
func (g *Group) Autoscaled() bool {
	return len(g.GetScaling().GetTargets())+len(g.GetScaling().GetSchedules()) > 0
}

// Target returns the target for a metric, or nil.
func (s *Scaling) Target(metric string) *ScalingTarget {
	if i := slices.IndexFunc(s.GetTargets(), func(t *ScalingTarget) bool { return t.GetMetric() == metric }); i >= 0 {
		return s.GetTargets()[i]
	}
	return nil
}

// FollowsTraffic reports whether a target measures the requests to the group's services.
func (s *Scaling) FollowsTraffic() bool {
	return s.Target(MetricRequests) != nil || s.Target(MetricConcurrency) != nil
}

// MinDrain returns drain_timeout or its default, which is 0 without a concurrency target.
func (s *Scaling) MinDrain() time.Duration {
	if s.GetDrainTimeout() == nil && s.Target(MetricConcurrency) != nil {
		return 5 * time.Minute
	}
	return s.GetDrainTimeout().AsDuration()
}

// SourceName returns the name of the metrics_source that a prometheus target queries.
func (t *ScalingTarget) SourceName() string { return cmp.Or(t.GetSource(), "default") }

// During returns the bounds while a schedule applies. With a nil schedule, they are min and max.
func (s *Scaling) During(schedule *ScalingSchedule) (lowest, highest uint32) {
	lowest, highest = s.GetMin(), s.GetMax()
	if schedule != nil {
		lowest, highest = *cmp.Or(schedule.Min, &lowest), *cmp.Or(schedule.Max, &highest)
	}
	return min(lowest, highest), highest
}

// Range returns the smallest and the largest count that the block allows at any time.
func (s *Scaling) Range() (lowest, highest uint32) {
	lowest, highest = s.During(nil)
	for _, schedule := range s.GetSchedules() {
		low, high := s.During(schedule)
		lowest, highest = min(lowest, low), max(highest, high)
	}
	return lowest, highest
}

// KeepCounts copies the counts of the autoscaled groups from the stored job, which may be nil, and
// limits them to the groups' ranges.
func (x *Job) KeepCounts(stored *Job) {
	for _, g := range x.GetGroups() {
		if old := stored.GroupNamed(g.GetName()); g.Autoscaled() && old != nil && old.Count != nil {
			lowest, highest := g.GetScaling().Range()
			g.Count, g.StandbyCount = new(min(max(old.GetCount(), lowest), highest)), nil
			if g.GetCount() == 0 && old.StandbyCount != nil {
				g.StandbyCount = new(old.GetStandbyCount())
			}
		}
	}
}

// InheritCounts is KeepCounts for a new version. An idle group starts one instance, because its
// deployment would otherwise succeed without running the version. The groups stay in their time shares.
func (x *Job) InheritCounts(stored *Job) {
	x.keepTimeShares(stored)
	x.KeepCounts(stored)
	for _, g := range x.GetGroups() {
		if stored.GroupNamed(g.GetName()) != nil && len(g.GetScaling().GetTargets()) > 0 && g.GetCount() == 0 {
			g.Count, g.StandbyCount = new(uint32(1)), nil
		}
	}
}

// SameCounts reports whether the groups of two jobs have the same counts, standby counts and roles in time shares.
func (x *Job) SameCounts(other *Job) bool {
	return slices.EqualFunc(x.GetGroups(), other.GetGroups(), func(a, b *Group) bool {
		return a.GetCount() == b.GetCount() && a.DesiredStandby() == b.DesiredStandby() &&
			a.Resting() == b.Resting() && slices.Equal(a.GetTimeShare().GetJobs(), b.GetTimeShare().GetJobs())
	})
}
