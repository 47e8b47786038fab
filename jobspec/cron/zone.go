package cron

import (
	"cmp"
	"slices"
	"time"

	"github.com/robfig/cron/v3"
)

// intervalSchedule is an interval in seconds, counted from the Unix epoch.
type intervalSchedule int64

func (e intervalSchedule) next(t time.Time, _ *time.Location) time.Time {
	n := t.Unix() / int64(e)
	if t.Unix() < 0 && t.Unix()%int64(e) != 0 {
		n-- // round down
	}
	return time.Unix((n+1)*int64(e), 0)
}

// wallClockSchedule runs whenever the wall clock matches.
type wallClockSchedule struct{ spec *cron.SpecSchedule }

func (c wallClockSchedule) next(t time.Time, zone *time.Location) time.Time {
	wall := wallClock(t, zone)
	for {
		found := c.spec.Next(wall)
		if found.IsZero() {
			return time.Time{}
		}
		_, change := t.In(zone).ZoneBounds()
		at := found.Add(-offset(t, zone)) // valid unless a transition comes first
		if change.IsZero() || at.Before(change) {
			return at
		}
		t = change
		wall = wallClock(t, zone).Add(-time.Nanosecond) // include the instant of the transition
	}
}

// dailySchedule runs each of its times once per calendar day, regardless of transitions.
type dailySchedule struct{ spec *cron.SpecSchedule }

func (d dailySchedule) next(t time.Time, zone *time.Location) time.Time {
	// The search can start at the current wall time: a time that a transition skips is later than
	// the wall clock before that transition, so no future run has an earlier wall time.
	for wall := wallClock(t, zone); ; {
		wall = d.spec.Next(wall)
		if wall.IsZero() {
			return time.Time{}
		}
		if at := firstInstant(wall, zone); at.After(t) {
			return at // an earlier instant already ran, before the clock was set back
		}
	}
}

// wallClock returns the wall time of t in zone, as a UTC time.
func wallClock(t time.Time, zone *time.Location) time.Time {
	return t.UTC().Add(offset(t, zone))
}

// offset returns the zone's offset from UTC at t.
func offset(t time.Time, zone *time.Location) time.Duration {
	_, seconds := t.In(zone).Zone()
	return time.Duration(seconds) * time.Second
}

// firstInstant returns the first instant at which the zone has the given wall time, or the
// transition that skips it.
func firstInstant(wall time.Time, zone *time.Location) time.Time {
	// time.Date returns either the correct instant, or one next to the transition that skips or
	// repeats the wall time.
	near := time.Date(wall.Year(), wall.Month(), wall.Day(), wall.Hour(), wall.Minute(), wall.Second(), wall.Nanosecond(), zone)
	begin, end := near.ZoneBounds()
	offsets := []time.Duration{offset(near, zone)}
	for _, change := range []time.Time{begin, end} {
		if change.IsZero() {
			continue // no transition on that side
		}
		before, after := offset(change.Add(-1), zone), offset(change, zone)
		offsets = append(offsets, before, after)
		if skipped := wall.Add(-before); !skipped.Before(change) && wall.Add(-after).Before(change) {
			return change
		}
	}
	slices.SortFunc(offsets, func(a, b time.Duration) int { return cmp.Compare(b, a) })
	for _, o := range offsets { // the largest offset reaches the wall time first
		if at := wall.Add(-o); wallClock(at, zone).Equal(wall) {
			return at
		}
	}
	return near
}
