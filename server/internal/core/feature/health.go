package feature

import (
	"cmp"
	"context"
	"fmt"
	"time"

	"github.com/berthd/berth/internal/core/resource"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/state"
)

// The periods in which a resource that is not ready is still in a normal transition.
const (
	afterSpecChange = 2 * time.Minute
	afterReady      = 30 * time.Second
	afterDeletion   = 10 * time.Minute
)

// CheckLeader is the check of the kind "cluster" that fails if the responding server is not the leader. Every
// user sees that problem.
const CheckLeader = "leader"

// CheckReady is the check of a resource that is not ready.
const CheckReady = "ready"

// HealthSource finds a feature's problems.
type HealthSource struct {
	// Kinds lists the kinds whose readiness Find reports. All others get Report.Unready.
	Kinds []string
	// Find runs every few seconds while a notification exists, and concurrently. It may be nil.
	Find func(context.Context, *Report)
	// OldDefaults each add a warning for every object that still runs under an unsafe default of an earlier
	// release, with the correcting command as its next step. The upgrade check lists them too. They read only
	// the report's view, and most go through Report.LiveGroups.
	OldDefaults []func(*Report)
}

// Problem is something that needs attention. A problem with a namespace is shown to that namespace's
// users, so its text must not name the objects of others.
type Problem struct {
	// These identify the problem for as long as it lasts.
	Kind, Namespace, Name, Check string
	Critical                     bool
	// Summary continues a sentence whose subject is the object, such as "is down".
	Summary, Cause, NextStep string
	// Since is when the problem began, if that is known.
	Since time.Time
	// Group is what related problems have in common, such as "rack r1".
	Group string
	// Owner is a resource of the namespace, as "KIND/NAME", whose check CheckReady replaces this problem.
	Owner string
	// Settling marks a normal transition, or a value near a threshold. The problem is not shown, but
	// if it has been announced, it is not resolved either.
	Settling bool
	// SilencedBy, if set, is why the problem is listed as silenced although no silence matches it.
	SilencedBy string
}

// ResourceTimes is what the leader has seen of a resource in its term. A zero time is unknown.
type ResourceTimes struct{ SpecChanged, Unready time.Time }

// Report collects the problems at one moment.
type Report struct {
	View *state.View
	Now  time.Time
	// Leading is how long this server has been the leader. Its measurements are no older.
	Leading  time.Duration
	Times    func(*berthv1.Resource) ResourceTimes
	Problems []Problem
	// Incomplete is set if a source could not look, so that the absence of a problem proves nothing.
	Incomplete bool

	live []LiveGroup
}

// Add adds a problem.
func (r *Report) Add(p Problem) { r.Problems = append(r.Problems, p) }

// Within reports whether t is less than d ago.
func (r *Report) Within(t time.Time, d time.Duration) bool { return r.Now.Sub(t) < d }

// Changing reports whether a resource, which may be nil, has just been created or changed.
func (r *Report) Changing(res *berthv1.Resource) bool {
	return res != nil && (r.Within(res.GetCreateTime().AsTime(), afterSpecChange) || r.Within(r.Times(res).SpecChanged, afterSpecChange))
}

// About returns a problem of a resource, with the next step that suits every kind.
func About(res *berthv1.Resource, check, summary, cause string) Problem {
	return Problem{
		Kind: res.GetKind(), Namespace: res.GetNamespace(), Name: res.GetName(), Check: check, Summary: summary, Cause: cause,
		NextStep: Command("describe", res.GetNamespace(), res.GetKind()+" "+res.GetName()),
	}
}

// Unready adds a problem for each resource of a kind that is not ready. adjust may be nil.
func (r *Report) Unready(kind *resource.Info, adjust func(*berthv1.Resource, *Problem)) {
	for res := range r.View.Resources(kind.Name, "") {
		if res.Ready() {
			continue
		}
		status, times := res.GetStatus(), r.Times(res)
		p := About(res, CheckReady, "is not ready", cmp.Or(status.GetReason(), "its controller gives no reason"))
		p.Since, p.Settling = times.Unready, r.Changing(res) || r.Within(times.Unready, afterReady)
		switch {
		case res.GetDeleteTime() != nil:
			p.Summary, p.Since = "is still being deleted", res.GetDeleteTime().AsTime()
			p.Settling = r.Within(p.Since, afterDeletion)
		case status.GetObservedGeneration() != res.GetGeneration():
			p.Summary, p.Cause = "has an unknown state", "its controller has not reported on the current spec"
		case kind.Health != nil && kind.Health(res).Failed:
			p.Critical, p.Settling = true, false
		}
		if kind.PrivateStatus && p.Namespace != "" {
			p.Cause = "only callers who can read every namespace see the reason"
		}
		if adjust != nil && res.GetDeleteTime() == nil {
			adjust(res, &p)
		}
		r.Add(p)
	}
}

// Full adds a problem if a capacity is nearly used up. Its summary is a format for the percentage. The
// problem stays critical only if almost nothing is left.
func (r *Report) Full(p Problem, used, capacity float64) {
	const resolveBelow, warnAt, criticalAt = 0.85, 0.9, 0.95
	if share := used / capacity; capacity > 0 && share >= resolveBelow {
		p.Summary = fmt.Sprintf(p.Summary, int(share*100))
		p.Critical, p.Settling = p.Critical && share >= criticalAt, share < warnAt
		r.Add(p)
	}
}

// Filling completes and adds a problem if storage will soon be full. left is 0 if the data is not growing.
func (r *Report) Filling(p Problem, left time.Duration) {
	const day = 24 * time.Hour
	// A new leader needs an hour of measurements for an estimate.
	if left > 0 && left < 10*day || r.Leading < 90*time.Minute {
		p.Check, p.Summary = "filling", "will be full in about "+Period(left)
		p.Critical, p.Settling = left > 0 && left < day, left == 0 || left >= 7*day
		r.Add(p)
	}
}

// Expiring completes and adds a problem if a certificate expires within notice.
func (r *Report) Expiring(p Problem, expiry time.Time, notice time.Duration) {
	left := expiry.Sub(r.Now)
	if left >= notice {
		return
	}
	if p.Critical = left < 24*time.Hour; left > 0 {
		p.Summary = "has a certificate that expires in " + Period(left)
	} else {
		p.Summary, p.Since = "has an expired certificate", expiry
	}
	r.Add(p)
}

// Command returns a berth command for an object in a namespace, which may be empty.
func Command(command, namespace, object string) string {
	if namespace != "" {
		command += " -n " + namespace
	}
	return "berth " + command + " " + object
}

// Period formats a duration in its largest useful unit.
func Period(d time.Duration) string {
	switch {
	case d >= 48*time.Hour:
		return fmt.Sprintf("%d days", d/(24*time.Hour))
	case d >= 2*time.Hour:
		return fmt.Sprintf("%d h", d/time.Hour)
	}
	return fmt.Sprintf("%d min", d/time.Minute)
}
