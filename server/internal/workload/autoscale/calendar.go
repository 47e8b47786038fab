package autoscale

import (
	"fmt"
	"time"

	"github.com/berthd/berth/jobspec/cron"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// Bounds are the limits of a count at one time.
type Bounds struct {
	Min, Max uint32
	// Schedule names the schedule that applies, if any.
	Schedule string
}

// During returns a phrase that names the schedule, with a leading space, or "".
func (b Bounds) During() string {
	if b.Schedule == "" {
		return ""
	}
	return fmt.Sprintf(" during schedule %q", b.Schedule)
}

// Calendar holds the parsed schedules of a scaling block.
type Calendar struct {
	scaling *berthv1.Scaling
	starts  []*cron.Schedule
}

// NewCalendar parses the schedules of a valid scaling block.
func NewCalendar(s *berthv1.Scaling) *Calendar {
	c := &Calendar{scaling: s}
	for _, schedule := range s.GetSchedules() {
		starts, _ := cron.Parse([]string{schedule.GetCron()}, schedule.GetTimeZone()) // nil if this server lacks the zone
		c.starts = append(c.starts, starts)
	}
	return c
}

// At returns the bounds at a time. A period's duration is elapsed time, so on the day of a daylight
// saving transition within the period, its end moves by an hour on the wall clock.
func (c *Calendar) At(now time.Time) (b Bounds) {
	var active *berthv1.ScalingSchedule
	for i, schedule := range c.scaling.GetSchedules() {
		if c.starts[i] == nil {
			continue
		}
		if start := c.starts[i].Next(now.Add(-schedule.GetDuration().AsDuration())); !start.IsZero() && !start.After(now) {
			active = schedule
			break
		}
	}
	b.Min, b.Max = c.scaling.During(active)
	b.Schedule = active.GetName()
	return b
}

// maxBoundaries limits the starts and ends of periods that NextChange examines.
const maxBoundaries = 64

// NextChange returns when a schedule with another name, or none, next applies. It returns the zero time if that never
// happens, and an earlier time without a change if many periods begin or end first.
func (c *Calendar) NextChange(now time.Time) time.Time {
	current := c.At(now).Schedule
	for range maxBoundaries {
		if now = c.nextBoundary(now); now.IsZero() || c.At(now).Schedule != current {
			break
		}
	}
	return now
}

// nextBoundary returns the first time after now at which a period begins or ends, or the zero time.
func (c *Calendar) nextBoundary(now time.Time) (first time.Time) {
	for i, schedule := range c.scaling.GetSchedules() {
		if c.starts[i] == nil {
			continue
		}
		for _, offset := range []time.Duration{0, schedule.GetDuration().AsDuration()} {
			if start := c.starts[i].Next(now.Add(-offset)); !start.IsZero() && (first.IsZero() || start.Add(offset).Before(first)) {
				first = start.Add(offset)
			}
		}
	}
	return first
}
