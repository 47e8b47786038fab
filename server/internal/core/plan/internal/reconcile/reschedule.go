package reconcile

import (
	"slices"
	"time"

	"google.golang.org/protobuf/types/known/timestamppb"

	berthv1 "github.com/berthd/berth/proto/berth/v1"
)

// verdict is the decision about an allocation that exited on its own.
type verdict uint8

const (
	verdictComplete  verdict = iota // completed successfully
	verdictExhausted                // failed, and out of attempts
	verdictDelayed                  // to be replaced after a delay
	verdictDue                      // to be replaced now
)

// Defaults of a reschedule policy. The durations match the schema.
const (
	defaultInterval      = 24 * time.Hour
	defaultDelay         = 5 * time.Second
	defaultMaxDelay      = time.Hour
	defaultBatchAttempts = 3
	// maxRecorded bounds Alloc.reschedules.
	maxRecorded = 50
)

// reschedule decides whether and when to replace an exited allocation of the current version. For
// a delayed replacement, it returns the due time and records that time on the allocation if it is
// not yet set.
func (r *reconciler) reschedule(g *group, a *berthv1.Alloc) (verdict, time.Time) {
	class := classifyExit(g, a)
	if a.TimedOut() || class == exitFatal {
		return verdictExhausted, time.Time{}
	}
	if a.GetStatus() == berthv1.Alloc_complete && r.Job.GroupCompletes(g.spec) {
		return verdictComplete, time.Time{}
	}
	p := policyOf(g.spec.GetReschedule(), r.toCompletion())
	attempts := p.attemptsInInterval(a.GetReschedules(), r.Now)
	if class == exitRetryable {
		attempts = 0 // the delay does not grow
	} else if !p.unlimited && attempts >= p.attempts {
		if at := p.nextAttempt(a.GetReschedules(), r.Now); !r.toCompletion() && !at.IsZero() {
			r.wake(at)
		}
		return verdictExhausted, time.Time{}
	}
	at := a.GetRescheduleAfter().AsTime()
	if a.GetRescheduleAfter() == nil {
		if at = r.Now.Add(p.delayFor(attempts)); at.After(r.Now) {
			r.change(a, &berthv1.AllocChange{RescheduleAfter: timestamppb.New(at)})
		}
	}
	if r.Now.Before(at) {
		return verdictDelayed, at
	}
	return verdictDue, at
}

// rescheduleHistory returns the reschedule history for a replacement that is created now.
func (r *reconciler) rescheduleHistory(g *group, a *berthv1.Alloc) []*timestamppb.Timestamp {
	old := a.GetReschedules()
	if classifyExit(g, a) == exitRetryable {
		return old
	}
	if len(old) >= maxRecorded {
		old = old[len(old)-maxRecorded+1:]
	}
	return append(old[:len(old):len(old)], timestamppb.New(r.Now))
}

// exitClass is the meaning that a reschedule policy gives to an exit code.
type exitClass uint8

const (
	exitOrdinary  exitClass = iota
	exitRetryable           // replaced without using an attempt
	exitFatal               // never replaced
)

func classifyExit(g *group, a *berthv1.Alloc) exitClass {
	switch code, p := a.LastExit().ShellCode(), g.spec.GetReschedule(); {
	case a.EvictedByNode():
		return exitRetryable
	case slices.Contains(p.GetFatalExitCodes(), code):
		return exitFatal
	case slices.Contains(p.GetRetryableExitCodes(), code):
		return exitRetryable
	}
	return exitOrdinary
}

// policy is a reschedule policy with its defaults filled in.
type policy struct {
	attempts        int
	unlimited       bool
	interval        time.Duration
	delay, maxDelay time.Duration
	backoff         string
}

func policyOf(p *berthv1.ReschedulePolicy, toCompletion bool) policy {
	out := policy{
		attempts: int(p.GetAttempts()), interval: defaultInterval, delay: defaultDelay, maxDelay: defaultMaxDelay,
		backoff: p.GetBackoff(), unlimited: p.GetUnlimited(),
	}
	if p.GetInterval() != nil {
		out.interval = p.GetInterval().AsDuration()
	}
	if p.GetDelay() != nil {
		out.delay = p.GetDelay().AsDuration()
	}
	if p.GetMaxDelay() != nil {
		out.maxDelay = p.GetMaxDelay().AsDuration()
	}
	if p == nil || p.Unlimited == nil {
		out.unlimited = !toCompletion && (p == nil || p.Attempts == nil)
	}
	if toCompletion && (p == nil || p.Attempts == nil) {
		out.attempts = defaultBatchAttempts
	}
	return out
}

// attemptsInInterval counts the replacements in the last interval.
func (p *policy) attemptsInInterval(times []*timestamppb.Timestamp, now time.Time) (n int) {
	for _, t := range times {
		if now.Sub(t.AsTime()) < p.interval {
			n++
		}
	}
	return n
}

// nextAttempt returns when the policy allows another attempt. Zero means never.
func (p *policy) nextAttempt(times []*timestamppb.Timestamp, now time.Time) time.Time {
	var counted []time.Time
	for _, t := range times {
		if at := t.AsTime(); now.Sub(at) < p.interval {
			counted = append(counted, at)
		}
	}
	if p.attempts == 0 || len(counted) < p.attempts {
		return time.Time{}
	}
	slices.SortFunc(counted, time.Time.Compare)
	return counted[len(counted)-p.attempts].Add(p.interval)
}

// delayFor returns the delay before the n-th replacement, counted from 0.
func (p *policy) delayFor(n int) time.Duration {
	d, next := p.delay, p.delay
	for range n {
		if d >= p.maxDelay {
			break
		}
		switch p.backoff {
		case "constant":
		case "fibonacci":
			d, next = next, d+next
		default:
			d *= 2
		}
	}
	return max(0, min(d, p.maxDelay))
}
