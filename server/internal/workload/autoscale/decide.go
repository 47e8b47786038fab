package autoscale

import (
	"fmt"
	"math"
	"slices"
	"strings"
	"time"

	"google.golang.org/protobuf/types/known/durationpb"

	"github.com/berthd/berth/internal/lib/times"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// tolerance is the fraction by which the need must differ from the count before the count changes.
	tolerance = 0.1
	// maxGap is the longest time between two observations that counts as continuous.
	maxGap = time.Minute
	// maxNeed exceeds every valid count, and keeps conversions to integers in range.
	maxNeed = 1e9
)

func durationOr(d *durationpb.Duration, def time.Duration) time.Duration {
	if d == nil {
		return def
	}
	return d.AsDuration()
}

// Stabilization returns the time for which a lower count must suffice before the count drops.
func Stabilization(s *berthv1.Scaling) time.Duration {
	return durationOr(s.GetStabilization(), 5*time.Minute)
}

func idleAfter(s *berthv1.Scaling) time.Duration { return durationOr(s.GetIdleAfter(), 5*time.Minute) }
func stopAfter(s *berthv1.Scaling) time.Duration { return durationOr(s.GetStopAfter(), time.Hour) }
func warmup(s *berthv1.Scaling) time.Duration    { return durationOr(s.GetWarmup(), 30*time.Second) }

// FormatDuration formats a duration in whole seconds, without zero units at the end.
func FormatDuration(d time.Duration) string {
	text := d.Round(time.Second).String()
	if strings.HasSuffix(text, "m0s") {
		text = strings.TrimSuffix(text, "0s")
	}
	if strings.HasSuffix(text, "h0m") {
		text = strings.TrimSuffix(text, "0m")
	}
	return text
}

// measurement is the state of one target. Needed is a lower bound of the instances that the load
// needs, and can raise the count. atMost is an upper bound, and can lower it.
type measurement struct {
	*berthv1.ScalingInput
	atMost float64
}

// activity describes the signals that wake a group: requests, and a Prometheus query above zero.
type activity struct {
	// observable is set if the group has such a signal, and known if all of them are current.
	observable, known bool
	// last is when a signal last showed work; zero if never.
	last time.Time
}

// observation is the input of a decision.
type observation struct {
	now          time.Time
	group        *berthv1.Group
	version      uint64
	bounds       Bounds
	measurements []measurement
	activity     activity
	protected    bool
	// noneReady is set if the group has placed instances and none is ready. That time is not idle time.
	noneReady bool
	// noStandby is set if the group cannot have standby instances.
	noStandby bool
	// rolloutFloor is the count that an active deployment needs, or 0.
	rolloutFloor uint32
}

// memory is the state between decisions. The zero value is that of a new leader.
type memory struct {
	observed time.Time
	version  uint64
	// expected holds the last observed count and the last decided one.
	expected [2]uint32
	// peaks holds the highest needs within the stabilization window, oldest and highest first.
	peaks []peak
	// lastActive is the last sign of work. The group has been seen idle without a gap since quietSince.
	lastActive, quietSince time.Time
	zeroSince              time.Time
}

type peak struct {
	at   time.Time
	need float64
}

func (m *memory) recordNeed(now time.Time, need float64) {
	for len(m.peaks) > 0 && m.peaks[len(m.peaks)-1].need <= need {
		m.peaks = m.peaks[:len(m.peaks)-1]
	}
	m.peaks = append(m.peaks, peak{now, need})
}

// advance returns the memory after an observation.
func (m memory) advance(o observation) memory {
	count := o.group.GetCount()
	m.peaks = slices.DeleteFunc(slices.Clone(m.peaks), func(p peak) bool { return o.now.Sub(p.at) >= Stabilization(o.group.GetScaling()) })
	// Nothing is known about the time before, or a user has chosen the count.
	restart := o.now.Sub(m.observed) > maxGap || !slices.Contains(m.expected[:], count)
	if restart {
		m.recordNeed(o.now, float64(count))
	}
	need := 0.0
	for _, measured := range o.measurements {
		need = max(need, measured.atMost)
	}
	m.recordNeed(o.now, need)
	m.lastActive = times.Later(m.lastActive, o.activity.last)
	if m.quietSince = times.Later(m.quietSince, m.lastActive); restart || !o.activity.known || o.noneReady || o.version != m.version {
		m.quietSince = o.now
	}
	if count > 0 {
		m.zeroSince = time.Time{}
	} else if m.zeroSince.IsZero() {
		m.zeroSince = o.now
	}
	m.observed, m.version = o.now, o.version
	return m
}

// decision is the result of decide. A nil standby selects scaling.standby.
type decision struct {
	count   uint32
	standby *uint32
	reason  string
	atMax   bool
}

// instances rounds a need up, ignoring floating-point noise.
func instances(need float64) uint32 { return uint32(math.Ceil(min(need, maxNeed) - 1e-6)) }

// decide chooses a group's counts. It is pure: it reads no clock and does not modify its arguments.
func decide(o observation, m memory) (decision, memory) {
	m = m.advance(o)
	count, b := o.group.GetCount(), o.bounds
	d := followLoad(o, m)
	if len(o.measurements) > 0 && b.Min == 0 {
		d = followActivity(o, m, d)
	} else if len(o.measurements) > 0 {
		d.count = max(d.count, 1)
	}
	if floor := min(o.rolloutFloor, count); d.count < floor {
		d = decision{count: floor, reason: "a rollout is in progress"}
	}
	switch {
	case b.Max == 0:
		d = decision{standby: new(uint32(0)), reason: "max is 0" + b.During()}
	case d.count > b.Max:
		d = decision{count: b.Max, reason: fmt.Sprintf("limited to max %d%s: %s", b.Max, b.During(), d.reason), atMax: d.count > count}
	case d.count < b.Min:
		d = decision{count: b.Min, reason: fmt.Sprintf("min is %d%s", b.Min, b.During())}
	}
	if o.protected && d.count < count {
		d = decision{count: count, reason: fmt.Sprintf("the job is protected, so the count does not drop to %d", d.count)}
	}
	m.expected = [2]uint32{count, d.count}
	return d, m
}

// followLoad returns the count that the targets need, without regard to the bounds.
func followLoad(o observation, m memory) decision {
	count, window := o.group.GetCount(), Stabilization(o.group.GetScaling())
	var top, missing *berthv1.ScalingInput
	atMost := 0.0
	for _, in := range o.measurements {
		if top == nil || in.GetNeeded() > top.GetNeeded() {
			top = in.ScalingInput
		}
		if in.GetMissing() != "" {
			missing = in.ScalingInput
		}
		atMost = max(atMost, in.atMost)
	}
	hold := func(format string, args ...any) decision {
		return decision{count: count, reason: fmt.Sprintf(format, args...)}
	}
	lower := func(need float64) bool { return instances(need) < count && need < float64(count)*(1-tolerance) }
	highest := m.peaks[0]
	switch needed := instances(top.GetNeeded()); {
	case needed > count && top.GetNeeded() > float64(count)*(1+tolerance):
		return decision{count: needed, reason: fmt.Sprintf("%s needs %s", top.GetMetric(), formatInstances(needed))}
	case missing != nil:
		return hold("%s is unknown, so the count does not drop: %s", missing.GetMetric(), missing.GetMissing())
	case count == o.bounds.Min && needed < count:
		return hold("min is %d%s", count, o.bounds.During())
	case lower(highest.need):
		n := instances(highest.need)
		if top == nil {
			return decision{count: n, reason: fmt.Sprintf("min is %d%s", o.bounds.Min, o.bounds.During())}
		}
		return decision{count: n, reason: fmt.Sprintf("the load has needed at most %s for %s", formatInstances(max(n, 1)), FormatDuration(window))}
	case lower(atMost):
		until := highest.at
		for _, p := range m.peaks {
			if !lower(p.need) {
				until = p.at
			}
		}
		return hold("stabilizing: the count can drop in %s", FormatDuration(until.Add(window).Sub(o.now)))
	case top == nil:
		return hold("min is %d%s", o.bounds.Min, o.bounds.During())
	case lower(top.GetNeeded()):
		return hold("instances are starting")
	}
	return hold("the count fits the load")
}

// followActivity decides between zero and at least one instance. d is the result of followLoad.
func followActivity(o observation, m memory, d decision) decision {
	s, count := o.group.GetScaling(), o.group.GetCount()
	quiet := o.now.Sub(m.quietSince)
	active := !m.lastActive.IsZero() && o.now.Sub(m.lastActive) < idleAfter(s)
	busy := slices.ContainsFunc(o.measurements, func(in measurement) bool {
		return in.GetMissing() != "" || in.GetMetric() != berthv1.MetricRequests && in.GetMetric() != berthv1.MetricConcurrency && instances(in.GetNeeded()) > 1
	})
	switch {
	case !o.activity.observable:
		if d.count == 0 || count == 0 {
			return decision{count: 1, reason: "no load balancer or query could wake the group, so it keeps 1 instance"}
		}
	case count == 0 && active:
		return decision{count: max(d.count, 1), reason: "woken by new work"}
	case count == 0 && o.group.DesiredStandby() == 0:
		return decision{standby: o.group.StandbyCount, reason: "idle: no instance runs until work arrives"}
	case count == 0:
		if left := stopAfter(s) - min(quiet, o.now.Sub(m.zeroSince)); left > 0 || !o.activity.known {
			return decision{standby: o.group.StandbyCount, reason: "idle: standby instances stop in " + FormatDuration(left)}
		}
		return decision{standby: new(uint32(0)), reason: "the standby instances stop after " + FormatDuration(stopAfter(s)) + " without work"}
	case quiet >= idleAfter(s) && !busy:
		standby := max(s.GetStandby(), 1)
		if stopAfter(s) == 0 || o.noStandby {
			standby = 0
		}
		return decision{standby: &standby, reason: "no work for " + FormatDuration(idleAfter(s))}
	case o.noneReady && count == 1 && d.count <= 1:
		return decision{count: 1, reason: "no instance is ready, so the group does not scale to zero"}
	case !busy && count == 1 && d.count <= 1 && o.activity.known:
		return decision{count: 1, reason: "scales to zero after " + FormatDuration(idleAfter(s)-quiet) + " without work"}
	}
	d.count = max(d.count, 1)
	return d
}

func formatInstances(n uint32) string {
	if n == 1 {
		return "1 instance"
	}
	return fmt.Sprintf("%d instances", n)
}
