package runner

import (
	"strings"
	"time"

	"github.com/berthd/berth/agent/internal/core/health"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// healthStrategy holds the rules for deciding an allocation's health.
type healthStrategy struct {
	// minHealthy is how long the allocation must be continuously healthy. If it has not become
	// healthy within deadline, it is unhealthy.
	minHealthy, deadline time.Duration
	checks               bool // readiness checks must also pass
}

// strategyFor returns a group's strategy, or nil if it has no update strategy or manual health.
func strategyFor(job *berthv1.Job, group *berthv1.Group) *healthStrategy {
	u := group.GetUpdate()
	if u == nil {
		u = job.GetUpdate()
	}
	if u == nil || u.GetHealth() == "manual" {
		return nil
	}
	s := &healthStrategy{minHealthy: 10 * time.Second, deadline: 5 * time.Minute, checks: u.GetHealth() != "tasks"}
	if u.GetMinHealthyTime() != nil {
		s.minHealthy = max(0, u.GetMinHealthyTime().AsDuration())
	}
	if d := u.GetHealthyDeadline().AsDuration(); d > 0 {
		s.deadline = d
	}
	return s
}

// healthTracker tracks an allocation's health for one job version. The result is decided once.
type healthTracker struct {
	version uint64
	verdict berthv1.Alloc_Health
	at      time.Time // time of the result
	// startedAt is when this agent started tracking, and healthySince is the start of the current
	// healthy period. Both use the monotonic clock and are not stored, so a restarted agent starts
	// over.
	startedAt, healthySince time.Time
	run                     string // identifies the run that has been healthy
}

// healthInput is the input of a health decision.
type healthInput struct {
	version uint64
	// ended is set if the tasks exited without being stopped.
	ended bool
	// run identifies the current healthy run, or is "".
	run string
	now time.Time
}

// evaluate returns the tracker's state after the input e, and the time of the next evaluation or
// zero. It has no side effects.
func (t healthTracker) evaluate(s *healthStrategy, e healthInput) (healthTracker, time.Time) {
	if t.version != e.version || t.startedAt.IsZero() && t.verdict == berthv1.Alloc_undecided {
		if t.version != e.version {
			t = healthTracker{version: e.version}
		}
		t.startedAt = e.now
	}
	if s == nil || t.verdict != berthv1.Alloc_undecided {
		return t, time.Time{}
	}
	if e.run != t.run {
		t.run, t.healthySince = e.run, e.now
	}
	healthyAt, deadline := t.healthySince.Add(s.minHealthy), t.startedAt.Add(s.deadline)
	switch {
	case e.ended:
		t.verdict, t.at = berthv1.Alloc_unhealthy, e.now
	case t.run != "" && !e.now.Before(healthyAt):
		t.verdict, t.at = berthv1.Alloc_healthy, e.now
	case !e.now.Before(deadline):
		t.verdict, t.at = berthv1.Alloc_unhealthy, e.now
	case t.run != "" && healthyAt.Before(deadline):
		return t, healthyAt
	default:
		return t, deadline
	}
	return t, time.Time{}
}

// healthyRunID identifies a group's current healthy run: its main tasks are running, their drivers
// report no abnormal condition, and any required readiness checks pass. Otherwise it returns "".
// The value changes after any interruption.
func healthyRunID(g *berthv1.Group, s *healthStrategy, c groupSnapshot, states map[string]*berthv1.TaskState) string {
	run := runID(states, targets(g, nil))
	for _, name := range targets(g, nil) {
		if formatCondition(states[name]) != "" {
			return ""
		}
	}
	if run == "" || s == nil || !s.checks {
		return run
	}
	var all strings.Builder
	all.WriteString(run)
	for _, service := range g.GetServices() {
		for _, check := range c.routed.checksOf(g, service) {
			st := c.checks[checkKey{service.GetName(), check.GetName()}]
			if !isReadiness(check) || check.GetOn() == berthv1.CheckRouting {
				continue
			}
			if st.Status != berthv1.CheckState_passing {
				return ""
			}
			all.WriteString(passingRunID(service, check, st))
		}
	}
	return all.String()
}

func passingRunID(s *berthv1.Service, c *berthv1.Check, st health.State) string {
	return s.GetName() + "/" + c.GetName() + " " + st.Since.Format(time.RFC3339Nano) + "\n"
}
