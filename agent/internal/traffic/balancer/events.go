package balancer

import (
	"github.com/berthd/berth/agent/internal/core/hook"
	"github.com/berthd/berth/internal/engine/haproxy"
	"github.com/berthd/berth/internal/lib/startup"
)

// setOutcome has the task's goroutine report a changed outcome.
func (r *replica) setOutcome(o outcome) {
	if old := r.outcome.Load(); old != nil && *old == o {
		return
	}
	r.outcome.Store(&o)
	if o.problem != "" {
		persists := startup.While(func() bool { return r.outcome.Load() == &o })
		r.log.Warn("HAProxy's configuration is not in use", "reason", o.problem, "while", persists)
	}
	r.onOutcome()
}

// reportChecks has the task's goroutine report a change in the checks of fixed addresses.
func (r *replica) reportChecks() {
	failing := r.config.Failing(r.newest.stats)
	if old, _ := r.failing.Swap(failing).(haproxy.CheckReport); old != failing {
		r.onOutcome()
	}
}

// emitEvents turns changes into task events. A task keeps only its latest events, so a problem that persists is
// repeated with each new one.
func (r *replica) emitEvents(t *hook.Task) {
	o := r.outcome.Load()
	failing, _ := r.failing.Load().(haproxy.CheckReport)
	if o == nil || o == r.reported && failing == r.reportedFailing {
		return
	}
	if o.problem != "" {
		t.Progress(haproxy.EventRejected, o.problem)
	} else if o != r.reported {
		t.Progress(haproxy.EventLoaded, "configuration "+o.configID)
	}
	switch {
	case failing.WholeRoute:
		t.Progress(haproxy.EventRouteFailing, failing.Addresses)
	case failing.Addresses != "":
		t.Progress(haproxy.EventAddressesFailing, failing.Addresses)
	case r.reportedFailing.Addresses != "":
		t.Progress(haproxy.EventAddressesPassing, "no fixed address fails its check")
	}
	r.reported, r.reportedFailing = o, failing
}
