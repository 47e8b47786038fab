// Package recurring computes the periods of reservations that have a schedule.
//
// Servers may have different time zone databases, so the FSM never evaluates a schedule. The leader
// stores the next periods in the reservation, and everything else reads those. Package api calls
// Prepare for a new reservation, and the leader runs Controller.
package recurring

import (
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/lib/times"
	"github.com/berthd/berth/jobspec/cron"
	"github.com/berthd/berth/problem"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

const (
	// storedPeriods is the number of periods that are stored at a time.
	storedPeriods = 16
	// Overlaps are searched for within this time and this number of periods.
	overlapHorizon, overlapPeriods = 400 * 24 * time.Hour, 10_000
	// lookBack is how long ago the current period may have begun. It includes a leap day.
	lookBack = 4 * 366 * 24 * time.Hour
	// maxTies is the number of consecutive times that may match both expressions.
	maxTies = 1000
)

// boundary yields the times of one expression. A time that also matches the other expression both
// begins and ends a period, so it changes nothing. That happens when the clock skips both.
type boundary struct{ own, other *cron.Schedule }

func (b boundary) tie(t time.Time) bool { return b.other.Next(t.Add(-time.Second)).Equal(t) }

// after returns the first time after t, or zero.
func (b boundary) after(t time.Time) time.Time {
	for range maxTies {
		if t = b.own.Next(t); t.IsZero() || !b.tie(t) {
			return t
		}
	}
	return time.Time{}
}

// latest returns the last time up to t, or zero.
func (b boundary) latest(t time.Time) time.Time {
	for range maxTies {
		newest := b.own.Newest(t.Add(-lookBack), t, 1)
		if len(newest) == 0 {
			break
		}
		if !b.tie(newest[0]) {
			return newest[0]
		}
		t = newest[0].Add(-time.Second)
	}
	return time.Time{}
}

func parse(s *berthv1.ReservationSchedule) (begin, end boundary, err error) {
	const field = "reservation.schedule."
	var parsed [2]*cron.Schedule
	for i, e := range [][2]string{{"begin", s.GetBegin()}, {"end", s.GetEnd()}} {
		if err := cron.Check(e[1]); err != nil {
			return begin, end, problem.New(problem.Invalid, field+e[0], "invalid cron expression %.80q: %w", e[1], err).WithRemedy(`use an expression such as "0 20 * * mon-fri"`)
		}
		if parsed[i], err = cron.Parse(e[1:], s.GetTimeZone()); err != nil {
			return begin, end, problem.New(problem.Invalid, field+"time_zone", "unknown time zone %.80q", s.GetTimeZone()).WithRemedy(`use a name such as "Europe/Berlin"`)
		}
	}
	return boundary{parsed[0], parsed[1]}, boundary{parsed[1], parsed[0]}, nil
}

// periods returns up to limit periods that end after from and, unless until is zero, begin before until.
func periods(r *berthv1.Reservation, from, until time.Time, limit int) (*berthv1.ReservationPeriods, error) {
	begin, end, err := parse(r.GetSchedule())
	if err != nil {
		return nil, err
	}
	bounds := &berthv1.ReservationPeriod{EndTime: r.GetEndTime()}
	first := r.GetStartTime().AsTime()
	from = times.Later(from, first)
	// The current period keeps its real start, so that it is also current for a server whose clock is behind.
	start := begin.after(times.Later(end.latest(from), from.Add(-lookBack)))
	out := &berthv1.ReservationPeriods{}
	for len(out.GetPeriods()) < limit && (until.IsZero() || start.Before(until)) {
		var stop time.Time
		if !start.IsZero() {
			stop = end.after(start)
		}
		if out.Final = stop.IsZero() || bounds.EndedBy(times.Later(start, from)); out.GetFinal() {
			break
		}
		p := &berthv1.ReservationPeriod{StartTime: timestamppb.New(times.Later(start, first)), EndTime: timestamppb.New(stop)}
		if bounds.EndedBy(stop) {
			p.EndTime = r.GetEndTime()
		}
		out.Periods, start = append(out.Periods, p), begin.after(stop)
	}
	return out, nil
}

// Calendar compares a new reservation's periods with those of others.
type Calendar struct {
	r   *berthv1.Reservation
	now time.Time
	// own caches the periods from a time.
	own map[time.Time][]*berthv1.ReservationPeriod
}

// Prepare validates the schedule of a new reservation, if it has one, and sets its upcoming periods.
func Prepare(r *berthv1.Reservation, now time.Time) (*Calendar, error) {
	c := &Calendar{r: r, now: now, own: map[time.Time][]*berthv1.ReservationPeriod{}}
	if r.Upcoming = nil; r.GetSchedule() == nil {
		return c, nil
	}
	var err error
	if r.Upcoming, err = periods(r, now, time.Time{}, storedPeriods); err == nil && len(r.Periods()) == 0 {
		err = problem.New(problem.Invalid, "reservation.schedule", "the schedule has no period between the reservation's start and end").
			WithRemedy("use different times for begin and end, or a later end time")
	}
	return c, err
}

// Overlap returns the first future time at which the reservation and another are both active,
// whatever their nodes.
func (c *Calendar) Overlap(other *berthv1.Reservation) (at time.Time, overlap bool) {
	from := times.Later(c.now, times.Later(c.r.GetStartTime().AsTime(), other.GetStartTime().AsTime()))
	expand := func(r *berthv1.Reservation) []*berthv1.ReservationPeriod {
		if r.GetSchedule() == nil {
			return slices.DeleteFunc(r.Periods(), func(p *berthv1.ReservationPeriod) bool { return p.EndedBy(from) })
		}
		all, err := periods(r, from, from.Add(overlapHorizon), overlapPeriods)
		if err != nil { // this server lacks the time zone
			return r.Periods()
		}
		return all.GetPeriods()
	}
	if c.own[from] == nil {
		c.own[from] = expand(c.r)
	}
	at, overlap = berthv1.FirstOverlap(c.own[from], expand(other))
	return times.Later(at, from), overlap
}

// CheckOverlaps returns an error if a node of r is reserved at the same time. The FSM repeats the check,
// but only for the stored periods.
func (c *Calendar) CheckOverlaps(view *state.View, r *berthv1.Reservation) error {
	for other := range view.Reservations() {
		if other.GetName() == r.GetName() || r.GetSchedule() == nil && other.GetSchedule() == nil {
			continue // the FSM's check is complete
		}
		i := slices.IndexFunc(r.GetNodeIds(), func(id string) bool { return slices.Contains(other.GetNodeIds(), id) })
		if i < 0 {
			continue
		}
		if at, overlap := c.Overlap(other); overlap {
			return problem.New(problem.Conflict, "reservation.node_ids", "node %s is reserved by %q at %s", view.Node(r.GetNodeIds()[i]).GetName(), other.GetName(), at.UTC().Format(time.RFC3339)).
				WithRemedy("choose other nodes or other times, or run berth reservation delete %s", other.GetName())
		}
	}
	return nil
}
