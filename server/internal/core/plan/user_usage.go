package plan

import (
	"github.com/berthd/berth/internal/workload/queuepolicy"
	berthv1 "github.com/berthd/berth/proto/berth/v1"
	"github.com/berthd/berth/server/internal/core/plan/internal/queue"
	"github.com/berthd/berth/server/internal/core/state"
	"github.com/berthd/berth/server/internal/workload/batchlimit"
)

// userCaps is the loop's state for the caps of users.
type userCaps struct {
	// ledger is nil unless a namespace or a node pool has a cap.
	ledger *queue.UserLedger
	// current is set if ledger reflects whether there are caps.
	current bool
	// byScope caches the caps that apply to jobs.
	byScope map[batchlimit.Scope][]queuepolicy.UserCap
	// dirty holds the users whose usage has dropped. See wake.go.
	dirty map[string]*change
	// holdingQuota holds the jobs with caps for which job.holdsQuota was set.
	holdingQuota map[*job]struct{}
}

func newUserCaps() userCaps {
	return userCaps{byScope: map[batchlimit.Scope][]queuepolicy.UserCap{}, dirty: map[string]*change{}, holdingQuota: map[*job]struct{}{}}
}

// capSubject is a job as the caps see it.
type capSubject struct {
	queue.Charge
	scope batchlimit.Scope
}

// subjectOf returns how a job that is charged to a user, who may be nil, counts against the caps.
func subjectOf(spec *berthv1.Job, user *berthv1.Author) capSubject {
	scope := batchlimit.ScopeOf(spec)
	return capSubject{scope: scope, Charge: queue.Charge{
		User: batchlimit.UserOf(spec, user), Namespace: scope.Namespace, Pool: scope.Pool,
		Counts: batchlimit.Applies(spec), PerInstance: batchlimit.CountsInstances(spec),
	}}
}

// trackCaps records how a job counts against the caps. It follows trackUser.
func (l *Loop) trackCaps(j *job, spec *berthv1.Job) {
	j.subject = subjectOf(spec, j.user)
	if l.caps.ledger == nil {
		return
	}
	if previous, moved := l.caps.ledger.Recharge(j.key.inQueue(), j.subject.Charge); moved {
		l.markDirty(l.caps.dirty, previous)
	}
}

// updateCaps starts or stops counting the usage of users. The loop must have applied all changes of its view.
func (l *Loop) updateCaps() {
	if l.caps.current {
		return
	}
	l.caps.current = true
	if !batchlimit.AnyCaps(l.view) {
		l.caps.ledger = nil
		return
	}
	if l.caps.ledger != nil {
		return
	}
	l.caps.ledger = queue.NewUserLedger()
	for row := range l.view.AllocRowsAsStored() {
		if !row.Terminal() {
			l.chargeUser(l.jobs[jobKey{row.Namespace(), row.Job()}], row.Assignment())
		}
	}
	for _, p := range l.pending {
		l.chargeUser(l.jobs[p.job], p.assignment)
	}
}

// chargeUser counts a grant against the caps of a job's user. j may be nil.
func (l *Loop) chargeUser(j *job, grant *berthv1.Assignment) {
	if l.caps.ledger != nil && j != nil {
		l.caps.ledger.Grant(j.key.inQueue(), j.subject.Charge, grant)
	}
}

// refundUser reverts chargeUser.
func (l *Loop) refundUser(key jobKey, grant *berthv1.Assignment) {
	if l.caps.ledger == nil {
		return
	}
	if user, ok := l.caps.ledger.Release(key.inQueue(), grant); ok {
		l.markDirty(l.caps.dirty, user)
	}
}

// applyUserUsage applies an allocation change to the usage of its user. It runs before placedHere.
func (l *Loop) applyUserUsage(j *job, before, after *state.AllocRow) {
	if l.caps.ledger == nil {
		return
	}
	held, holds := before.Exists() && !before.Terminal(), after.Exists() && !after.Terminal()
	if held == holds && (held && before.Assignment() == after.Assignment() || !held && before.Exists()) {
		return
	}
	if held {
		l.refundUser(j.key, before.Assignment())
	} else if p, placed := l.pending[after.ID()]; placed && holds {
		return // charged when it was proposed
	} else if placed {
		l.refundUser(j.key, p.assignment)
	}
	if holds {
		l.chargeUser(j, after.Assignment())
	}
}
