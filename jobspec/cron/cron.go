// Package cron computes the run times of cron expressions in a time zone, including daylight
// saving transitions. It never reads the clock.
//
// The fields are minute, hour, day of month, month and day of week, optionally preceded by
// seconds. github.com/robfig/cron parses them and finds the next time in UTC. This package maps
// that to wall-clock time:
//
//   - An expression with a fixed hour runs once a day. A skipped time (02:30 when 02:00 becomes
//     03:00) runs at the transition, and a repeated time runs at its first occurrence.
//   - An expression whose hour starts with "*" follows the wall clock. It does not run in a
//     skipped hour, and runs twice in a repeated one.
//   - "@every 90s" counts from the Unix epoch, so that all servers compute the same times.
package cron

import (
	"fmt"
	"slices"
	"strings"
	"time"
	_ "time/tzdata" // the host may lack a time zone database

	"github.com/robfig/cron/v3"
)

// Schedule is a set of expressions in one time zone.
type Schedule struct {
	zone       *time.Location
	timetables []timetable
}

// timetable computes the times of one expression.
type timetable interface {
	// next returns the first time after t, or the zero time if there is none.
	next(t time.Time, zone *time.Location) time.Time
}

// Parse parses expressions in a time zone. An empty zone means UTC.
func Parse(expressions []string, zone string) (*Schedule, error) {
	if len(expressions) == 0 {
		return nil, fmt.Errorf("the schedule has no cron expression")
	}
	location, err := time.LoadLocation(zone)
	if err != nil || zone == "Local" {
		return nil, fmt.Errorf("unknown time zone %q", zone)
	}
	s := &Schedule{zone: location}
	for _, e := range expressions {
		table, err := parse(e)
		if err != nil {
			return nil, fmt.Errorf("cron expression %q: %w", e, err)
		}
		s.timetables = append(s.timetables, table)
	}
	return s, nil
}

// Check returns an error if the expression is invalid.
func Check(expression string) error {
	_, err := parse(expression)
	return err
}

// maxExpression is the maximum length of an expression in bytes.
const maxExpression = 256

var fieldParser = cron.NewParser(cron.SecondOptional | cron.Minute | cron.Hour | cron.Dom | cron.Month | cron.Dow | cron.Descriptor)

// reference is the start time of the search that checks whether an expression ever matches. The
// search covers five years, which include every calendar day.
var reference = time.Date(2024, 1, 1, 0, 0, 0, 0, time.UTC)

func parse(expression string) (timetable, error) {
	e := strings.TrimSpace(expression)
	switch {
	case e == "":
		return nil, fmt.Errorf("the expression is empty")
	case len(e) > maxExpression:
		return nil, fmt.Errorf("the expression is longer than %d bytes", maxExpression)
	case strings.HasPrefix(e, "TZ=") || strings.HasPrefix(e, "CRON_TZ="):
		return nil, fmt.Errorf("set the time zone with the schedule's time_zone")
	}
	e = strings.ToLower(e)
	if e == "@reboot" {
		return nil, fmt.Errorf("a schedule cannot run at boot; use a system or sysbatch job")
	}
	if interval, ok := strings.CutPrefix(e, "@every"); ok {
		return parseEvery(strings.TrimSpace(interval))
	}
	parsed, err := fieldParser.Parse(sundayAsZero(e))
	if err != nil && strings.HasPrefix(err.Error(), "failed to parse int") {
		return nil, fmt.Errorf("invalid field: expected a number, name, list, range or step (L, W, # and a command after the fields are not supported)")
	} else if err != nil {
		return nil, err
	}
	spec, ok := parsed.(*cron.SpecSchedule)
	if !ok {
		return nil, fmt.Errorf("unsupported expression")
	}
	spec.Location = time.UTC
	if spec.Next(reference).IsZero() {
		return nil, fmt.Errorf("the expression matches no date")
	}
	if everyHour(e) {
		return wallClockSchedule{spec}, nil
	}
	return dailySchedule{spec}, nil
}

// everyHour reports whether the hour field, the fourth from the end, starts with a wildcard.
func everyHour(e string) bool {
	parts := strings.Fields(e)
	return e == "@hourly" || len(parts) >= 5 && strings.ContainsAny(parts[len(parts)-4][:1], "*?")
}

func parseEvery(interval string) (timetable, error) {
	d, err := time.ParseDuration(interval)
	switch {
	case err != nil:
		return nil, fmt.Errorf(`use "@every" with a duration, such as "@every 90s"`)
	case d < time.Second || d%time.Second != 0:
		return nil, fmt.Errorf("the interval must be a whole number of seconds, at least 1")
	}
	return intervalSchedule(d / time.Second), nil
}

// Next returns the first time after t in UTC, or the zero time if there is none.
func (s *Schedule) Next(t time.Time) time.Time {
	var first time.Time
	for _, table := range s.timetables {
		if next := table.next(t, s.zone); !next.IsZero() && (first.IsZero() || next.Before(first)) {
			first = next
		}
	}
	return first.UTC()
}

// Newest returns up to limit of the latest times in (after, until], oldest first. It searches
// backwards in growing windows, so its cost does not depend on how old after is.
func (s *Schedule) Newest(after, until time.Time, limit int) []time.Time {
	for window := time.Minute; ; window *= 4 {
		start := until.Add(-window)
		lastWindow := !start.After(after) || window > 1<<57 // about four years
		if lastWindow {
			start = after
		}
		var times []time.Time
		for t := s.Next(start); !t.IsZero() && !t.After(until); t = s.Next(t) {
			if times = append(times, t); len(times) > 2*limit {
				times = slices.Delete(times, 0, limit)
			}
		}
		if lastWindow || len(times) >= limit {
			return times[max(0, len(times)-limit):]
		}
	}
}
