package runner

import (
	"fmt"
	"slices"
	"sync"
	"time"

	"google.golang.org/protobuf/proto"
	"google.golang.org/protobuf/types/known/timestamppb"

	"github.com/berthd/berth/agent/internal/core/health"
	"github.com/berthd/berth/internal/lib/times"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

const (
	// checkReportInterval is the minimum interval between an allocation's check-triggered reports.
	checkReportInterval = time.Second
	// outputReportInterval applies instead if only the output of a non-passing check changed.
	outputReportInterval = 30 * time.Second
)

// checkChange classifies the check changes that are not reported yet.
type checkChange int

const (
	checksUnchanged checkChange = iota
	checkOutputChanged
	checkStatusChanged
)

// monitor holds an allocation's timed work: checks, health tracking and the shutdown delay.
// alloc.mu guards it.
type monitor struct {
	active  bool // true from the allocation's launch until the agent stops
	alarm   alarm
	ticking bool
	// stopAt is the end of the group's shutdown_delay.
	stopAt          time.Time
	checks          map[checkKey]*runningCheck
	restored        map[checkKey]health.State // states stored by the previous agent process
	routed          routing
	instances       []*berthv1.ServiceInstance
	hasServices     bool // the allocation has or had services
	healthTracker   healthTracker
	resizing        map[string]uint64 // by main task, the job version whose resources it has yet to apply
	checkChange     checkChange
	lastCheckReport time.Time // time of the last check-triggered report
	retrySaveAt     time.Time // when to retry a failed store, or zero
}

// runningCheck is a started check and its latest state.
type runningCheck struct {
	service *berthv1.Service
	spec    *berthv1.Check
	target  health.Target
	run     string // identifies the current run of the checked tasks; see runID
	check   *health.Check
	state   health.State
}

// startTimers starts the timed work.
func (a *alloc) startTimers() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.monitor.active = true
	a.monitor.alarm = alarm{wg: &a.m.ticks, fire: func() { _ = a.guard(a.tick) }}
	a.syncChecks()
	a.syncRouted()
	a.scheduleTick()
}

// stopTimers stops the timed work.
func (a *alloc) stopTimers() {
	a.mu.Lock()
	defer a.mu.Unlock()
	a.monitor.active = false
	a.monitor.alarm.stop()
	for key, rc := range a.monitor.checks {
		rc.check.Stop()
		delete(a.monitor.checks, key)
	}
}

// syncChecks starts and stops checks. A check runs while its tasks do, unless the allocation is
// stopping. It is called with mu held.
func (a *alloc) syncChecks() {
	if !a.monitor.active {
		return
	}
	wanted := a.wantedChecks()
	for key, rc := range a.monitor.checks {
		current := wanted[key]
		if current == nil || current.run != rc.run || current.target.Address != rc.target.Address || !proto.Equal(current.spec, rc.spec) {
			rc.check.Stop()
			delete(a.monitor.checks, key)
			if current != nil && current.run == rc.run && sameEndpoint(current, rc) && sameProbe(current.spec, rc.spec) {
				current.state = rc.state
			}
		}
	}
	for key, rc := range wanted {
		if a.monitor.checks[key] != nil {
			continue
		}
		if s, ok := a.monitor.restored[key]; ok {
			delete(a.monitor.restored, key)
			if s.Since.After(a.lastStart(rc.spec)) {
				rc.state = s
			}
		}
		if a.monitor.checks == nil {
			a.monitor.checks = map[checkKey]*runningCheck{}
		}
		rc.check = a.m.checks.Start(guardedProber{a.prober(rc), a}, health.RulesOf(rc.spec), rc.state, func(s health.State) {
			_ = a.guard(func() { a.onCheckResult(key, rc, s) })
		})
		a.monitor.checks[key] = rc
		rc.stopIfOpen()
	}
}

// wantedChecks returns the checks that should run.
func (a *alloc) wantedChecks() map[checkKey]*runningCheck {
	if a.stopReason != "" || len(a.group.GetServices()) == 0 {
		return nil
	}
	s := a.specLocked("")
	wanted := map[checkKey]*runningCheck{}
	for _, service := range a.group.GetServices() {
		for _, c := range a.monitor.routed.checksOf(a.group, service) {
			if run := runID(a.states, targets(a.group, c)); run != "" {
				c := a.withImageCheck(c)
				wanted[checkKey{service.GetName(), c.GetName()}] = &runningCheck{service: service, spec: c, run: run, target: s.target(service, c)}
			}
		}
	}
	return wanted
}

// sameEndpoint reports whether two checks probe the same listener, possibly at a new node address.
func sameEndpoint(a, b *runningCheck) bool {
	return a.target.Address == b.target.Address || a.service.GetPort() == b.service.GetPort() && a.service.GetAddressMode() == b.service.GetAddressMode()
}

// sameProbe reports whether two checks differ at most in their timing.
func sameProbe(a, b *berthv1.Check) bool {
	a, b = proto.CloneOf(a), proto.CloneOf(b)
	for _, c := range []*berthv1.Check{a, b} {
		c.Interval, c.Timeout, c.StartPeriod, c.SuccessThreshold, c.FailureThreshold, c.On = nil, nil, nil, 0, 0, ""
	}
	return proto.Equal(a, b)
}

// lastStart returns the latest start time of a check's tasks.
func (a *alloc) lastStart(c *berthv1.Check) time.Time {
	var last time.Time
	for _, name := range targets(a.group, c) {
		if at := a.states[name].GetStartTime().AsTime(); at.After(last) {
			last = at
		}
	}
	return last
}

// prober returns the prober for a check.
func (a *alloc) prober(rc *runningCheck) health.Prober {
	if health.Type(rc.spec) == "script" {
		rc.target.Exec, rc.target.Why = a.scriptRunner(rc.spec)
	}
	if a.m.cfg.Prober != nil {
		return a.m.cfg.Prober(rc.spec, rc.target)
	}
	return a.m.checks.Prober(rc.spec, rc.target)
}

// onCheckResult handles a check's new state.
func (a *alloc) onCheckResult(key checkKey, rc *runningCheck, s health.State) {
	a.mu.Lock()
	defer a.mu.Unlock()
	if a.monitor.checks[key] != rc {
		return // the check was stopped meanwhile
	}
	before := rc.state
	rc.state = s
	rc.stopIfOpen()
	a.monitor.checkChange = max(a.monitor.checkChange, checkOutputChanged)
	if before.Unknown != s.Unknown {
		a.monitor.checkChange = checkStatusChanged
	}
	if before.Status != s.Status {
		a.monitor.checkChange = checkStatusChanged
		if s.Status == berthv1.CheckState_failing && isLiveness(rc.spec) && !a.cur.Reduced() {
			reason := fmt.Sprintf("check %s of service %s fails: %s", key.check, key.service, s.Output)
			for _, name := range targets(a.group, rc.spec) {
				if t := a.find(name); t != nil {
					t.failLiveness(reason, a.states[name].GetStartTime().AsTime())
				}
			}
		}
	}
	a.scheduleTick()
}

// snapshot returns the inputs of readiness and health. It is called with mu held.
func (a *alloc) snapshot() groupSnapshot {
	c := groupSnapshot{stopping: a.stopReason, restarting: a.restartingTask(), group: a.members(), routed: a.monitor.routed, checks: make(map[checkKey]health.State, len(a.monitor.checks))}
	for key, rc := range a.monitor.checks {
		c.checks[key] = rc.state
	}
	if !a.monitor.active {
		for key, s := range a.monitor.restored { // use the stored states until the checks have run
			c.checks[key] = s
		}
	}
	return c
}

// addHealth adds service instances and health to a report; mu is held.
func (a *alloc) addHealth(u *berthv1.AllocStatusUpdate) {
	if t := a.monitor.healthTracker; t.verdict != berthv1.Alloc_undecided && t.version == a.cur.GetJobVersion() && strategyFor(a.job, a.group) != nil {
		u.Health, u.HealthTime, u.HealthVersion = t.verdict, timestamppb.New(t.at), t.version
	}
	a.monitor.hasServices = a.monitor.hasServices || len(a.group.GetServices()) > 0
	u.HasServices = a.monitor.hasServices
	if u.GetStatus() == berthv1.Alloc_complete || u.GetStatus() == berthv1.Alloc_failed || len(a.group.GetServices()) == 0 {
		return
	}
	if a.monitor.instances == nil {
		a.monitor.instances = a.specLocked("").services()
	}
	u.Services = instances(a.group, a.monitor.instances, a.snapshot())
}

// evaluate updates the health tracker with the current evidence; mu is held.
func (a *alloc) evaluate(now time.Time) (healthTracker, time.Time) {
	if a.stopReason != "" || a.terminalOnly || a.invalid != "" {
		return a.monitor.healthTracker, time.Time{}
	}
	s := strategyFor(a.job, a.group)
	e := healthInput{version: a.cur.GetJobVersion(), now: now, ended: a.status == berthv1.Alloc_complete || a.status == berthv1.Alloc_failed}
	if a.cur.Dormant() && a.status == berthv1.Alloc_running { // a stopped VM has nothing to prove
		e.run = berthv1.ConditionStopped
		return a.monitor.healthTracker.evaluate(s, e)
	}
	if s != nil && a.monitor.healthTracker.verdict == berthv1.Alloc_undecided || a.monitor.healthTracker.version != e.version {
		e.run = healthyRunID(a.group, s, a.snapshot(), a.states)
	}
	if len(a.monitor.resizing) > 0 {
		e.run = "" // a run with the old limits does not count for the new version
	}
	return a.monitor.healthTracker.evaluate(s, e.withUpdates(a.states))
}

// scheduleTick sets the alarm for the next due action; mu is held.
func (a *alloc) scheduleTick() {
	mon := &a.monitor
	if !mon.active || mon.ticking {
		return
	}
	now := time.Now()
	var next time.Time
	soonest := func(at time.Time) {
		if !at.IsZero() && (next.IsZero() || at.Before(next)) {
			next = at
		}
	}
	t, wake := a.evaluate(now)
	if t.verdict == berthv1.Alloc_undecided || t == mon.healthTracker {
		mon.healthTracker = t
	} else {
		wake = now // the result is decided, but tick must store it before it is reported
	}
	soonest(wake)
	soonest(mon.retrySaveAt)
	switch mon.checkChange {
	case checkStatusChanged:
		soonest(times.Later(now, mon.lastCheckReport.Add(checkReportInterval)))
	case checkOutputChanged:
		soonest(times.Later(now, mon.lastCheckReport.Add(outputReportInterval)))
	}
	if a.stopReason != "" && mon.stopAt.After(now) {
		soonest(mon.stopAt)
	}
	mon.alarm.set(next, now)
}

// tick performs the due actions. Check states and health are stored before they are reported, so
// that a restarted agent neither deregisters a ready instance nor decides its health again.
func (a *alloc) tick() {
	a.mu.Lock()
	unlock := sync.OnceFunc(a.mu.Unlock)
	defer unlock()
	mon := &a.monitor
	if !mon.active || mon.ticking {
		return
	}
	mon.ticking, mon.alarm.timer = true, nil
	now := time.Now()
	before := mon.healthTracker
	evaluated, _ := a.evaluate(now)
	a.sendDirectives()
	if due := mon.lastCheckReport.Add(checkReportInterval); mon.checkChange != checksUnchanged && !now.Before(due) {
		mon.checkChange, mon.lastCheckReport = checksUnchanged, now
	}
	mon.healthTracker = evaluated
	u := a.buildStatus()
	mon.healthTracker = before // keep the old result until the new one is stored
	save := !proto.Equal(u, a.lastReport) || !mon.retrySaveAt.IsZero()
	unlock()
	var retry time.Time
	if save {
		if a.m.fault("before save health") != nil {
			return
		}
		if err := a.m.cfg.Store.SaveHealth(u); err != nil {
			retry = now.Add(saveRetry)
			a.m.log.Error("cannot store check results; reporting them anyway", "alloc", a.id, "error", err)
		}
		if a.m.fault("after save health") != nil {
			return
		}
	}
	a.mu.Lock()
	defer a.mu.Unlock()
	mon.ticking, mon.retrySaveAt = false, retry
	if !mon.active {
		return
	}
	if evaluated.version == a.cur.GetJobVersion() {
		mon.healthTracker = evaluated
	}
	a.reportIfChanged(false)
	a.scheduleTick()
}

// reportIfChanged reports the allocation if it has changed since the last report; mu is held.
func (a *alloc) reportIfChanged(urgent bool) {
	before := a.status
	u := a.buildStatus()
	if proto.Equal(u, a.lastReport) {
		return
	}
	urgent = urgent || before != u.GetStatus() || u.GetHealth() != a.lastReport.GetHealth() || !sameReady(u.GetServices(), a.lastReport.GetServices())
	a.lastReport = u
	a.m.cfg.Reporter.Report(u, urgent)
}

// sameReady reports whether the same service instances are ready.
func sameReady(a, b []*berthv1.ServiceInstance) bool {
	return slices.EqualFunc(a, b, func(x, y *berthv1.ServiceInstance) bool {
		return x.GetService() == y.GetService() && x.GetReady() == y.GetReady()
	})
}

// restoreHealth loads the health that the previous agent stored, or else the servers' copy.
func (a *alloc) restoreHealth(u *berthv1.AllocStatusUpdate) {
	mon := &a.monitor
	switch {
	case u.GetHealth() != berthv1.Alloc_undecided && u.GetHealthVersion() == a.cur.GetJobVersion():
		mon.healthTracker = healthTracker{version: u.GetHealthVersion(), verdict: u.GetHealth(), at: u.GetHealthTime().AsTime()}
	case a.cur.GetHealth() != berthv1.Alloc_undecided: // possibly from an earlier, equivalent version
		mon.healthTracker = healthTracker{version: a.cur.GetJobVersion(), verdict: a.cur.GetHealth(), at: a.cur.GetHealthTime().AsTime()}
	}
	mon.hasServices = u.GetHasServices()
	a.restorePortChecks(u)
	for _, i := range u.GetServices() {
		for _, c := range i.GetChecks() {
			// Restore only passing checks. A failing check must fail again before it has any
			// effect.
			if unknown := c.GetStatus() == berthv1.CheckState_unknown; c.GetStatus() == berthv1.CheckState_passing || unknown && c.GetLastStatus() == berthv1.CheckState_passing {
				if mon.restored == nil {
					mon.restored = map[checkKey]health.State{}
				}
				mon.restored[checkKey{c.GetService(), c.GetCheck()}] = health.State{
					Status: berthv1.CheckState_passing, Unknown: unknown, Output: c.GetOutput(), Since: c.GetSince().AsTime(),
				}
			}
		}
	}
}
