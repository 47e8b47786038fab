package timeshare

import (
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/internal/lib/times"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/workload/autoscale"
)

const (
	defaultMinTurn = 5 * time.Minute
	// A side has work if its last request is no older than min_turn, within these bounds.
	minBusyWindow, maxBusyWindow = 2 * time.Second, 30 * time.Second
	// demandInterval is the time between decisions while the resting side has work.
	demandInterval = 2 * time.Second
	// rateMargin is the factor by which the resting side's request rate must exceed that of a busy active side. Requests
	// in flight are no measure: standby slows a side, which multiplies them.
	rateMargin = 1.25
)

func minTurn(spec *berthv1.TimeShare) time.Duration {
	if spec.GetMinTurn() == nil {
		return defaultMinTurn
	}
	return spec.GetMinTurn().AsDuration()
}

// plan is what the schedules prescribe. A side is "" if they leave the turn open.
type plan struct {
	side, next string
	// until is when next replaces side, or zero.
	until time.Time
}

func planAt(spec *berthv1.TimeShare, now time.Time) (p plan) {
	scaling, otherwise := &berthv1.Scaling{}, ""
	for _, s := range spec.GetSides() {
		for _, period := range s.GetSchedules() {
			scaling.Schedules = append(scaling.Schedules, &berthv1.ScalingSchedule{Name: s.GetName(), Cron: period.GetCron(), Duration: period.GetDuration(), TimeZone: period.GetTimeZone()})
		}
		if len(s.GetSchedules()) == 0 && !spec.GetOnDemand() {
			otherwise = s.GetName()
		}
	}
	if len(scaling.GetSchedules()) == 0 {
		return plan{}
	}
	calendar := autoscale.NewCalendar(scaling)
	sideAt := func(t time.Time) string {
		if name := calendar.At(t).Schedule; name != "" {
			return name
		}
		return otherwise
	}
	if p.side, p.until = sideAt(now), calendar.NextChange(now); !p.until.IsZero() {
		p.next = sideAt(p.until)
	}
	return p
}

// decision is the result of decide.
type decision struct {
	// turn is the share's own if nothing changes.
	turn *berthv1.TimeShareTurn
	// waiting is a side whose turn is due but that cannot serve, or nil.
	waiting *side
	// again is when the decision can change without an event, or zero.
	again time.Time
}

// decide chooses the turn. A command precedes the schedules, which precede demand. Nothing is known about the requests
// before start.
func decide(t *share, p plan, now, start time.Time) decision {
	d := decision{turn: t.turn, again: p.until}
	switchTo := func(s *side, reason string) decision {
		d.turn = &berthv1.TimeShareTurn{Side: s.name, StartTime: timestamppb.New(now), Reason: reason}
		return d
	}
	active, resting := t.side(t.turn.GetSide())
	if active == nil {
		first, other := t.sides[0], t.sides[1]
		reason := "it is the first side"
		if p.side != "" {
			first, other = t.side(p.side)
			reason = "the schedule"
		}
		if !first.present && other.present {
			return switchTo(other, "no job of "+first.name+" runs")
		}
		return switchTo(first, reason)
	}
	if !active.present && resting.present {
		return switchTo(resting, "no job of "+active.name+" runs")
	}
	if held := t.turn.GetHeldUntil(); held != nil && now.Before(held.AsTime()) {
		d.again = earliest(d.again, held.AsTime())
		return d
	}
	reason := ""
	if p.side == resting.name {
		reason = "the schedule"
	} else if p.side == "" && t.spec.GetOnDemand() {
		var again time.Time
		reason, again = followDemand(active.demand, resting.demand, minTurn(t.spec), t.turn.GetStartTime().AsTime(), now, start)
		d.again = earliest(d.again, again)
	}
	switch {
	case reason == "" || !resting.present:
	case !resting.canServe(): // both sides would be out of service
		d.waiting = resting
	default:
		return switchTo(resting, reason)
	}
	return d
}

// followDemand returns why the resting side should get the turn, or "", and when to decide again.
func followDemand(active, resting autoscale.Demand, minTurn time.Duration, turnStart, now, start time.Time) (reason string, again time.Time) {
	window := min(max(minTurn, minBusyWindow), maxBusyWindow)
	busy := func(d autoscale.Demand) bool { return now.Sub(d.Last) < window }
	due := times.Later(turnStart.Add(minTurn), start.Add(window))
	if !resting.Routed { // background work, which waits for a pause in the requests
		due = times.Later(times.Later(turnStart, start), active.Last).Add(minTurn)
	}
	switch {
	case resting.Routed && !busy(resting), !resting.Routed && !active.Routed:
		return "", time.Time{}
	case now.Before(due):
		return "", due
	case active.Unknown || !resting.Routed && busy(active):
	case !resting.Routed:
		return "the other side has had no requests for " + autoscale.FormatDuration(minTurn), time.Time{}
	case !busy(active):
		return "it has requests, and the other side has none", now.Add(demandInterval)
	case resting.Rate > rateMargin*active.Rate:
		return "it has more requests than the other side", now.Add(demandInterval)
	}
	return "", now.Add(demandInterval)
}

// earliest returns the earlier of two times, of which a zero one means never.
func earliest(a, b time.Time) time.Time {
	if a.IsZero() || !b.IsZero() && b.Before(a) {
		return b
	}
	return a
}
