package jobspec

import (
	"fmt"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/internal/workload/workloadkind"
	"github.com/berthd/berth/jobspec/cron"
	"github.com/berthd/berth/jobspec/internal/schema"
	"github.com/berthd/berth/jobspec/internal/syntax"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Limits of a scaling block.
const (
	maxScalingSchedules = 16
	maxScalingQuery     = 4096
	maxScalingPeriod    = 31 * 24 * time.Hour
	minPerInstance      = 1e-6
	maxPerInstance      = 1e15
)

// highestCount returns the largest count that a group's scaling block allows, or 0.
func highestCount(g *berthv1.Group) uint32 {
	_, highest := g.GetScaling().Range()
	return highest
}

// reachableCount returns the largest count that a group can get without being validated again. The
// autoscaler changes the count in place, so rules that depend on the count must use this one.
func reachableCount(g *berthv1.Group) uint32 {
	if g.Autoscaled() {
		return highestCount(g)
	}
	return groupCount(g)
}

// autoscaling checks the targets, schedules and times of a scaling block.
func (c *checker) autoscaling(job *berthv1.Job, g *berthv1.Group, path string) {
	s := g.GetScaling()
	switch {
	case !g.Autoscaled():
	case job.GetType() != berthv1.Job_service:
		c.add(path, "remove the target and schedule blocks", "a %s job cannot be autoscaled", job.GetType())
	case g.GetGang() || job.GetGang():
		c.add(path, "remove the target and schedule blocks", "a gang cannot be autoscaled, because its instances start together")
	case len(s.GetSchedules()) > maxScalingSchedules:
		c.add(path+".schedules", "", "a group can have at most %d scaling schedules", maxScalingSchedules)
		return
	}
	for _, t := range s.GetTargets() {
		c.scalingTarget(g, t, fmt.Sprintf("%s.targets[%s]", path, t.GetMetric()))
	}
	for _, schedule := range s.GetSchedules() {
		c.scalingSchedule(s, schedule, fmt.Sprintf("%s.schedules[%s]", path, schedule.GetName()))
	}
	lowest, _ := s.Range()
	hasTargets := len(s.GetTargets()) > 0
	for _, f := range []struct {
		name            string
		value           *durationpb.Duration
		shortest, limit time.Duration
		applies         bool
		needs           string
	}{
		{"stabilization", s.GetStabilization(), 0, 24 * time.Hour, g.Autoscaled(), "a target or a schedule"},
		{"warmup", s.GetWarmup(), 0, time.Hour, slices.ContainsFunc(s.GetTargets(), measuresInstances), "a cpu, memory or gpu target"},
		{"drain_timeout", s.GetDrainTimeout(), time.Second, time.Hour, len(g.GetServices()) > 0, "a service"},
		{"idle_after", s.GetIdleAfter(), time.Second, maxScalingPeriod, hasTargets && lowest == 0, "a target and min = 0"},
		{"stop_after", s.GetStopAfter(), 0, maxScalingPeriod, hasTargets && lowest == 0, "a target and min = 0"},
	} {
		if f.value != nil && !f.applies {
			c.add(path+"."+f.name, "remove it", "%s needs %s", f.name, f.needs)
		} else if f.value != nil {
			c.durationWithin(f.value, f.shortest, f.limit, f.name, path)
		}
	}
}

func (c *checker) durationWithin(d *durationpb.Duration, shortest, longest time.Duration, name, path string) {
	if d.AsDuration() < shortest || d.AsDuration() > longest {
		c.add(path+"."+name, "", "%s must be from %s to %s", name, schema.FormatDuration(durationpb.New(shortest)), schema.FormatDuration(durationpb.New(longest)))
	}
}

// measuresInstances reports whether a target is a percentage of each instance's request.
func measuresInstances(t *berthv1.ScalingTarget) bool {
	return slices.Contains([]string{berthv1.MetricCPU, berthv1.MetricMemory, berthv1.MetricGPU}, t.GetMetric())
}

func (c *checker) scalingTarget(g *berthv1.Group, t *berthv1.ScalingTarget, path string) {
	metric := t.GetMetric()
	traffic := metric == berthv1.MetricRequests || metric == berthv1.MetricConcurrency
	switch usage := measuresInstances(t); {
	case !usage && !traffic && metric != berthv1.MetricPrometheus:
		return // the schema check reports it
	case usage && (t.GetPercent() == 0 || t.GetPerInstance() != 0):
		c.add(path, "set only percent, such as percent = 70", "a %s target is a percentage of the request", metric)
	case !usage && t.GetPercent() != 0:
		c.add(path+".percent", "use per_instance", "a %s target has no percent", metric)
	case !usage && !(t.GetPerInstance() >= minPerInstance && t.GetPerInstance() <= maxPerInstance):
		c.add(path+".per_instance", "set it to the load that one instance should handle", "per_instance must be from %g to %g", minPerInstance, maxPerInstance)
	case usage && g.MetalTask() != nil:
		c.add(path, "use a prometheus target", "the %s use of a bare-metal machine is not measured", metric)
	case metric == berthv1.MetricGPU && t.GetPercent() >= 100:
		c.add(path+".percent", "", "percent must be below 100, because a GPU's utilisation never exceeds that")
	case metric == berthv1.MetricGPU && !slices.ContainsFunc(g.GetTasks(), hasMeasuredGPU):
		c.add(path, "use a prometheus target", `a gpu target needs a device "gpu" that is neither a MIG instance nor passed through`)
	case traffic && len(g.GetServices()) == 0:
		c.add(path, "add a service block, and call it through a load balancer or the mesh", "a %s target needs a service", metric)
	}
	switch {
	case metric != berthv1.MetricPrometheus:
		if t.GetQuery() != "" || t.GetSource() != "" {
			c.add(path, "remove them", "only a prometheus target has a query and a source")
		}
	case strings.TrimSpace(t.GetQuery()) == "":
		c.add(path+".query", `such as query = "sum(queue_length)"`, "a prometheus target needs a query")
	case len(t.GetQuery()) > maxScalingQuery:
		c.add(path+".query", "use a recording rule", "the query has %d bytes; the limit is %d", len(t.GetQuery()), maxScalingQuery)
	case workloadkind.MetricsSource.CheckName(t.SourceName()) != nil:
		c.add(path+".source", "use the name of a metrics_source resource", "invalid source %q", syntax.Clip(t.GetSource()))
	}
}

func hasMeasuredGPU(t *berthv1.Task) bool {
	return t.GetDriver() != "qemu" && slices.ContainsFunc(t.GetResources().GetDevices(), func(d *berthv1.DeviceAsk) bool {
		return d.GetKind() == "gpu" && d.GetProfile() == "" && !d.GetVfio()
	})
}

func (c *checker) scalingSchedule(s *berthv1.Scaling, schedule *berthv1.ScalingSchedule, path string) {
	c.name(schedule.GetName(), "schedule", path+".name")
	if err := cron.Check(schedule.GetCron()); err != nil && schedule.GetCron() != "" {
		c.add(path+".cron", `use minute, hour, day, month and weekday fields, such as "0 8 * * 1-5"`, "cron expression %q: %s", syntax.Clip(schedule.GetCron()), err)
	}
	c.timeZone(schedule.GetTimeZone(), path+".time_zone")
	if schedule.GetDuration() != nil {
		c.durationWithin(schedule.GetDuration(), time.Minute, maxScalingPeriod, "duration", path)
	}
	if _, highest := s.During(schedule); schedule.Min == nil && schedule.Max == nil {
		c.add(path, "", "a scaling schedule needs min or max")
	} else if schedule.GetMin() > highest {
		c.add(path+".min", "set max in the schedule", "min %d is greater than max %d", schedule.GetMin(), highest)
	}
}

func (c *checker) timeZone(zone, path string) {
	if _, err := time.LoadLocation(zone); err != nil || zone == "Local" {
		c.add(path, `use an IANA name, such as "Europe/Berlin" or "UTC"`, "unknown time_zone %q", syntax.Clip(zone))
	}
}

func scalingWarnings(job *berthv1.Job, g *berthv1.Group, where string, warn func(string, ...any)) {
	if !g.Autoscaled() {
		return
	}
	s := g.GetScaling()
	if lowest, _ := s.Range(); lowest == 0 && len(s.GetTargets()) > 0 && len(g.GetServices()) == 0 && s.Target(berthv1.MetricPrometheus) == nil {
		warn("%s: the autoscaler keeps 1 instance although min is 0, because only a load balancer or a prometheus target can wake the group", where)
	}
	if job.GetProtected() {
		warn("%s: the autoscaler never scales down a protected job", where)
	} else if job.KeepsDisks(g.GetName()) {
		warn("%s: the disks of instances that the autoscaler removes go to the recycle bin, and expire there", where)
	}
}
